package engine

import (
	"fmt"
	"reflect"
	"time"

	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/option"
	"github.com/go-nearside/nearside/internal/retry"
)

// A value lives until its deadline, if the call or Hooks.ExpiresAt gives it one. Otherwise it lives for the result of
// Hooks.TTLFor or for Policy.TTL, less the jitter.

// maxDeadline keeps sums of times from overflowing.
const maxDeadline = 100 * 365 * 24 * time.Hour

// Deadline converts a time to the client's clock. It returns 0 only for the zero time.
func (e *Engine) Deadline(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	deadline := e.rt.Clock.Now() + int64(max(-maxDeadline, min(time.Until(t), maxDeadline)))
	if deadline == 0 {
		return -1
	}
	return deadline
}

func (e *Engine) hasPassed(deadline int64) bool { return deadline != 0 && deadline <= e.rt.Clock.Now() }

// earlier returns the earlier of two deadlines, either of which may be 0 for none.
func earlier(a, b int64) int64 {
	if a == 0 || b != 0 && b < a {
		return b
	}
	return a
}

// hookDeadline calls Hooks.ExpiresAt, if it is set. It reports false if the hook fails.
func (e *Engine) hookDeadline(row *Row) (deadline int64, ok bool) {
	ok = e.values.ExpiresAt == nil || !e.hookFailed("Hooks.ExpiresAt panicked; the value is not cached", func() error {
		deadline = e.Deadline(e.values.ExpiresAt(row))
		return nil
	})
	return deadline, ok
}

// checkDeadline sets the deadline of a row that is about to be written. One beyond Policy.TTL is an error, because
// invalidations are retried only for that long and the caller relies on the value. That of the hook is merely capped if the
// value can be reloaded.
func (e *Engine) checkDeadline(row *Row) error {
	explicit := row.Expires != 0
	if !explicit {
		row.Expires, _ = e.hookDeadline(row) // setLifetime handles a failure
	}
	if left := time.Duration(row.Expires - e.rt.Clock.Now()); row.Expires != 0 && left > e.policy.TTL && (explicit || e.loader == nil) {
		return option.Refuse("the deadline", fmt.Sprintf("%v away", left.Round(time.Millisecond)), fmt.Sprintf("must be within Policy.TTL, which is %v", e.policy.TTL))
	}
	return nil
}

// setLifetime sets the TTLs of an encoded value. It reports false if the value must not be stored.
func (e *Engine) setLifetime(fill *store.Fill) (ok bool) {
	p, ttl := &e.policy, e.policy.TTL
	if fill.Expires == 0 {
		if fill.Expires, ok = e.hookDeadline(fill.Entry); !ok {
			return false
		}
	}
	if fill.Expires == 0 && e.values.TTLFor != nil {
		if e.hookFailed("Hooks.TTLFor panicked; the value is returned without being cached", func() error { ttl = e.values.TTLFor(fill.Entry); return nil }) || ttl <= 0 {
			return false
		}
		ttl = max(MinTTL, min(ttl, p.TTL))
	}
	if fill.TTL, fill.Stale = p.jittered(ttl), max(0, p.StaleTTL); ttl != p.TTL {
		fill.Stale = time.Duration(float64(fill.Stale) * (float64(ttl) / float64(p.TTL)))
	}
	if fill.Expires != 0 {
		left := time.Duration(fill.Expires - e.rt.Clock.Now())
		if left <= p.TTL {
			fill.TTL = left
		}
		fill.Stale = min(fill.Stale, left-fill.TTL)
	}
	return fill.TTL > 0
}

// limitNilLifetime gives a loaded nil pointer the lifetime of a missing row, which is what many loaders mean by it. A
// deadline or Hooks.TTLFor takes precedence. It reports false if the value must not be stored.
func (e *Engine) limitNilLifetime(fill *store.Fill) bool {
	chosen := fill.Expires != 0 || e.values.TTLFor != nil
	if chosen || !isNil(e.values.Of(fill.Entry)) {
		return true
	}
	if e.policy.NegativeTTL == Off {
		return false
	}
	fill.TTL = min(fill.TTL, e.policy.jittered(e.policy.NegativeTTL))
	fill.Stale = 0
	return true
}

func isNil(v reflect.Value) bool {
	return (v.Kind() == reflect.Pointer || v.Kind() == reflect.Interface) && v.IsNil()
}

// jittered shortens a TTL by a random fraction of up to Jitter.
func (p *Policy) jittered(ttl time.Duration) time.Duration {
	if p.Jitter == Off {
		return ttl
	}
	return max(MinTTL, retry.Shorten(ttl, p.Jitter))
}
