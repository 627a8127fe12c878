package engine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/go-nearside/nearside/cache/internal/mode"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/cache/internal/validity"
	"github.com/go-nearside/nearside/internal/option"
	"github.com/go-nearside/nearside/internal/retry"
)

// A conditional write reads its key like GetCached, decides, and applies the change with a compare-and-set. It starts again
// if the key has changed in between.
//
//	begin -> lookup -> decide -> store.Swap
//
// The read applies the usual checks of epochs and tags. A value that replaces an entry gets the epoch and tag number of
// that read, so a concurrent invalidation of the cache or a tag also covers the new value.

// Condition selects a conditional write.
type Condition uint8

const (
	Add     Condition = iota // store if there is no value
	Replace                  // store if there is one
	Take                     // delete and return the value
)

// Change is a conditional write of one key, and its result.
type Change struct {
	Row     *Row // the key and value; after Take, the value that was removed
	Applied bool
	Err     error // with Applied, it is nil or wraps ErrUnpublished

	physical string
	hash     uint64
	read     *flight // of the current attempt
	previous *flight // the last attempt of a Replace that found a value
	swap     store.Swap
	sequence uint64 // see write.sequence
	done     bool
}

func (c *Change) finish(applied bool, err error) { c.Applied, c.Err, c.done = applied, err, true }

var (
	errContended   = fmt.Errorf("%w: other writes or unconfirmed invalidations kept the key busy", ErrNotKept)
	errNotAdmitted = fmt.Errorf("%w: it is too large, or a hook has rejected it", ErrNotKept)
)

// unavailableError is an ErrUnavailable that does not depend on Policy.Fallback.
type unavailableError struct{ cause error }

func (e unavailableError) Error() string   { return "nothing was changed: " + e.cause.Error() }
func (e unavailableError) Unwrap() []error { return []error{ErrUnavailable, e.cause} }

var errUnreadable = unavailableError{errors.New("the key cannot be read, because Redis is unavailable or its invalidation is unconfirmed")}

// Change applies conditional writes to distinct keys.
func (e *Engine) Change(ctx context.Context, condition Condition, changes []*Change) {
	ctx = e.Immediate(ctx)
	err := e.checkCondition(ctx, condition)
	if err == nil {
		err = e.enter(ctx)
	}
	if err != nil {
		failChanges(changes, err)
		return
	}
	defer e.rt.Work.Leave()
	if mode.Of(ctx).Uncommitted() { // the rows may be uncommitted, and leaving them out is harmless
		return
	}
	if e.loader == nil {
		defer e.rt.extendSession(ctx)
	}
	e.rt.awaitStartup(ctx)
	for part := range slices.Chunk(changes, MaxBatch) {
		for _, c := range part {
			e.prepareChange(condition, c)
		}
		e.changePart(ctx, condition, part)
	}
}

func failChanges(changes []*Change, err error) {
	for _, c := range changes {
		c.finish(false, err)
	}
}

// checkCondition rejects the calls whose result would be misleading.
func (e *Engine) checkCondition(ctx context.Context, condition Condition) error {
	switch {
	case e.policy.LocalOnly:
		return option.Refuse("Policy.LocalOnly", true, "Add, AddMany, Replace and Take need values that all instances share")
	case e.policy.TrackDependencies:
		return option.Refuse("Policy.TrackDependencies", true, "the dependencies of a value are known only if it is loaded")
	case e.loader != nil && condition != Add:
		return option.Refuse("the loader", "set", "Replace and Take need a cache without one; use Update or Invalidate for rows")
	case e.loader == nil && mode.Of(ctx).Uncommitted():
		return option.Refuse("the context", "from InTx or Bypass", "the result cannot wait for the commit; use the context from before, or set Policy.Authoritative")
	}
	return nil
}

// prepareChange encodes the key and value, and finishes a change that needs no read.
func (e *Engine) prepareChange(condition Condition, c *Change) {
	key := e.keys.Of(c.Row)
	var err error
	if c.physical, c.hash, err = e.keys.Encode(key); err == nil && condition != Take {
		err = e.checkDeadline(c.Row)
	}
	switch expired := e.hasPassed(c.Row.Expires); {
	case err != nil:
		c.finish(false, err)
	case condition == Take, condition == Replace && expired: // the swap has no entry, so it deletes
	case expired, e.loader != nil && e.Local != nil && e.Local.Get(c.hash, key) != nil:
		c.finish(false, nil)
	default:
		e.encodeChange(condition, c)
	}
}

