package pending

import (
	"context"
	"maps"
	"time"

	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/servertime"
	"github.com/go-nearside/nearside/internal/transport"
)

// When Redis has gone back in time, the removals since then become pending deletes, each limited to what it removed. A
// process replays its own. It also replays those that it heard of, because their writer may be gone. All subscribers have
// those, so they are shared: one process at a time claims the repair and announces the keys that it has deleted, and the
// others drop these. Whatever remains, because that process subscribed late or died, goes to the next one.

// everything is the key under which an invalidation of everything is replayed. Unlike an unconfirmed one, it
// does not stop reads from Redis or cover later writes.
const everything = ""

// maxLostClaims is the number of retries without any announcement after which a process stops waiting for its turn.
const maxLostClaims = 2

// Peers coordinates the shared replays of a target with other processes.
type Peers interface {
	// ClaimRepair reports false if another process has claimed the repair within ttl.
	ClaimRepair(ctx context.Context, do store.Sender, ttl time.Duration) bool
	// AnnounceRepair passes repairs to Queue.Repaired in all processes, and renews the claim.
	AnnounceRepair(ctx context.Context, do store.Sender, repairs []store.Repair, ttl time.Duration)
}

// Heard records a write or invalidation of a key by another process. "" means everything.
func (q *Queue) Heard(key string, removed store.Removal) {
	q.Changed(removed)
	if removed.Repeatable() {
		q.logRemoval(key, removed, false)
	}
}

func (q *Queue) logRemoval(key string, removed store.Removal, own bool) {
	now := q.rt.Clock.Now()
	r := removal{Removal: removed, key: key, known: now, applied: now}
	if own {
		r.own = now
	}
	q.rt.noteGrowth(q.recent.add(r, q.MaxRecent, !q.Authoritative))
}

// Keep cancels the replay of the removals of a key so far. A cache that denies access calls it for each write: if Redis
// loses both the removal and the write, the previous value is better than none.
func (q *Queue) Keep(key string) { q.logRemoval(key, store.Removal{}, false) }

// Replaying reports whether a replay is unfinished.
func (q *Queue) Replaying() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.replaying
}

// RemembersSince returns the time from which no removal was dropped for lack of room.
func (q *Queue) RemembersSince() servertime.Client { return q.recent.completeSince() }

// ExpireRecent drops the removals of entries that have expired since.
func (q *Queue) ExpireRecent() { q.recent.expire(q.Horizon()) }

// Horizon returns the time before which removals no longer matter, because their entries have expired.
func (q *Queue) Horizon() servertime.Client { return q.rt.Clock.Now().Add(-q.retention) }

// Replay repeats the removals that the data from a time may lack. It reports whether there were
// more of them than it remembers.
func (q *Queue) Replay(from servertime.Client) (overflowed bool) {
	q.ExpireRecent()
	overflowed, startLoop := q.addReplays(max(from, q.Horizon()))
	if overflowed {
		q.ReplayOverflows.Add(1)
	}
	if startLoop {
		// A large replay waits one interval, so that the other processes have subscribed again and need not repeat it.
		small := q.Len() <= transport.MaxBatch
		q.rt.Retries.Go(func() { q.retryLoop(small) })
	}
	return overflowed
}

// addReplays records replays, which do not count toward MaxKeys. It reports whether the caller must start the retry loop.
func (q *Queue) addReplays(from servertime.Client) (overflowed, startLoop bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	lost, overflowed := q.recent.beginReplay(from)
	records := q.replayRecords(lost)
	if len(records) == 0 {
		if !q.replaying {
			q.recent.endReplay(q.rt.Clock.Now())
		}
		return overflowed, false
	}
	q.Replayed.Add(uint64(len(records)))
	q.replaying = true

	now := q.rt.Clock.Now()
	if q.all.until > now { // it covers them if it is sent again
		return overflowed, q.addAllLocked(q.Sequence(), now)
	}
	for key, old := range q.keys {
		if r, again := records[key]; again {
			records[key] = r.merge(old)
		}
	}
	if q.keys == nil {
		q.keys = make(map[string]record, len(records))
	}
	before := len(q.keys)
	maps.Copy(q.keys, records)
	q.replayed += len(q.keys) - before
	q.lostClaims.Store(0)
	return overflowed, q.activateLocked()
}

// replayRecords combines the removals of each key, which are in order of time.
func (q *Queue) replayRecords(lost []lostRemoval) map[string]record {
	sequence := q.Next()
	records := make(map[string]record, len(lost))
	ids := map[string][]byte{}
	for _, removed := range lost {
		if removed.keeps() {
			delete(records, removed.key)
			delete(ids, removed.key)
			continue
		}
		r := record{
			sequence: sequence,
			until:    removed.known.Add(q.retention),
			cutoff:   store.Cutoff{Extent: removed.ReplayExtent(), Replayed: removed.known},
			shared:   removed.own == 0 && q.Peers != nil,
		}
		if earlier, again := records[removed.key]; again {
			r.shared = r.shared && earlier.shared
			r.cutoff = combinedCutoff(removed.key, earlier.cutoff, r.cutoff)
		}
		records[removed.key] = r
		if id := q.removedID(&removed); id != 0 {
			ids[removed.key] = store.AppendID(ids[removed.key], id)
		}
	}

	for key, list := range ids {
		r := records[key]
		r.cutoff.IDs = string(list)
		records[key] = r
	}
	return records
}

// removedID returns the id of the value that a removal was meant for, or 0. If it has found none, Redis may have lost the value
// of the previous write, which can return with the time of another clock.
func (q *Queue) removedID(r *lostRemoval) servertime.Server {
	foundNothing := q.Authoritative && r.ID == 0 && r.key != everything
	followsPrevious := r.previous.Repeatable() && !r.previous.Extent.Includes(r.Extent) // a message can overtake the reply to an earlier change
	if foundNothing && followsPrevious {
		return r.previous.WrittenID()
	}
	return r.ID
}

// combinedCutoff returns the cutoff that covers two consecutive removals of a key.
func combinedCutoff(key string, last, next store.Cutoff) store.Cutoff {
	unrecorded := key == everything && next.Extent.Kind == store.NoExtent         // Redis was too full to hold an epoch, so the replay is unconditional
	tied := next.Extent.Time() != 0 && next.Extent.Time() == last.Extent.Time()-1 // the cutoff of a Set precedes its value by a microsecond
	if unrecorded || tied {
		return next
	}
	return last.Later(next)
}

// Repaired drops the shared replays that the repairs of another process cover.
func (q *Queue) Repaired(repairs []store.Repair) {
	if !q.nonEmpty.Load() {
		return
	}
	q.lostClaims.Store(0)
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, repair := range repairs {
		if r := q.keys[repair.Physical]; r.shared && repair.Covers(r.cutoff) {
			delete(q.keys, repair.Physical)
		}
	}
	q.updateLocked(q.rt.Clock.Now())
}

// claimTTL lets a claim expire before the next retry of another process.
func (q *Queue) claimTTL() time.Duration { return q.rt.RetryInterval * 4 / 5 }

// takeTurn reports whether this process should send its shared replays now.
func (q *Queue) takeTurn(ctx context.Context, do store.Sender) bool {
	claimed := q.Peers.ClaimRepair(ctx, do, q.claimTTL())
	if claimed {
		return true
	}
	lost := q.lostClaims.Add(1)
	return lost > maxLostClaims
}
