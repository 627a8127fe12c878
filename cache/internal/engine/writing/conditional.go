package writing

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/entry"
	"github.com/go-nearside/nearside/cache/internal/engine/reading"
	"github.com/go-nearside/nearside/cache/internal/engine/tiers"
	"github.com/go-nearside/nearside/cache/internal/mode"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/option"
	"github.com/go-nearside/nearside/internal/retry"
)

// Swapper implements Add, Replace, Extend and Take for one cache. Such a conditional write reads its key like
// GetCached, decides, and applies the change with a compare-and-set. It starts again if the key has changed in between; one
// attempt is in swap.go.
//
// The read applies the usual checks of epochs and tags. A value that replaces an entry gets the epoch and tag number of
// that read, so a concurrent invalidation of the cache or a tag also covers the new value.
type Swapper struct {
	*base.Cache
	tiers   *tiers.Tiers
	entries *entry.Converter
	finder  *reading.Finder
}

// NewSwapper returns the Swapper of a cache.
func NewSwapper(t *tiers.Tiers, entries *entry.Converter, finder *reading.Finder) *Swapper {
	return &Swapper{Cache: t.Cache, tiers: t, entries: entries, finder: finder}
}

// Condition selects a conditional write.
type Condition uint8

const (
	Add       Condition = iota // store if there is no value
	Replace                    // store if there is one
	Extend                     // move the expiry of the value
	Take                       // delete and return the value
	overwrite                  // store in any case; see overwrite.go
)

// Change is a conditional write of one key, and its result.
type Change struct {
	Row     *base.Row // the key and value; after Take, the value that was removed
	Applied bool
	Err     error // with Applied, it is nil or wraps ErrUnpublished

	address base.Address
	swap    store.Swap
	done    bool

	// These fields describe the current attempt.
	read     *reading.Probe
	previous *reading.Probe // the read of the last attempt of a Replace or Extend that found a value
	sequence uint64         // see write.sequence
}

// succeed finishes a change that was applied. err is nil or wraps ErrUnpublished.
func (c *Change) succeed(err error) {
	c.Applied = true
	c.Err = err
	c.done = true
}

// decline finishes a change whose condition does not hold.
func (c *Change) decline() { c.done = true }

// fail finishes a change with an error.
func (c *Change) fail(err error) {
	c.Err = err
	c.done = true
}

func failChanges(changes []*Change, err error) {
	for _, c := range changes {
		c.fail(err)
	}
}

var (
	errContended   = fmt.Errorf("%w: other writes or unconfirmed invalidations kept the key busy", base.ErrNotKept)
	errNotAdmitted = fmt.Errorf("%w: it is too large, or a hook has rejected it", base.ErrNotKept)
	errLocalValue  = fmt.Errorf("%w: the key has a value that each process keeps in its local tier", base.ErrCodec)
	errUnreadable  = unavailableError{errors.New("the key cannot be read, because Redis is unavailable or its invalidation is unconfirmed")}
)

// unavailableError is an ErrUnavailable that does not depend on Policy.Fallback.
type unavailableError struct{ cause error }

func (e unavailableError) Error() string   { return "nothing was changed: " + e.cause.Error() }
func (e unavailableError) Unwrap() []error { return []error{base.ErrUnavailable, e.cause} }

// Change applies conditional writes to distinct keys.
func (s *Swapper) Change(ctx context.Context, condition Condition, changes []*Change) {
	ctx = s.Immediate(ctx)
	if err := s.checkCondition(ctx, condition); err != nil {
		failChanges(changes, err)
		return
	}
	if err := s.Enter(ctx); err != nil {
		failChanges(changes, err)
		return
	}
	defer s.Leave()
	if s.Kind.AddsLikeLoad && !s.WritesShared(ctx) { // leaving the rows out is harmless
		return
	}
	if !s.Kind.AddsLikeLoad {
		defer s.Client.ExtendSession(ctx)
	}

	s.Client.AwaitStartup(ctx)
	for part := range slices.Chunk(changes, reading.MaxBatch) {
		for _, c := range part {
			s.prepare(condition, c)
		}
		s.repeatUntilDone(ctx, condition, part)
	}
}

// ChangeRows is Change for callers that need only an error per row.
func (s *Swapper) ChangeRows(ctx context.Context, condition Condition, rows []*base.Row) []error {
	changes := make([]*Change, len(rows))
	for i, row := range rows {
		changes[i] = &Change{Row: row}
	}
	s.Change(ctx, condition, changes)

	errs := make([]error, len(rows))
	for i, c := range changes {
		errs[i] = c.Err
	}
	return errs
}