func (e *Engine) encodeChange(condition Condition, c *Change) {
	w := &c.swap
	switch _, err := e.encode(&w.Fill, c.Row); {
	case err != nil:
		c.finish(false, err)
	case e.admit(&w.Fill):
		w.Loaded, w.KeepExpiry = e.loader != nil, condition == Replace && w.Expires == 0 && e.values.TTLFor == nil
	case e.hasPassed(c.Row.Expires): // since prepareChange checked it
		*w = store.Swap{}
		e.prepareChange(condition, c)
	case e.loader != nil: // like a load that is not cached
		c.finish(false, nil)
	default:
		c.finish(false, errNotAdmitted)
	}
}

const (
	// promptAttempts follow each other without a pause, because a lost race is usually decided by the next read.
	promptAttempts = 3
	maxChangePause = 20 * time.Millisecond
)

// changePart makes attempts until each change is finished. Those that keep losing races give up once a dead writer's lease
// would have expired.
func (e *Engine) changePart(ctx context.Context, condition Condition, part []*Change) {
	part, began := slices.Clone(part), time.Now()
	for attempt := 1; ; attempt++ {
		if part = slices.DeleteFunc(part, func(c *Change) bool { return c.done }); len(part) == 0 {
			return
		}
		if attempt > promptAttempts {
			if time.Since(began) > e.policy.LeaseTTL+e.rt.WriteBudget {
				failChanges(part, errContended)
				return
			}
			retry.Sleep(ctx.Done(), retry.Shorten(max(minPoll, min(maxChangePause, time.Since(began)/4)), 0.9))
		}
		if err := e.usable(ctx); err != nil {
			failChanges(part, err)
			return
		}
		e.attemptChanges(ctx, condition, part)
	}
}

func (e *Engine) attemptChanges(ctx context.Context, condition Condition, changes []*Change) {
	reads := make([]*flight, len(changes))
	for i, c := range changes {
		c.read, c.sequence = new(flight), e.Pending.Next()
		e.begin(c.read, e.keys.Of(c.Row), c.physical, c.hash)
		reads[i] = c.read
	}
	e.lookupFinal(ctx, reads, e.loader == nil) // with an outdated epoch or tag number, the only copy would be invalid from the start
	tags := e.Validity.TagStamp()
	ready := slices.DeleteFunc(slices.Clone(changes), func(c *Change) bool { return !e.decide(ctx, condition, c) || !e.prepareSwap(c, tags) })
	if ready = e.skipLagging(ctx, ready); len(ready) == 0 {
		return
	}
	swaps := make([]*store.Swap, len(ready))
	for i, c := range ready {
		swaps[i] = &c.swap
	}
	now := e.rt.Clock.Now()
	e.store.Swap(ctx, swaps)
	for _, c := range ready {
		e.finishSwap(condition, c, now)
	}
}

// decide reports whether a change applies to what its read has found. Otherwise it is finished, or must be attempted again.
func (e *Engine) decide(ctx context.Context, condition Condition, c *Change) bool {
	f := c.read
	found := f.State == store.StateFound && f.answer.Err == nil
	switch {
	case f.State == store.StateUnknown && ctx.Err() != nil:
		c.finish(false, ctx.Err())
	case f.State == store.StateUnknown, !f.TagsSynced:
		c.finish(false, errUnreadable)
	case e.loader != nil: // a load or write in progress is more recent than the caller's row
		older := f.Stale && c.swap.Version != 0 && c.swap.Version < f.Version() && e.invalidVersion(&f.target, &f.Lookup) == 0
		if f.State == store.StateMiss && !f.IsCompanion() && !older {
			return true
		}
		c.finish(false, nil)
	case f.State == store.StateNewer, f.IsCompanion():
		c.finish(false, fmt.Errorf("%w: %w", ErrNotKept, store.ErrNewer))
	case f.State == store.StateFound && !f.answer.describesRow():
		c.finish(false, f.answer.Err)
	case found == (condition == Add):
		c.finish(false, nil)
	case found && f.answer.tags != nil && !f.answer.tags.Valid(): // it was invalidated between the read and the tag stamp
	case condition != Replace:
		return true
	case c.swap.Version != 0 && c.swap.Version < e.version(f.answer.Row):
		c.finish(false, fmt.Errorf("%w: %w", ErrNotKept, store.ErrOlder))
	case e.overwritten(c):
		c.finish(true, nil)
	default:
		return true
	}
	return false
}

