package pending

import "github.com/go-nearside/nearside/cache/internal/store"

// HandOver moves the unconfirmed invalidations of closed caches to the caches that have replaced them. It must be called
// after a cache becomes a Queue.Successor. Invalidations that fail later are moved when they fail.
func (rt *Runtime) HandOver() {
	for _, q := range rt.Retrying() {
		q.handOver()
	}
}

// handOver moves the unconfirmed invalidations to the successor, if there is one. The new cache then bypasses Redis for
// those keys, and its own writes cancel their retries. Replays stay, because the repair waits for this queue.
//
// A record is dropped here last, so that a concurrent call that no longer finds it can rely on the successor.
func (q *Queue) handOver() {
	if q.Successor == nil {
		return
	}
	next := q.Successor()
	if next == nil {
		return
	}

	keys, records, all := q.list(false)
	if all.sequence != 0 {
		next.inherit(all)
		q.dropThrough(all.sequence)
	}
	for i, r := range records {
		if isReplay := r.cutoff.Replayed != 0; isReplay {
			continue
		}
		next.inherit(r, keys[i])
		q.confirmDelete(keys[i], r.sequence, r.cutoff, store.Removal{})
	}
	next.handOver() // it may have been replaced meanwhile
}

// inherit takes over an unconfirmed invalidation from another queue.
func (q *Queue) inherit(r record, keys ...string) {
	r.sequence = q.Next()
	q.remember(r, keys...)
	q.target.Evict(keys)
}
