package transport

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"golang.org/x/sync/singleflight"
)

// ErrEvicted means that a missing key may have been evicted.
var ErrEvicted = errors.New("the Redis server has evicted keys; set its maxmemory-policy to noeviction, or use a separate server with that policy")

// Evictions tells whether a primary has evicted keys and still has a policy that evicts. The zero value is ready to use.
type Evictions struct {
	known, evicted atomic.Bool
	first          singleflight.Group
}

// Check asks the primaries. It returns ErrEvicted, or another error if none replies. One that refuses INFO counts as not evicting.
func (e *Evictions) Check(ctx context.Context, c Calls) error {
	// For Redis, "default" is the same as no section. Without one, a miniredis that is being closed panics.
	infos, err := c.Info(ctx, "default")
	if err != nil {
		return fmt.Errorf("cannot tell whether Redis has evicted keys: %w", err)
	}
	infos = slices.DeleteFunc(infos, func(info string) bool { return InfoField(info, "role") == "slave" })

	// A restart or a promotion resets the counter, but does not bring the keys back.
	continues := e.evicted.Load() && EvictionPolicy(infos) != ""
	e.evicted.Store(continues || slices.ContainsFunc(infos, HasEvicted))
	e.known.Store(true)
	return e.result()
}

// HasEvicted reports whether the reply to INFO shows evictions, and a policy under which they continue.
func HasEvicted(info string) bool {
	return isPositive(info, "evicted_keys") && EvictionPolicy([]string{info}) != ""
}

// Last returns the result of the last Check that had a reply. If there was none, concurrent callers share one.
func (e *Evictions) Last(ctx context.Context, c Calls) error {
	if e.known.Load() {
		return e.result()
	}
	select {
	case r := <-e.first.DoChan("", func() (any, error) { return nil, e.Check(context.Background(), c) }):
		return r.Err
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (e *Evictions) result() error {
	if e.evicted.Load() {
		return ErrEvicted
	}
	return nil
}
