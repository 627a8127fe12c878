package validity

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/cache/internal/pending"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/servertime"
)

const (
	// RetainedTags is how many invalidated tags Redis remembers. Entries older than the oldest of them
	// are invalid.
	RetainedTags = 100_000
	// tagRetention is effectively forever, because the TTLs of other services are unknown.
	tagRetention = 10 * 365 * 24 * time.Hour
)

// Tags tracks the tag invalidations of a namespace.
//
// Each invalidation takes the next number from one sorted set in Redis, which stores the latest
// number of every tag. An entry carries the highest number known before its load, and is invalid if
// one of its tags has a higher one. No clocks are compared, and the cost of an invalidation does not
// depend on the number of entries.
//
// A process does not download the set. It follows the invalidations after a number called the
// horizon, and looks up the tags of entries that are older than that.
type Tags struct {
	Key     string // in Redis
	Set     store.TagSet
	Pending *pending.Queue // its sequence also advances for invalidations from other processes
	// Counters of the tags invalidated by this process and by others.
	Invalidated, Received atomic.Uint64

	backend store.Backend
	clock   *servertime.Clock
	used    atomic.Bool // some cache has tags

	// Generations let a local hit skip the exact check. A collision only costs that check.
	generations local.Generations
	generation  atomic.Uint32 // for changes that affect all tags

	syncs      singleflight.Group
	gaps       atomic.Uint64 // counts the occasions on which messages may have been lost
	syncedGaps atomic.Uint64 // gaps+1 at the start of the last successful sync
	syncedAt   servertime.Atomic[servertime.Client]

	mu       sync.RWMutex      // guards the remaining fields
	number   uint64            // the highest known
	floor    uint64            // entries with a lower number are invalid
	horizon  uint64            // recent is complete above this number
	synced   uint64            // Redis has confirmed that up to this number
	recent   map[uint64]uint64 // the latest known number by tag hash
	lookedUp map[uint64]bool   // tags for which recent is complete below the horizon too
}

// NewTags returns the tracker for the sorted set at key.
func NewTags(backend store.Backend, rt *pending.Runtime, key string) *Tags {
	t := &Tags{Key: key, Set: backend.NewTagSet(key, RetainedTags), backend: backend, clock: rt.Clock, recent: map[uint64]uint64{}, lookedUp: map[uint64]bool{}}
	t.Pending = pending.New(rt, t, "all that have tags", tagRetention)
	t.Pending.OneNode = true
	return t
}

// Use starts following other processes' invalidations, which a client without tagged caches ignores.
func (t *Tags) Use() { t.used.Store(true) }

// TagStamp is the state of the tags when a load began.
type TagStamp struct {
	Number   uint64
	Sequence uint64 // of Tags.Pending; 0 for an entry read from Redis
}

func (t *Tags) stamp() TagStamp {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return TagStamp{t.number, t.Pending.Sequence()}
}

// Evict implements pending.Target. It makes entries with the tags repeat their exact check.
func (t *Tags) Evict(members []string) {
	for _, member := range members {
		t.generations.Bump(store.TagHash(member))
	}
	if len(members) == 0 {
		t.generation.Add(1)
	}
	t.Pending.Next()
}

// EvictAgain implements pending.Target.
func (t *Tags) EvictAgain(members []string) { t.Evict(members) }

// Send implements pending.Target. A replayed invalidation is skipped if Redis still has it, because a new
// number would also invalidate the values stored since.
func (t *Tags) Send(ctx context.Context, send store.Sender, members []string, cutoffs []store.Cutoff) ([]store.Outcome, store.Outcome) {
	if !slices.ContainsFunc(cutoffs, store.Cutoff.Exact) {
		return nil, t.invalidate(ctx, send, members)
	}
	hashes := make([]uint64, len(members))
	for i, member := range members {
		hashes[i] = store.TagHash(member)
	}
	stored, err := t.Set.Lookup(ctx, t.stamp().Number, hashes)
	if err != nil {
		return nil, store.Outcome{Err: err}
	}
	if len(members) == 0 {
		if stored.Floor < cutoffs[0].Extent.Number() {
			return nil, t.invalidate(ctx, send, nil)
		}
		return nil, store.Outcome{}
	}
	perKey := make([]store.Outcome, len(members))
	var lost []string
	var positions []int
	for i, cutoff := range cutoffs {
		intact := cutoff.Exact() && max(stored.Floor, stored.Tags[hashes[i]]) >= cutoff.Extent.Number()
		if !intact {
			lost = append(lost, members[i])
			positions = append(positions, i)
		}
	}
	if len(lost) > 0 {
		outcome := t.invalidate(ctx, send, lost)
		for _, i := range positions {
			perKey[i] = outcome
		}
	}
	return perKey, store.Outcome{}
}

