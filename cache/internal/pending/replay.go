package pending

import (
	"slices"
	"sync"
	"time"

	"github.com/go-nearside/nearside/cache/internal/store"
)

const (
	maxRecent = 10_000      // the newest keys are retained
	recentFor = time.Minute // longer than a failover plus replication lag
)

// everything is the key under which an invalidation of everything is replayed. Unlike an unconfirmed one, it
// does not stop reads from Redis or cover later writes, because this process already knows its effect.
const everything = ""

// recentWrites holds the keys of recently confirmed writes, which a failover can undo because
// replication is asynchronous. The zero value is ready to use.
type recentWrites struct {
	mu   sync.Mutex
	ring []recentWrite // guarded by mu
	next int           // guarded by mu; the oldest, once the ring is full
	all  recentWrite   // guarded by mu; the last invalidation of everything, if any
}

type recentWrite struct {
	physical string
	at       int64 // on the client's clock
	cutoff   int64 // see store.Outcome.At
}

func (r *recentWrites) add(w recentWrite) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case w.physical == everything:
		if w.cutoff != 0 { // otherwise Redis was too full to record it, and the replay is unconditional
			w.cutoff = max(w.cutoff, r.all.cutoff)
		}
		r.all = w
	case len(r.ring) < maxRecent:
		r.ring = append(r.ring, w)
	default:
		r.ring[r.next] = w
		r.next = (r.next + 1) % maxRecent
	}
}

// take empties the list and returns the latest cutoff of each recent key.
func (r *recentWrites) take(now int64) map[string]int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	cutoffs := map[string]int64{}
	for _, w := range slices.Concat(r.ring[r.next:], r.ring[:r.next], []recentWrite{r.all}) {
		// The cutoff of a Set precedes its value by a microsecond, so it can tie with an earlier delete.
		if w.at != 0 && now-w.at < int64(recentFor) && w.cutoff >= cutoffs[w.physical]-1 {
			cutoffs[w.physical] = w.cutoff
		}
	}
	r.ring, r.next, r.all = nil, 0, recentWrite{}
	return cutoffs
}

// Replay sends the recently confirmed writes to a new server, as deletes of any older values.
func (q *Queue) Replay() {
	sequence := q.Next()
	for key, cutoff := range q.recent.take(q.rt.Clock.Now()) {
		q.remember(sequence, store.Cutoff{Server: cutoff}, key)
	}
}
