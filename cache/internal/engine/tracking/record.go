package tracking

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/go-nearside/nearside/cache/internal/depend"
	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/tiers"
	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/internal/servertime"
)

// Recorder collects the reads that a loader makes for one key.
type Recorder struct {
	owner *base.Cache

	mu        sync.Mutex // guards the remaining fields until Finish has returned
	done      bool
	list      *List
	positions map[readID]int    // in list.items
	fills     []<-chan struct{} // of the inner entries

	readLiveObject  bool              // an inner entry is a placeholder, so the store does not know when its value expires
	liveObjectUntil servertime.Client // when the first of those does

	problem error // why the result must not be stored
	cyclic  bool  // a read, or one by an inner loader, has failed with ErrNested
}

type readID struct {
	inner    *tiers.Tiers
	key      string
	byOrigin bool
}

// The reasons for which a read cannot become a dependency. errTransient needs no action, so it is not logged.
var (
	errTransient   = errors.New("a read failed, was stale or skipped its cache, or a key was read with two values")
	errTooMany     = fmt.Errorf("it has more than %d dependencies; exclude reads with cache.Untracked and use tags for them", MaxDependencies)
	errOtherClient = errors.New("belongs to another client; use one client, or exclude the read with cache.Untracked")
	errBypassed    = errors.New("was read under Bypass or InTx; exclude the read with cache.Untracked")
	errUnusedKey   = errors.New("has no row for a key, and no invalidation announces the row that takes it; set IndexHooks.NegativeTTL, or exclude the lookup with cache.Untracked and use a tag")
	errUncacheable = errors.New("does not store what was read, because of NegativeTTL, TTLFor, a deadline, MaxValueBytes or its codec")
)

// NewRecorder returns a Recorder for a load of the cache owner.
func NewRecorder(owner *base.Cache) *Recorder {
	return &Recorder{owner: owner, list: newList()}
}

// Read describes the result of a loader's read of an inner cache.
type Read struct {
	Inner *tiers.Tiers
	Key   base.Key

	Row     *base.Row // the entry that was served or will be stored; may be nil
	NoEntry bool      // the read had no loader, and the store has confirmed that there is no entry
	// ByOrigin makes any invalidation of the key count as a change. Origin is then that of the entry, or 0.
	ByOrigin bool
	Origin   uint64

	Stamp       local.Stamp       // from before the key was read
	LocalExpiry servertime.Client // of a local copy; 0 if there can be none
	Filled      <-chan struct{}   // for a load, closed once its fills have ended

	Unreliable bool // it has failed, was stale or has skipped its cache
	Bypassed   bool // it was made under Bypass or InTx
	Cyclic     bool // it has met a cycle of loads, directly or in its own loader
}

