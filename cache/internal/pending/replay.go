package pending

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/go-nearside/nearside/cache/internal/store"
)

// After a failover, the recent writes become pending deletes. A process replays its own writes with their cutoffs.
// It also replays those that it heard of, because their writer may be gone. All subscribers have those, so they are
// shared: one process at a time claims the repair and announces the keys that it has deleted, and the others
// drop these. Whatever remains, because that process subscribed late or died, goes to the next one.

// everything is the key under which an invalidation of everything is replayed. Unlike an unconfirmed one, it
// does not stop reads from Redis or cover later writes.
const everything = ""

// maxLostClaims is the number of retries without any announcement after which a process stops waiting for its turn.
const maxLostClaims = 2

// Peers coordinates the shared replays of a target with other processes. Those that delete with store.OnlyLoaded
// repair less, so they have their own claim and announcements.
type Peers interface {
	// ClaimRepair reports false if another process has claimed the repair within ttl.
	ClaimRepair(ctx context.Context, do store.Sender, onlyLoaded bool, ttl time.Duration) bool
	// AnnounceRepair passes keys to Queue.Repaired in all processes, and renews the claim.
	AnnounceRepair(ctx context.Context, do store.Sender, keys []string, onlyLoaded bool, ttl time.Duration)
}

// Heard records a write or invalidation of a key by another process. "" means everything, which is repaired with a
// new invalidation, so it must not be passed while MayHaveOnlyCopies is set.
func (q *Queue) Heard(key string) { q.recent.hear(key, q.rt.Clock.Now(), q.MaxRecent) }

// HeardAt is like Heard if the cutoff is known. The key is then replayed like a write of this process.
func (q *Queue) HeardAt(key string, cutoff int64) {
	q.recent.add(key, q.rt.Clock.Now(), cutoff, q.MaxRecent)
}

// Remembers reports whether a failover could cause a replay.
func (q *Queue) Remembers() bool {
	q.recent.mu.Lock()
	defer q.recent.mu.Unlock()
	return len(q.recent.keys) > 0
}

// ExpireRecent frees the memory of the writes that are too old to be replayed.
func (q *Queue) ExpireRecent() { q.recent.expire(q.rt.Clock.Now()) }

// ReplayOwn replays the writes of this process, because a server may have been replaced.
func (q *Queue) ReplayOwn() { q.replay(q.recent.takeOwn()) }

// Replay replays all recent writes, because a server was replaced. If there were too many to remember, it
// invalidates everything instead, unless that would remove values that cannot be reloaded.
func (q *Queue) Replay() {
	now := q.rt.Clock.Now()
	writes, forgot := q.recent.takeAll(now)
	if forgot.at != 0 {
		q.ReplayOverflows.Add(1)
		outcome := "everything is invalidated instead"
		switch {
		case q.MayHaveOnlyCopies.Load():
			outcome = "the oldest are not replayed, because the cache may hold values that cannot be reloaded"
		case q.Peers != nil:
			writes = map[string]recentWrite{everything: {heardAt: now}}
		default:
			writes[everything] = recentWrite{at: now, cutoff: max(forgot.cutoff, writes[everything].cutoff)}
		}
		q.rt.Log.Warn("nearside: too many keys were written in the minute before a failover; "+outcome, "cache", q.name, "remembered", q.MaxRecent)
	}
	q.replay(writes)
}

func (q *Queue) replay(writes map[string]recentWrite) {
	sequence := q.Next()
	now := q.rt.Clock.Now()
	reloadable := !q.MayHaveOnlyCopies.Load()
	records := make(map[string]record, len(writes))
	for key, w := range writes {
		r := record{sequence: sequence, until: now + int64(q.retention)}
		// A message has no time, so the delete that repairs it must be the same in every process.
		switch own, heard := isRecent(w.at, now), isRecent(w.heardAt, now); {
		case heard && reloadable:
			r.cutoff = store.Unlimited
			r.shared = true
		case own:
			r.cutoff.Server = w.cutoff
		case heard:
			r.cutoff = store.OnlyLoaded
			r.shared = true
		default:
			continue
		}
		records[key] = r
	}
	if len(records) == 0 {
		return
	}

	q.Replayed.Add(uint64(len(records)))
	startLoop := q.addReplayed(records)
	if startLoop {
		q.rt.Retries.Go(q.retryLoop)
	}
}

// addReplayed records replays, which do not count toward MaxKeys. It reports whether the caller must start the retry loop.
func (q *Queue) addReplayed(records map[string]record) (startLoop bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	now := q.rt.Clock.Now()
	if q.all.until > now { // it covers them if it is sent again
		return q.addAllLocked(q.Sequence(), now)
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
	return q.activateLocked()
}

// Repaired drops the shared replays of keys that another process has repaired.
func (q *Queue) Repaired(keys []string, onlyLoaded bool) {
	// The message of that repair must not cause a new invalidation of everything, and so on at every reconnection.
	// HeardAt still covers it.
	if slices.Contains(keys, everything) {
		q.recent.forgetHeard(everything)
	}
	if !q.nonEmpty.Load() {
		return
	}
	if !onlyLoaded || q.MayHaveOnlyCopies.Load() {
		q.lostClaims.Store(0)
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, key := range keys {
		r := q.keys[key]
		covered := !onlyLoaded || r.onlyLoaded()
		if r.shared && covered {
			delete(q.keys, key)
		}
	}
	q.updateLocked(q.rt.Clock.Now())
}

// claimTTL lets a claim expire before the next retry of another process.
func (q *Queue) claimTTL() time.Duration { return q.rt.RetryInterval * 4 / 5 }

func (r record) onlyLoaded() bool { return r.cutoff == store.OnlyLoaded }

// takeTurn reports whether this process should send its shared replays now.
func (q *Queue) takeTurn(ctx context.Context, do store.Sender, records []record) bool {
	onlyLoaded := slices.ContainsFunc(records, record.onlyLoaded)
	claimed := q.Peers.ClaimRepair(ctx, do, onlyLoaded, q.claimTTL())
	if claimed {
		return true
	}
	lost := q.lostClaims.Add(1)
	return lost > maxLostClaims
}
