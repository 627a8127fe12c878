package entry

import (
	"fmt"
	"reflect"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/option"
	"github.com/go-nearside/nearside/internal/servertime"
)

// A value lives until its deadline, if the call or Hooks.ExpiresAt gives it one. Otherwise it lives for the result of
// Hooks.TTLFor or for Policy.TTL, less the jitter.

// SetDeadline sets the deadline of a row that is about to be written. One beyond Policy.TTL is an error, because
// invalidations are retried only for that long and the caller relies on the value. That of the hook is merely capped
// if the value can be reloaded.
func (c *Converter) SetDeadline(row *base.Row) error {
	explicit := row.Expires != 0
	if !explicit {
		row.Expires, _ = c.deadlineFromHook(row) // setLifetime handles a failure
	}
	if row.Expires == 0 {
		return nil
	}

	left := row.Expires.Sub(c.Now())
	binding := explicit || c.Kind.OnlyCopies
	if binding && left > c.Policy.TTL {
		return option.Refuse("the deadline", fmt.Sprintf("%v away", left.Round(time.Millisecond)),
			fmt.Sprintf("must be within Policy.TTL, which is %v", c.Policy.TTL))
	}
	return nil
}

// setLifetime sets the TTLs of an encoded value. It reports false if the value must not be stored.
func (c *Converter) setLifetime(fill *store.Fill) bool {
	p := &c.Policy
	ttl, ok := p.TTL, true
	if fill.Expires == 0 {
		fill.Expires, ok = c.deadlineFromHook(fill.Entry)
	}
	if ok && fill.Expires == 0 {
		ttl, ok = c.ttlFromHook(fill.Entry)
	}
	if !ok {
		return false
	}

	fill.TTL = p.Jittered(ttl)
	fill.Stale = max(0, p.StaleTTL)
	if ttl != p.TTL { // the stale period shrinks in proportion
		fill.Stale = time.Duration(float64(fill.Stale) * (float64(ttl) / float64(p.TTL)))
	}

	if fill.Expires != 0 {
		left := fill.Expires.Sub(c.Now())
		if left <= p.TTL {
			fill.TTL = left
		}
		fill.Stale = min(fill.Stale, left-fill.TTL)
	}
	return fill.TTL > 0
}

// LimitUnleased shortens the life of an admitted value that the caller has read from the source without a lease. No invalidation
// could revoke that read, so the value may be outdated already, like a row from a lagging replica.
func (c *Converter) LimitUnleased(fill *store.Fill) {
	if c.Kind.OnlyCopies {
		return
	}
	fill.TTL = min(fill.TTL, c.Policy.Jittered(c.Client.DegradedTTL))
	fill.Stale = 0
	fill.Entry.Lagging = true
}

// deadlineFromHook calls Hooks.ExpiresAt, if it is set. It reports false if the hook fails.
func (c *Converter) deadlineFromHook(row *base.Row) (deadline servertime.Client, ok bool) {
	if c.Values.ExpiresAt == nil {
		return 0, true
	}
	ok = c.CallHook("Hooks.ExpiresAt panicked; the value is not cached", func() error {
		deadline = c.Deadline(c.Values.ExpiresAt(row))
		return nil
	})
	return deadline, ok
}

// ttlFromHook returns the result of Hooks.TTLFor, or Policy.TTL without that hook. It reports false if the hook fails
// or rejects the value.
func (c *Converter) ttlFromHook(row *base.Row) (ttl time.Duration, ok bool) {
	if c.Values.TTLFor == nil {
		return c.Policy.TTL, true
	}
	ok = c.CallHook("Hooks.TTLFor panicked; the value is returned without being cached", func() error {
		ttl = c.Values.TTLFor(row)
		return nil
	})
	if !ok || ttl <= 0 {
		return 0, false
	}
	return max(base.MinTTL, min(ttl, c.Policy.TTL)), true
}

// LimitNilLifetime keeps a loaded nil pointer fresh for as long as a missing row, which is what many loaders mean by it.
// It is served stale like any other value. A deadline or Hooks.TTLFor takes precedence. It reports false if the value
// must not be stored.
func (c *Converter) LimitNilLifetime(fill *store.Fill) bool {
	chosen := fill.Expires != 0 || c.Values.TTLFor != nil
	if chosen || !isNil(c.Values.Of(fill.Entry)) {
		return true
	}
	if c.Policy.NegativeTTL == base.Off {
		fill.TTL = 0 // it is stored only to be served stale
		return fill.Stale > 0
	}
	fill.TTL = min(fill.TTL, c.Policy.Jittered(c.Policy.NegativeTTL))
	return true
}

func isNil(v reflect.Value) bool {
	return (v.Kind() == reflect.Pointer || v.Kind() == reflect.Interface) && v.IsNil()
}

// NegativeTTL returns how long to store the absence of a row, or 0 if it is not stored.
func (c *Converter) NegativeTTL(refresh bool) time.Duration {
	switch {
	case c.Policy.NegativeTTL != base.Off:
		return c.Policy.Jittered(c.Policy.NegativeTTL)
	case c.Kind.ServesStale, refresh:
		return base.MinTTL // it replaces a value that could still be served
	}
	return 0
}
