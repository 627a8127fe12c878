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
	switch {
	case !isRecent(w.at, now):
	case key == everything && cutoff == 0: // Redis was too full to record it, so the replay is unconditional
	case cutoff < w.cutoff-1 || key == everything: // the cutoff of a Set precedes its value by a microsecond, so it can tie with an earlier delete
		cutoff = max(cutoff, w.cutoff)
	}
	w.at, w.cutoff = now, cutoff
	r.keys[key] = w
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
		for _, w := range r.keys {
			oldest = min(oldest, w.latest())
		}
		maps.DeleteFunc(r.keys, func(key string, w recentWrite) bool {
			forget := key != everything && w.latest() <= oldest+(now-oldest)/parts
			if forget {
				r.forgot = recentWrite{at: max(r.forgot.at, w.latest()), cutoff: max(r.forgot.cutoff, w.cutoff)}
			}
			return forget
		})
	}
}

// expire frees the memory of the keys that are no longer recent.
func (r *recentWrites) expire(now int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.expireLocked(now); len(r.keys) == 0 {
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
	if keys = r.keys; isRecent(r.forgot.at, now) {
		forgot = r.forgot
	}
	r.keys, r.forgot = nil, recentWrite{}
	return keys, forgot
}

// takeOwn removes and returns the writes that have a cutoff.
func (r *recentWrites) takeOwn() (keys map[string]recentWrite) {
	r.mu.Lock()
	defer r.mu.Unlock()
	keys = map[string]recentWrite{}
	for key, w := range r.keys {
		keys[key], r.keys[key] = recentWrite{at: w.at, cutoff: w.cutoff}, recentWrite{heardAt: w.heardAt}
	}
	return keys
}
