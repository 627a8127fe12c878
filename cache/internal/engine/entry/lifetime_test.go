package entry_test

import (
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	. "github.com/go-nearside/nearside/cache/internal/enginetest"
)

func ttlFor(d time.Duration) Option {
	return func(s *Setup) { s.Values.TTLFor = func(*base.Row) time.Duration { return d } }
}

func expiresIn(d time.Duration) Option {
	return func(s *Setup) { s.Values.ExpiresAt = func(*base.Row) time.Time { return time.Now().Add(d) } }
}

// lifetime is the zero value for a value that is not stored.
type lifetime struct{ ttl, stale time.Duration }

func TestAdmit_SetsTheLifetime(t *testing.T) {
	panickingTTL := func(s *Setup) { s.Values.TTLFor = func(*base.Row) time.Duration { panic("hook") } }
	panickingDeadline := func(s *Setup) { s.Values.ExpiresAt = func(*base.Row) time.Time { panic("hook") } }

	for name, test := range map[string]struct {
		options  []Option
		deadline time.Duration // of the call
		want     lifetime
	}{
		"the policy":                {want: lifetime{TTL, StaleTTL}},
		"TTLFor":                    {options: []Option{ttlFor(TTL / 2)}, want: lifetime{TTL / 2, StaleTTL / 2}},
		"a long TTLFor":             {options: []Option{ttlFor(time.Hour)}, want: lifetime{TTL, StaleTTL}},
		"TTLFor rejects it":         {options: []Option{ttlFor(0)}},
		"TTLFor panics":             {options: []Option{panickingTTL}},
		"ExpiresAt":                 {options: []Option{expiresIn(time.Second)}, want: lifetime{time.Second, 0}},
		"ExpiresAt while stale":     {options: []Option{expiresIn(TTL + time.Second)}, want: lifetime{TTL, time.Second}},
		"ExpiresAt has passed":      {options: []Option{expiresIn(-time.Second)}},
		"ExpiresAt panics":          {options: []Option{panickingDeadline, ttlFor(TTL)}},
		"ExpiresAt precedes TTLFor": {options: []Option{expiresIn(time.Second), ttlFor(0)}, want: lifetime{time.Second, 0}},
		"the call precedes both":    {options: []Option{expiresIn(time.Second), ttlFor(0)}, deadline: TTL / 2, want: lifetime{TTL / 2, 0}},
	} {
		Case(t, name, func(t *testing.T, w *World) {
			c := w.Cache(append(test.options, Stale)...)
			row := NewRow("k", "v")
			if test.deadline != 0 {
				row.Expires = c.Now().Add(test.deadline)
			}
			fill, _ := c.Entries.Encode(row)

			var got lifetime
			if c.Entries.Admit(&fill) {
				got = lifetime{fill.TTL, fill.Stale}
			}
			Equal(t, "the lifetime", got, test.want)
		})
	}
}

func TestSetDeadline_RefusesADistantOneThatTheCallerReliesOn(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		refused := func(c *Cache, deadline, want time.Duration) bool {
			row := NewRow("k", "v")
			if deadline != 0 {
				row.Expires = c.Now().Add(deadline)
			}
			err := c.Entries.SetDeadline(row)
			c.Near("the deadline", row.Expires, want)
			return err != nil
		}
		reloadable, onlyCopies := w.Cache(expiresIn(time.Hour)), w.Cache(expiresIn(time.Hour), WithoutLoader)

		Equal(t, "a near deadline of the call", refused(reloadable, TTL, TTL), false)
		Equal(t, "a distant one", refused(reloadable, 2*TTL, 2*TTL), true)
		Equal(t, "that of the hook", refused(reloadable, 0, time.Hour), false)
		Equal(t, "that of the hook for the only copy", refused(onlyCopies, 0, time.Hour), true)
	})
}

func TestLimitNilLifetime_TreatsNilAsAMissingRow(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		of := func(value *int, options ...Option) lifetime {
			c := w.Cache(append([]Option{Holding[*int](), Stale}, options...)...)
			fill := encode(t, c, value)
			if !c.Entries.Admit(fill) || !c.Entries.LimitNilLifetime(fill) {
				return lifetime{}
			}
			return lifetime{fill.TTL, fill.Stale}
		}
		Equal(t, "a pointer", of(new(1)), lifetime{TTL, StaleTTL})
		Equal(t, "nil", of(nil), lifetime{NegativeTTL, StaleTTL})
		Equal(t, "nil without NegativeTTL", of(nil, func(s *Setup) { s.Policy.NegativeTTL = base.Off }), lifetime{0, StaleTTL})
		Equal(t, "nil with neither", of(nil, func(s *Setup) { s.Policy.NegativeTTL, s.Policy.StaleTTL = base.Off, base.Off }), lifetime{})
		Equal(t, "nil with TTLFor", of(nil, ttlFor(TTL)), lifetime{TTL, StaleTTL})
		Equal(t, "nil with ExpiresAt", of(nil, expiresIn(TTL)), lifetime{TTL, 0})

		c := w.Cache(Holding[error]())
		fill := encode[error](t, c, nil)
		c.Entries.Admit(fill)
		c.Entries.LimitNilLifetime(fill)
		Equal(t, "a nil interface", fill.TTL, NegativeTTL)
	})
}