// checkCondition rejects the calls whose result would be misleading.
func (s *Swapper) checkCondition(ctx context.Context, condition Condition) error {
	switch {
	case s.Kind.LiveObjects:
		return option.Refuse("Policy.LocalOnly", true, "Add, AddMany, Replace, Extend and Take need values that all instances share")
	case !s.Kind.StoresWrites:
		return option.Refuse("Policy.TrackDependencies", true, "the dependencies of a value are known only if it is loaded")
	case s.Kind.AddsLikeLoad && condition != Add:
		return option.Refuse("the loader", "set", "Replace, Extend and Take need a cache without one; use Update or Invalidate for rows")
	case !s.Kind.AddsLikeLoad && mode.Of(ctx).Uncommitted():
		return option.Refuse("the context", "from InTx or Bypass", "the result cannot wait for the commit; use the context from before, or set Policy.Authoritative")
	}
	return nil
}

// prepare encodes the key and value, and finishes a change that needs no read. A swap without an entry deletes the key.
func (s *Swapper) prepare(condition Condition, c *Change) {
	address, err := s.Keys.Locate(s.Keys.Of(c.Row))
	if err != nil {
		c.fail(err)
		return
	}
	c.address = address
	if condition == Take {
		return
	}
	if err := s.entries.SetDeadline(c.Row); err != nil {
		c.fail(err)
		return
	}

	switch {
	case s.HasPassed(c.Row.Expires):
		c.expire(condition)
	case condition == Extend: // each attempt takes the value that it finds
	case s.Kind.AddsLikeLoad && s.Kind.HasLocal && s.tiers.Local.Get(address.Hash, address.Key) != nil:
		c.decline()
	default:
		s.encode(condition, c, c.Row)
	}
}

// expire handles a value whose deadline has passed. It is not added, and replaces a value by deleting it.
func (c *Change) expire(condition Condition) {
	if condition == Add {
		c.decline()
	}
}

// encode gives the swap of a change its entry, or finishes the change.
func (s *Swapper) encode(condition Condition, c *Change, row *base.Row) {
	fill, err := s.entries.EncodeWritten(row)
	switch {
	case err != nil:
		c.fail(err)
	case fill.LocalOnly: // only a load or a write with a lease stores a placeholder
		c.decline()
	default:
		s.admit(condition, c, fill)
	}
}

// admit is encode for a value that needs no encoding.
func (s *Swapper) admit(condition Condition, c *Change, fill store.Fill) {
	admitted := s.entries.Admit(&fill)
	switch {
	case admitted:
		s.entries.LimitUnleased(&fill)
		ownLifetime := fill.Expires != 0 || s.Values.TTLFor != nil
		c.swap = store.Swap{Fill: fill, Loaded: s.Kind.AddsLikeLoad, KeepExpiry: condition == Replace && !ownLifetime, KeepValue: condition == Extend}
	case s.HasPassed(c.Row.Expires): // since prepare checked it
		c.expire(condition)
	case s.Kind.AddsLikeLoad: // like a load that is not cached
		c.decline()
	default:
		c.fail(errNotAdmitted)
	}
}

const (
	// promptAttempts follow each other without a pause, because a lost race is usually decided by the next read.
	promptAttempts = 3
	// Later attempts pause for a quarter of the time so far, within these bounds.
	minPause    = 2 * time.Millisecond
	maxPause    = 20 * time.Millisecond
	pauseJitter = 0.9
)

// repeatUntilDone makes attempts until each change is finished. Those that keep losing races give up once a dead
// writer's lease would have expired.
func (s *Swapper) repeatUntilDone(ctx context.Context, condition Condition, changes []*Change) {
	began := time.Now()
	changes = slices.Clone(changes)
	for attempt := 1; ; attempt++ {
		changes = slices.DeleteFunc(changes, func(c *Change) bool { return c.done })
		if len(changes) == 0 {
			return
		}

		if attempt > promptAttempts {
			waited := time.Since(began)
			if waited > s.Policy.LeaseTTL+s.Client.WriteBudget {
				failChanges(changes, errContended)
				return
			}
			retry.Sleep(ctx.Done(), retry.Shorten(max(minPause, min(maxPause, waited/4)), pauseJitter))
		}
		if err := s.Usable(ctx); err != nil {
			failChanges(changes, err)
			return
		}
		s.attempt(ctx, condition, changes)
	}
}
