package engine

import (
	"context"
	"errors"

	"github.com/go-nearside/nearside/cache/internal/local"
)

// Plan describes a read. The context adds the modes Consistent and Bypass.
type Plan struct {
	// Loader is nil for a read of cached values only.
	Loader Loader
	// Batch is set for GetMany. Its parts share one Plan.
	Batch bool
	// Origin, unless it is 0, accepts only an entry with this origin, and gives it to a loaded entry.
	Origin uint64
	// LoadedAfter, unless it is 0, accepts only a load that began at this time or later, on the client's clock. Such
	// a read skips both tiers. Unlike under Bypass, its load is shared and counts toward Config.MaxLoads.
	LoadedAfter int64

	trial   bool              // it is the cached read of shadow mode, for which stale values and the loads of other processes are useless
	audit   bool              // it is made by the loader of an audit, so its loads are neither stored nor shared with callers
	rollout Rollout           // the mode that has set LoadedAfter, if any
	filling []<-chan struct{} // the fills of the previous part
}

// Op is one key of a read.
type Op struct {
	Key Key
	// Physical and Hash are computed by Read unless they are set.
	Physical string
	Hash     uint64
	// Result is set by Read. It is shared and valid until Release.
	Result *Answer

	need    freshness
	awaited *flight    // own, a later flight of this op, or another caller's
	joined  *loadGroup // the other caller's group in which it counts as a waiter
	pinned  bool       // Key is referenced from elsewhere than own

	// These save allocations in the first round.
	own   flight
	group loadGroup
}

// NewOp returns an Op, whose Key points to the storage for a key.
func (e *Engine) NewOp() *Op {
	if op, ok := e.ops.Get().(*Op); ok {
		return op
	}
	return e.keys.NewOp()
}

// Release recycles an Op, unless other goroutines may still use it.
func (e *Engine) Release(op *Op) {
	// No lock is needed: a flight without a channel has left the table, so these fields no longer change.
	if op.own.done == nil && !op.own.shared && !op.pinned {
		*op = Op{Key: op.Key}
		e.ops.Put(op)
	}
}

func failOps(ops []*Op, err error) {
	failure := &Answer{Err: err}
	for _, op := range ops {
		op.Result = failure
	}
}

// Answer is the result of reading one key.
type Answer struct {
	Row    *Row  // only its key and value may be read; nil or without a value if Err is set
	Err    error // including ErrNotFound
	Tier   Tier
	Why    Why
	Stale  bool
	Loaded int64  // when the load of the value began, on the client's clock; 0 if unknown
	Origin uint64 // see local.Entry.Origin; 0 if the answer is not stored

	source      *Row            // of a successful load: the row from before the codec
	lost        []string        // the paths at which Row differs from source
	end         int64           // until when later callers may share it, on the client's clock
	expires     int64           // see flight.expires
	filled      <-chan struct{} // for a load, closed once its fills have ended
	handedOff   bool            // see store.Lookup.HandedOff
	doubtful    bool            // it may be due to the missing context of an enclosing refresh; see refresh_context.go
	unencoded   bool            // it has skipped the codec, because the cache is not on
	tags        local.Tags
	tagSequence uint64 // the answer reflects the tag invalidations up to this one

	// These fields are for dependencies.
	stamp   local.Stamp // from before the key was read
	until   int64       // when a local copy expires, on the client's clock; 0 if there can be none
	noEntry bool        // ErrNotCached is due to an absent entry, rather than a failure
	ticket  uint64      // taken before the dependencies were read or verified; it orders that among the arrivals of callers
	reads   *recorder   // of a load
}

// LocalAnswer returns the answer for a stored local entry.
func LocalAnswer(row *Row) Answer {
	a := Answer{
		Row: row, Err: Absence(row), Tier: TierLocal, Why: StaleReasons[row.StaleReason], Stale: row.StaleReason > 0, Loaded: row.Loaded, Origin: row.Origin,
		tags: row.Tags, stamp: row.Stamp, until: row.Expires,
	}
	if row.Lagging {
		a.expires = row.Expires
	}
	return a
}

// Absence returns ErrNotFound for a negative entry.
func Absence(row *Row) error {
	if row.Negative {
		return ErrNotFound
	}
	return nil
}

// describesRow reports whether the answer is a value or an absence, as opposed to a failure.
func (a *Answer) describesRow() bool {
	return a.Err == nil || a.Err == ErrNotFound || possiblyAbsent(a.Err)
}

// Missing reports whether the row is, or may be, absent. Err may have been wrapped.
func (a *Answer) Missing() bool {
	_, possibly := errors.AsType[possiblyAbsentError](a.Err)
	return possibly || a.Err == ErrNotFound
}

// AwaitFill waits until the load that produced an answer has stored it.
func (a *Answer) AwaitFill(ctx context.Context) { awaitFill(ctx, a.filled) }

func awaitFill(ctx context.Context, filled <-chan struct{}) {
	if filled != nil {
		select {
		case <-filled:
		case <-ctx.Done():
		}
	}
}