func (t *Tags) invalidate(ctx context.Context, send store.Sender, members []string) store.Outcome {
	changes, err := t.Set.Invalidate(ctx, send, t.stamp().Number, members)
	if store.Applied(err) {
		t.apply(&changes)
	}
	return store.Outcome{Err: err, Removal: store.Removal{Extent: store.UpToNumber(changes.Number)}}
}

// Receive handles a message from the bus.
func (t *Tags) Receive(message []string) {
	if !t.used.Load() {
		return
	}
	changes, ok := store.ParseTagChanges(message)
	if !ok {
		t.NoteGap()
		return
	}

	t.Received.Add(uint64(len(changes.Tags)))
	t.apply(&changes)
	removed := store.Removal{Extent: store.UpToNumber(changes.Number)}
	for hash := range changes.Tags {
		t.Pending.Heard(store.TagMember(hash), removed)
	}
	if len(changes.Tags) == 0 {
		t.Pending.Heard("", removed)
	}
}

// apply records invalidations. Generations and the sequence advance under the lock, so that a
// concurrent apply of the same changes cannot return before they have taken effect.
func (t *Tags) apply(changes *store.TagChanges) {
	t.mu.Lock()
	defer t.mu.Unlock()
	changed := changes.Floor > t.floor
	if changed {
		t.floor = changes.Floor
		t.generation.Add(1)
		maps.DeleteFunc(t.recent, func(_, number uint64) bool { return number <= t.floor })
	}
	for hash, number := range changes.Tags {
		if number > t.recent[hash] {
			t.recent[hash] = number
			t.generations.Bump(hash)
			changed = true
		}
	}
	t.number = max(t.number, changes.Number)
	if changed {
		t.Pending.Next()
	}
}

// Tagged holds the tags of one value. It implements local.Tags.
type Tagged struct {
	tags   *Tags
	hashes []uint64
	loaded TagStamp
	// checked is validBit plus the sum of the generations at the last successful check.
	checked atomic.Uint64
}

const validBit = 1 << 32

// Track returns the tags of a value whose load began at the given stamp.
func (t *Tags) Track(hashes []uint64, loaded TagStamp) *Tagged {
	return &Tagged{tags: t, hashes: hashes, loaded: loaded}
}

// Len returns the number of tags.
func (v *Tagged) Len() int { return len(v.hashes) }

// Hashes returns the hashes of the tags, which must not be modified.
func (v *Tagged) Hashes() []uint64 { return v.hashes }

// Valid reports whether Check returns Valid.
func (v *Tagged) Valid() bool { return v.Check() == Valid }

// Check reports whether one of the tags has been invalidated since the load began.
func (v *Tagged) Check() Verdict {
	t := v.tags
	sum := t.generation.Load()
	for _, hash := range v.hashes {
		sum += t.generations.Current(hash) // generations only rise
	}
	if v.checked.Load() == validBit|uint64(sum) {
		return Valid
	}
	// A confirmation is applied before it leaves Pending, so it cannot slip between the two checks.
	t.mu.RLock()
	defer t.mu.RUnlock()
	if t.invalidatedLocked(v.hashes, v.loaded.Number) || t.unconfirmed(v.hashes, v.loaded.Sequence) {
		return Invalid
	}
	if v.loaded.Number < t.horizon {
		return Unknown
	}
	v.checked.Store(validBit | uint64(sum))
	return Valid
}

// invalidatedLocked reports whether a known invalidation after number affects one of the tags.
func (t *Tags) invalidatedLocked(hashes []uint64, number uint64) bool {
	return number < t.floor || slices.ContainsFunc(hashes, func(hash uint64) bool { return t.recent[hash] > number })
}

// unconfirmed reports whether an unconfirmed invalidation after sequence affects one of the tags.
func (t *Tags) unconfirmed(hashes []uint64, sequence uint64) bool {
	return t.Pending.Any() && slices.ContainsFunc(hashes, func(hash uint64) bool {
		newest, cutoff := t.Pending.Newest(store.TagMember(hash))
		return newest > sequence && !cutoff.Exact() // a replayed invalidation is already in recent
	})
}
