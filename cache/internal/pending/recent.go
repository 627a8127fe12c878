package pending

import (
	"maps"
	"sync"
	"time"
)

const (
	maxRecent = 100_000     // the default of Queue.MaxRecent
	recentFor = time.Minute // longer than a failover plus replication lag
)

// recentWrites holds the keys that were recently written or invalidated, which a failover can undo because
// replication is asynchronous. The zero value is ready to use.
type recentWrites struct {
	mu     sync.Mutex
	keys   map[string]recentWrite // guarded by mu
	forgot recentWrite            // guarded by mu; the latest of the writes for which there was no room
}

// recentWrite describes the latest writes of a key. Its times are on the client's clock, and 0 if there was none.
type recentWrite struct {
	at      int64 // of the last write whose cutoff is known
	cutoff  int64 // see store.Outcome.At
	heardAt int64 // of the last message from another process, which has no cutoff
}

func isRecent(at, now int64) bool { return at != 0 && now-at < int64(recentFor) }

func (w recentWrite) latest() int64 { return max(w.at, w.heardAt) }

// add records a write with a cutoff.
func (r *recentWrites) add(key string, now, cutoff int64, limit int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	w := r.findLocked(key, now, limit)
	if isRecent(w.at, now) && keepsEarlierCutoff(key, w.cutoff, cutoff) {
		cutoff = max(cutoff, w.cutoff)
	}
	w.at = now
	w.cutoff = cutoff
	r.keys[key] = w
}

// keepsEarlierCutoff reports whether the cutoff of a key's last write still counts after the next one.
func keepsEarlierCutoff(key string, last, next int64) bool {
	if key == everything {
		return next != 0 // otherwise Redis was too full to record it, so the replay is unconditional
	}
	return next < last-1 // the cutoff of a Set precedes its value by a microsecond, so it can tie with an earlier delete
}

// hear records a write of another process.
func (r *recentWrites) hear(key string, now int64, limit int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	w := r.findLocked(key, now, limit)
	w.heardAt = now
	r.keys[key] = w
}

// forgetHeard removes the record of the messages for a key.
func (r *recentWrites) forgetHeard(key string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if w, known := r.keys[key]; known {
		w.heardAt = 0
		r.keys[key] = w
	}
}

// findLocked returns the record of a key, and makes room for it if there is none.
func (r *recentWrites) findLocked(key string, now int64, limit int) recentWrite {
	w, known := r.keys[key]
	if r.keys == nil {
		r.keys = map[string]recentWrite{}
	} else if !known && len(r.keys) >= limit {
		r.makeRoomLocked(now, limit)
	}
	return w
}

// makeRoomLocked removes the expired keys, and then the oldest ones until a sixteenth of the room is free.
func (r *recentWrites) makeRoomLocked(now int64, limit int) {
	r.expireLocked(now)
	for parts := int64(8); len(r.keys) >= limit-limit/16 && parts > 0; parts /= 2 {
		oldest := now
		for key, w := range r.keys {
			if key != everything { // which is never forgotten
				oldest = min(oldest, w.latest())
			}
		}
		r.forgetLocked(oldest + (now-oldest)/parts)
	}
}

// forgetLocked removes the keys that were last written at or before a time.
func (r *recentWrites) forgetLocked(until int64) {
	for key, w := range r.keys {
		if key == everything || w.latest() > until {
			continue
		}
		r.forgot.at = max(r.forgot.at, w.latest())
		r.forgot.cutoff = max(r.forgot.cutoff, w.cutoff)
		delete(r.keys, key)
	}
}

// expire frees the memory of the keys that are no longer recent.
func (r *recentWrites) expire(now int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.expireLocked(now)
	if len(r.keys) == 0 {
		r.keys = nil
	}
}

func (r *recentWrites) expireLocked(now int64) {
	maps.DeleteFunc(r.keys, func(_ string, w recentWrite) bool { return !isRecent(w.latest(), now) })
}

// takeAll removes and returns all records. forgot.at is 0 unless a recent one is missing.
func (r *recentWrites) takeAll(now int64) (keys map[string]recentWrite, forgot recentWrite) {
	r.mu.Lock()
	defer r.mu.Unlock()
	keys = r.keys
	if isRecent(r.forgot.at, now) {
		forgot = r.forgot
	}
	r.keys = nil
	r.forgot = recentWrite{}
	return keys, forgot
}

// takeOwn removes and returns the writes that have a cutoff.
func (r *recentWrites) takeOwn() (keys map[string]recentWrite) {
	r.mu.Lock()
	defer r.mu.Unlock()
	keys = map[string]recentWrite{}
	for key, w := range r.keys {
		keys[key] = recentWrite{at: w.at, cutoff: w.cutoff}
		r.keys[key] = recentWrite{heardAt: w.heardAt}
	}
	return keys
}
