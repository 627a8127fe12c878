package entry_test

import (
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	. "github.com/go-nearside/nearside/cache/internal/enginetest"
)

func TestLagCheck_LimitsKeysWithARecentOrUnknownInvalidation(t *testing.T) {
	pendingTag := func(w *World, c *Cache) {
		w.Down()
		c.Process.InvalidateTag("blue")
		w.Up()
	}
	for name, test := range map[string]struct {
		untagged, degraded bool
		prepare            func(*World, *Cache)
		want               time.Duration // 0 for no limit
	}{
		"another key": {prepare: func(_ *World, c *Cache) { c.Invalidate("other") }},
		"its key": {prepare: func(w *World, c *Cache) {
			c.Invalidate("k")
			w.Sleep(Lag / 4)
		}, want: Lag * 3 / 4},
		"without the store":             {degraded: true, prepare: func(*World, *Cache) {}, want: Lag},
		"a pending delete":              {prepare: func(_ *World, c *Cache) { c.LeavePending("k") }, want: Lag},
		"a pending tag":                 {prepare: pendingTag, want: Lag},
		"a pending tag of other caches": {untagged: true, prepare: pendingTag},
	} {
		Case(t, name, func(t *testing.T, w *World) {
			c := w.Cache(Lagging, Tagged)
			if test.untagged {
				c = w.Cache(Lagging)
			}
			test.prepare(w, c)
			lag := c.Entries.NewLagCheck(c.Now())
			lag.Add(c.Item("k"), test.degraded)

			Equal(t, "recent", lag.CheckKeys(t.Context()), test.want != 0)
			if test.want == 0 {
				Equal(t, "the limit", lag.Limit(0), 0)
			} else {
				c.Near("the limit", lag.Limit(0), test.want)
			}
		})
	}
}

func TestLagCheck_LimitsRowsWithARecentlyInvalidatedTag(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		c := w.Cache(Lagging, func(s *Setup) {
			s.Values.Tags = func(row *base.Row) []string { return []string{"tag" + Text(row)} }
		})
		w.Sleep(2 * Lag) // the creation of the tag set counts as an invalidation
		Is(t, c.Process.InvalidateTag("tag"), nil)
		Is(t, c.Process.InvalidateTag("tag-red"), nil)

		results := []struct {
			name              string
			row               *base.Row
			err               error
			degraded, limited bool
		}{
			{name: "an invalidated tag", row: NewRow("k", "-red"), limited: true},
			{name: "another tag", row: NewRow("k", "-blue")},
			{name: "a missing row", err: base.ErrNotFound, limited: true},
			{name: "a row that may be missing", err: base.PossiblyAbsent(ErrInjected), limited: true},
			{name: "a failure", err: ErrInjected},
			{name: "a load without the store", row: NewRow("k", "-red"), degraded: true}, // CheckKeys has limited it
		}
		lag := c.Entries.NewLagCheck(c.Now())
		for _, result := range results {
			lag.Add(c.Item("k"), result.degraded)
		}
		Equal(t, "recent", lag.CheckTags(t.Context(), func(i int) (*base.Row, error) { return results[i].row, results[i].err }), true)
		for i, result := range results {
			Equal(t, result.name, lag.Limit(i) != 0, result.limited)
		}
	})
}
