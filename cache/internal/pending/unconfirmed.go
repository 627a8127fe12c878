package pending

import (
	"maps"
	"sync/atomic"

	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/servertime"
)

// maxUnconfirmed is the default of Queue.MaxKeys.
const maxUnconfirmed = 100_000

// record is an invalidation that Redis has not confirmed.
type record struct {
	sequence uint64 // of the last write that was not confirmed
	until    servertime.Client
	cutoff   store.Cutoff
	shared   bool // another process may send it instead; see replay.go
}

// merge returns a record that covers r and an earlier one.
func (r record) merge(old record) record {
	return record{sequence: max(r.sequence, old.sequence), until: max(r.until, old.until), cutoff: r.cutoff.Later(old.cutoff), shared: r.shared && old.shared}
}

// Next returns the sequence number for a write that is about to be sent. Its confirmation covers
// the invalidations with the same or a lower number.
func (q *Queue) Next() uint64 { return q.counter().Add(1) }

// Sequence returns the last number that was issued.
func (q *Queue) Sequence() uint64 { return q.counter().Load() }

// counter returns the source of the sequence numbers. Caches share one, so that the numbers of namesakes are comparable.
func (q *Queue) counter() *atomic.Uint64 {
	if q.OfCache {
		return &q.rt.sequence
	}
	return &q.sequence
}

// add records unconfirmed keys. It reports whether the caller must start the retry loop, and
// whether there was no room for them.
func (q *Queue) add(sequence uint64, cutoff store.Cutoff, physical ...string) (startLoop, overflow bool) {
	if len(physical) == 0 {
		return false, false
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	now := q.rt.Clock.Now()
	for _, key := range physical {
		if !q.hasRoomLocked(key) && !q.Authoritative { // which stays full, and is swept by its retries
			q.sweep(now)
		}
		allPending := q.all.until > now
		full := !q.hasRoomLocked(key)
		switch {
		case full && q.Authoritative:
			return false, true
		case full, allPending:
			return q.addAllLocked(sequence, now), !allPending
		}
		if q.keys == nil {
			q.keys = make(map[string]record)
		}
		q.keys[key] = record{sequence: sequence, until: now.Add(q.retention), cutoff: cutoff}.merge(q.keys[key])
	}
	return q.activateLocked(), false
}

func (q *Queue) hasRoomLocked(key string) bool {
	_, known := q.keys[key]
	return known || len(q.keys) < q.MaxKeys+q.replayed
}

// addAll records an unconfirmed invalidation of everything.
func (q *Queue) addAll(sequence uint64) (startLoop bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.addAllLocked(sequence, q.rt.Clock.Now())
}

// addAllLocked replaces the individual records with one for everything.
func (q *Queue) addAllLocked(sequence uint64, now servertime.Client) (startLoop bool) {
	for _, r := range q.keys {
		sequence = max(sequence, r.sequence)
	}
	q.keys = nil
	q.all = record{sequence: max(sequence, q.all.sequence), until: now.Add(q.retention)}
	return q.activateLocked()
}

// activateLocked marks the queue as non-empty, and reports whether the caller must start the retry loop.
func (q *Queue) activateLocked() (startLoop bool) {
	q.nonEmpty.Store(true)
	return q.rt.addRetrying(q)
}

// keepRetrying reports whether the retry loop has work left. If not, the next record starts a new
// loop.
func (q *Queue) keepRetrying() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	hasWork := len(q.keys) > 0 || q.all.until > q.rt.Clock.Now()
	if !hasWork {
		q.rt.removeRetrying(q)
	}
	return hasWork
}

// sweep removes expired records. q.mu must be held.
func (q *Queue) sweep(now servertime.Client) {
	maps.DeleteFunc(q.keys, func(_ string, r record) bool { return r.until <= now })
}

// Confirm records that Redis confirmed a write or invalidation of a key. A newer unconfirmed
// invalidation remains. What it has removed is remembered for a replay.
func (q *Queue) Confirm(physical string, sequence uint64, removed store.Removal) {
	q.confirmDelete(physical, sequence, store.Unlimited, removed)
}

