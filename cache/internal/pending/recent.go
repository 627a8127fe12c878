package pending

import (
	"math"
	"sync"

	"github.com/go-nearside/nearside/cache/internal/store"
)

// maxRecent is the default of Queue.MaxRecent.
const maxRecent = 100_000

// removalLog holds the latest removals of a target, which Redis undoes if it goes back in time. Each is kept until what
// it removed has expired, or until the log is full. Its times are on the client's clock. The zero value is ready to use.
type removalLog struct {
	mu       sync.Mutex
	removals []removal // guarded by mu; oldest first
	dropped  int64     // guarded by mu; Redis had applied the removals for which there was no room by this time
}

// removal is a write or invalidation of one key.
type removal struct {
	store.Removal
	key     string
	own     bool  // this process has made it
	known   int64 // when its reply or message arrived
	applied int64 // by when Redis last applied it, or replaying
}

// keeps reports whether a removal only records a call of Queue.Keep.
func (r *removal) keeps() bool { return r.Removal == store.Removal{} && r.key != everything }

// replaying is the time at which a removal is applied while its replay is pending.
const replaying = math.MaxInt64

func (l *removalLog) add(r removal, limit int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.removals) >= limit {
		l.dropped = max(l.dropped, min(l.removals[0].applied, r.known))
		l.dropLocked(1)
	}
	l.removals = append(l.removals, r)
}

func (l *removalLog) dropLocked(n int) {
	clear(l.removals[:n]) // frees the keys
	l.removals = l.removals[n:]
	if len(l.removals) == 0 {
		l.removals = nil
	}
}

// expire drops the removals that were known before a time.
func (l *removalLog) expire(before int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	n := 0
	for n < len(l.removals) && l.removals[n].known < before {
		n++
	}
	l.dropLocked(n)
}

// beginReplay returns the removals that the data from a time may lack, and reports whether more were dropped.
func (l *removalLog) beginReplay(from int64) (lost []removal, overflowed bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := range l.removals {
		if r := &l.removals[i]; r.applied >= from {
			r.applied = replaying
			lost = append(lost, *r)
		}
	}
	return lost, l.dropped != 0 && l.dropped >= from
}

// endReplay records that the pending replays have been applied, so that only data from before now lacks them.
func (l *removalLog) endReplay(now int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := range l.removals {
		l.removals[i].applied = min(l.removals[i].applied, now)
	}
}

func (l *removalLog) len() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.removals)
}