// Record adds a read, and the dependencies of the entry that it has returned.
func (r *Recorder) Record(read Read) {
	r.owner.NoteDependency(read.Inner.Cache)
	d, problem := r.dependencyOn(&read)
	if problem != nil && problem != errTransient {
		problem = fmt.Errorf("the cache %q %w", read.Inner.Name, problem)
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.continuesLocked(problem, read.Cyclic) {
		return
	}
	r.addLocked(d)
	r.limitLocked(&read)
	if read.Filled != nil && !slices.Contains(r.fills, read.Filled) {
		r.fills = append(r.fills, read.Filled)
	}
	if !read.NoEntry {
		r.inheritLocked(ListOf(read.Row.Tags))
	}
}

// RecordUncached records a read that has skipped its cache, so that the result is not stored. Such a read concerns a wrapped
// function. r may be nil.
func (r *Recorder) RecordUncached() {
	if r == nil {
		return
	}
	r.owner.FollowsFeed.Store(true)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.continuesLocked(errTransient, false)
}

// RecordFailedLookup records an index lookup that has returned no row, and left no entry to depend on. missing means
// that the row does not exist.
func (r *Recorder) RecordFailedLookup(index string, missing, cyclic bool) {
	problem := errTransient
	if missing {
		problem = fmt.Errorf("the index %q %w", index, errUnusedKey)
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	r.continuesLocked(problem, cyclic)
}

// dependencyOn describes the entry of a read, or returns why that is impossible.
func (r *Recorder) dependencyOn(read *Read) (dependency, error) {
	inner := read.Inner
	if err := r.checkRead(read); err != nil {
		return dependency{}, err
	}
	address, err := inner.Keys.Locate(read.Key)
	if err != nil {
		return dependency{}, errTransient
	}

	d := dependency{inner: inner, hash: address.Hash, stamp: packStamp(read.Stamp)}
	d.Cache = inner.Name
	d.Key = strings.Clone(inner.Keys.Encoded(address.Physical))
	if read.NoEntry {
		d.Digest = depend.NoEntry
		return d, nil
	}

	d.Digest = read.Row.Digest
	if read.ByOrigin {
		d.Digest = depend.WithOrigin(d.Digest, read.Origin)
		d.ByOrigin = true
	}
	d.tags = OwnTags(read.Row.Tags)
	if d.tags != nil {
		d.Tagged = true
		d.Tags = d.tags.Hashes()
	}
	return d, nil
}

// checkRead returns why a read cannot become a dependency, or nil.
func (r *Recorder) checkRead(read *Read) error {
	switch {
	case read.Inner.Client != r.owner.Client:
		return errOtherClient
	case read.Bypassed:
		return errBypassed
	case read.Unreliable, read.ByOrigin && read.Origin == 0:
		return errTransient
	case read.NoEntry:
		return nil
	case read.Row == nil:
		return errUncacheable
	case Untrackable(read.Row.Tags): // the inner cache has logged the reason
		return errTransient
	case read.Row.Digest == 0:
		return errUncacheable
	}
	return nil
}

// continuesLocked notes what went wrong in a read, and reports whether the recording continues. Only the first
// problem is kept.
func (r *Recorder) continuesLocked(problem error, cyclic bool) bool {
	if r.done {
		return false
	}
	if cyclic {
		r.cyclic = true
	}
	if r.problem == nil {
		r.problem = problem
	}
	return r.problem == nil
}

// addLocked adds a dependency, unless the list already has it.
func (r *Recorder) addLocked(d dependency) {
	id := readID{inner: d.inner, key: d.Key, byOrigin: d.ByOrigin}
	if i, again := r.positions[id]; again {
		if r.list.items[i].Digest != d.Digest {
			r.problem = errTransient
		}
		return
	}
	if len(r.list.items) == MaxDependencies {
		r.problem = errTooMany
		return
	}

	if r.positions == nil {
		r.positions = map[readID]int{}
	}
	r.positions[id] = len(r.list.items)
	r.list.items = append(r.list.items, d)
}

// limitLocked keeps the result of the load from outliving the local copy of an inner entry.
func (r *Recorder) limitLocked(read *Read) {
	r.list.until = min(r.list.until, read.LocalExpiry)
	isLocalValue := read.Row != nil && !read.Row.Negative && !read.Row.Decoded()
	if !read.Inner.Kind.Placeholders && !isLocalValue {
		return
	}
	if !r.readLiveObject || read.LocalExpiry < r.liveObjectUntil {
		r.readLiveObject = true
		r.liveObjectUntil = read.LocalExpiry
	}
}

// inheritLocked adds the dependencies of an inner entry, which may be nil.
func (r *Recorder) inheritLocked(indirect *List) {
	if indirect == nil {
		return
	}
	for i := range indirect.items {
		d := &indirect.items[i]
		r.addLocked(dependency{Item: d.Item, inner: d.inner, hash: d.hash, stamp: atomic.LoadUint64(&d.stamp), tags: d.tags})
	}
}

// Finish ends the recording and encodes the list. It is sorted, so that equal loads have equal digests.
func (r *Recorder) Finish() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.done = true
	r.positions = nil

	list := r.list
	if r.problem != nil {
		list.items = nil
		list.until = 0
		return
	}
	slices.SortFunc(list.items, func(a, b dependency) int { return depend.Compare(&a.Item, &b.Item) })
	list.encoded = depend.Encode(len(list.items), func(i int) *depend.Item { return &list.items[i].Item })
}

// The remaining methods describe a finished recording.

// List returns the dependencies.
func (r *Recorder) List() *List { return r.list }

// Admit reports whether the result of the load may be stored. Otherwise it counts and logs the reason.
func (r *Recorder) Admit() bool {
	if r.problem == nil {
		return true
	}
	r.owner.Counters.Untrackable.Add(1)
	if r.problem != errTransient {
		r.owner.Warn("the dependencies of a value cannot be tracked, so it is returned without being cached", r.problem)
	}
	return false
}

// Degraded reports whether a read has failed or was stale. r may be nil.
func (r *Recorder) Degraded() bool { return r != nil && r.problem == errTransient }

// InCycle reports whether the loader had to do without a key of a cycle. r may be nil.
func (r *Recorder) InCycle() bool { return r != nil && r.cyclic }

// InnerFills returns channels that are closed once the inner entries are stored. r may be nil.
func (r *Recorder) InnerFills() []<-chan struct{} {
	if r == nil {
		return nil
	}
	return r.fills
}

// UnverifiableUntil returns when the first of the inner entries expires whose expiry no reader can verify in the
// store. r may be nil.
func (r *Recorder) UnverifiableUntil() (until servertime.Client, limited bool) {
	switch {
	case r == nil:
		return 0, false
	case !r.owner.Kind.Shared:
		return r.list.until, len(r.list.items) > 0
	}
	return r.liveObjectUntil, r.readLiveObject
}