// overwritten reports whether a Replace can count as applied just before a concurrent one, which lets many of them finish
// in two attempts. Only a Replace keeps the time of the write. It must also have replaced this one's deadline, if any.
func (e *Engine) overwritten(c *Change) bool {
	last := cmp.Or(c.previous, c.read)
	c.previous = c.read
	began, expires := c.read.Times()
	lastBegan, lastExpires := last.Times()
	return began == lastBegan && c.read.answer.Origin != last.answer.Origin && c.swap.Entry != nil && e.values.Version == nil &&
		(c.swap.KeepExpiry || expires != lastExpires)
}

// prepareSwap completes the swap of a change, and reports false if the value's tags do not allow it.
func (e *Engine) prepareSwap(c *Change, tags validity.TagStamp) bool {
	f, w := c.read, &c.swap
	if w.Request = &f.Request; w.Entry == nil {
		return true
	}
	row := w.Entry
	if e.checkTags(row, tags) != validity.Valid {
		if row.Tags == nil {
			c.finish(false, errNotAdmitted)
		} else if w.Loaded {
			c.finish(false, nil)
		}
		return false
	}
	if row.Origin = store.NewWrittenOrigin(); w.Loaded {
		row.Origin = store.NewOrigin()
	}
	row.Loaded, row.Stamp, row.Digest = e.rt.Clock.Now(), f.Stamp, w.Digest(false)
	w.TagNumber, w.Cost = tags.Number, e.cost(&f.target, row, w.Payload)
	return true
}

// skipLagging finishes the additions of rows that may have come from a lagging replica, and returns the other changes.
func (e *Engine) skipLagging(ctx context.Context, changes []*Change) []*Change {
	if e.loader == nil || e.policy.ReplicaLag <= 0 || len(changes) == 0 {
		return changes
	}
	reads, run := make([]*flight, len(changes)), loadRun{began: e.rt.Clock.Now()}
	for i, c := range changes {
		c.read.group = new(loadGroup)
		reads[i], run.Results = c.read, append(run.Results, Result{Row: c.swap.Entry})
	}
	e.capByMarkers(ctx, reads)
	e.capByTags(ctx, reads, &run)
	return slices.DeleteFunc(changes, func(c *Change) bool {
		c.done = c.read.expires != 0
		return c.done
	})
}

// finishSwap handles the result of a swap that was sent at now. The change stays unfinished if it has lost a race.
func (e *Engine) finishSwap(condition Condition, c *Change, now int64) {
	w := &c.swap
	lost := w.Err == store.ErrChanged || w.Err == store.ErrWriting || w.Err == store.ErrOlder && w.Loaded
	if !w.Loaded && !lost {
		e.evict(c.hash)
	}
	switch {
	case lost:
		c.done = w.Loaded
	case w.Err == nil && w.Loaded:
		e.storeCopy(&c.read.target, w.Entry, w.Cost, fillLifetime(&w.Fill, now))
		c.finish(true, nil)
	case store.Applied(w.Err):
		if w.ReplayCutoff != 0 {
			e.Pending.Confirm(c.physical, c.sequence, w.ReplayCutoff)
		}
		if c.finish(true, w.Err); condition == Take {
			e.Counters.Invalidated.Add(1)
			c.Row = c.read.answer.Row
		}
	case w.InDoubt > 0:
		if hash := c.hash; !w.Loaded && e.copies != nil { // a process does not receive its own messages
			time.AfterFunc(w.InDoubt, func() { e.evict(hash) })
		}
		c.finish(false, fmt.Errorf("%w: %w", ErrUnknown, w.Err))
	case e.rt.Backend.Shared() && w.Err != store.ErrNewer:
		c.finish(false, unavailableError{w.Err})
	default:
		c.finish(false, fmt.Errorf("%w: %w", ErrNotKept, w.Err))
	}
}