// confirmDelete is Confirm for a delete that was sent with a limit. An invalidation with a later one remains, because
// the delete may have spared its value.
func (q *Queue) confirmDelete(physical string, sequence uint64, limit store.Cutoff, removed store.Removal) {
	q.Changed(removed)
	if removed.Repeatable() {
		q.logRemoval(physical, removed, true)
	}
	q.dropKey(physical, sequence, limit)
	for other := range q.namesakes() {
		other.dropKey(physical, sequence, limit)
	}
}

// dropKey removes the record of a key if a confirmed delete covers it.
func (q *Queue) dropKey(physical string, sequence uint64, limit store.Cutoff) {
	if !q.nonEmpty.Load() {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if r, ok := q.keys[physical]; ok && r.sequence <= sequence && limit.Covers(r.cutoff) {
		delete(q.keys, physical)
		q.updateLocked(q.rt.Clock.Now())
	}
}

// confirmAll is Confirm for an invalidation of everything.
func (q *Queue) confirmAll(sequence uint64, removed store.Removal) {
	q.Changed(removed)
	q.logRemoval(everything, removed, true)
	q.dropAll(sequence)
	for other := range q.namesakes() {
		other.dropAll(sequence)
	}
}

// dropAll removes the records that a confirmed invalidation of everything covers.
func (q *Queue) dropAll(sequence uint64) {
	if !q.nonEmpty.Load() {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	for key, r := range q.keys {
		if r.sequence <= sequence {
			delete(q.keys, key)
		}
	}
	if q.all.sequence <= sequence {
		q.all = record{}
	}
	q.updateLocked(q.rt.Clock.Now())
}

// updateLocked recomputes nonEmpty.
func (q *Queue) updateLocked(now servertime.Client) {
	if len(q.keys) == 0 {
		q.keys = nil
		q.replayed = 0
	}
	empty := len(q.keys) == 0 && q.all.until <= now
	if empty && q.replaying {
		q.recent.endReplay(now)
		q.replaying = false
	}
	q.nonEmpty.Store(!empty)
}

// Any reports, without locking, whether this queue may have an unconfirmed invalidation.
func (q *Queue) Any() bool { return q.nonEmpty.Load() }

// Has reports whether a key has an unconfirmed invalidation, so that Redis must not be read for it.
func (q *Queue) Has(physical string) bool {
	sequence, _ := q.Newest(physical)
	return sequence > 0
}

// Newest returns the sequence number and cutoff of a key's latest unconfirmed invalidation, or 0.
func (q *Queue) Newest(physical string) (sequence uint64, cutoff store.Cutoff) {
	newest := q.recordOf(physical)
	for other := range q.namesakes() {
		r := other.recordOf(physical)
		switch {
		case newest.sequence == 0:
			newest = r
		case r.sequence != 0:
			newest = newest.merge(r)
		}
	}
	return newest.sequence, newest.cutoff
}

// recordOf returns the record that applies to a key in this queue, or the zero value.
func (q *Queue) recordOf(physical string) record {
	if !q.nonEmpty.Load() {
		return record{}
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	now := q.rt.Clock.Now()
	r, ok := q.keys[physical]
	if ok && r.until <= now {
		delete(q.keys, physical)
		r = record{}
	}
	q.updateLocked(now)
	if q.all.until > now {
		return record{sequence: max(r.sequence, q.all.sequence), cutoff: store.Unlimited}
	}
	return r
}

// list returns the unconfirmed keys with their records, starting with everything if that is replayed. all is
// the sequence number of an unconfirmed invalidation of everything, or 0. shared selects the kind of records.
func (q *Queue) list(shared bool) (keys []string, records []record, all uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	now := q.rt.Clock.Now()
	q.sweep(now)
	if r, ok := q.keys[everything]; ok && r.shared == shared {
		keys = append(keys, everything)
		records = append(records, r)
	}
	for key, r := range q.keys {
		if key != everything && r.shared == shared {
			keys = append(keys, key)
			records = append(records, r)
		}
	}
	if q.all.until > now {
		all = q.all.sequence
	}
	q.updateLocked(now)
	return keys, records, all
}

// AllPending reports whether an invalidation of everything is unconfirmed.
func (q *Queue) AllPending() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.all.until > q.rt.Clock.Now()
}

// Len returns the number of unconfirmed keys.
func (q *Queue) Len() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.keys)
}
