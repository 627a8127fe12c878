package lock

import (
	"context"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/go-nearside/nearside/internal/retry"
)

// Locks are released in the background if Redis did not confirm their release, or if an unanswered acquire
// may have taken them. Each node has a queue. One release tests the node; if it is confirmed, the rest
// follow concurrently, and otherwise the worker backs off and tries the next.

const (
	// releaseEvery is the initial backoff, which doubles up to maxPause.
	releaseEvery = 50 * time.Millisecond
	maxPause     = time.Second
	// maxReleases bounds the queue. Locks that do not fit expire with their TTL.
	maxReleases = 100_000
	// maxConcurrentReleases bounds the releases in flight per node.
	maxConcurrentReleases = 64
)

// release holds the arguments of the release script.
type release struct {
	spec     lockSpec
	owner    string
	result   string        // for the waiters; "" if there is none
	keep     time.Duration // the TTL of result
	replaces string        // a job's record that result replaces, even if the lock was lost
	end      time.Time     // when retrying becomes pointless
}

type releases struct {
	more chan struct{} // capacity 1; signals a new entry

	mu      sync.Mutex
	waiting []*release // guarded by mu
	running bool       // guarded by mu
}

// take empties the queue and drops expired entries. If none remain, it marks the worker as stopped.
func (q *releases) take() (batch []*release, ended int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	now := time.Now()
	all := len(q.waiting)
	batch = slices.DeleteFunc(q.waiting, func(r *release) bool { return now.After(r.end) })
	q.waiting = nil
	q.running = len(batch) > 0
	return batch, all - len(batch)
}

func (q *releases) putBack(left []*release) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.waiting = append(left, q.waiting...)
}

// releaseInBackground queues the release of a lock that owner holds, or may yet acquire, on some nodes.
func (l *Locker) releaseInBackground(p lockSpec, owner string, nodes []*node) {
	l.retryRelease(&release{spec: p, owner: owner, end: time.Now().Add(p.ttl + l.options.Budget)}, nodes)
}

func (l *Locker) retryRelease(r *release, nodes []*node) {
	for _, n := range nodes {
		if !l.queueRelease(n, r) {
			l.stats.leftBehind.Add(1)
		}
	}
}

func (l *Locker) queueRelease(n *node, r *release) bool {
	q := &n.releases
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.waiting) >= maxReleases {
		return false
	}
	if !q.running {
		q.running = l.work.Go(func() { l.releaseAll(n) })
		if !q.running {
			return false
		}
	}
	q.waiting = append(q.waiting, r)
	l.stats.releasing.Add(1)
	select {
	case q.more <- struct{}{}:
	default:
	}
	return true
}

// releaseAll runs until the queue of a node is empty.
func (l *Locker) releaseAll(n *node) {
	q := &n.releases
	backoff := retry.Backoff{Min: releaseEvery, Max: maxPause}
	for {
		last := l.open.Err() != nil // Close allows one more attempt
		batch, ended := q.take()
		l.stats.releasing.Add(int64(-ended))
		if len(batch) == 0 {
			return
		}
		left := l.releaseOn(n, batch)
		l.stats.releasing.Add(int64(len(left) - len(batch)))
		switch {
		case len(left) == 0:
			backoff.Reset()
			continue
		case last:
			l.stats.leftBehind.Add(uint64(len(left)))
			l.stats.releasing.Add(int64(-len(left)))
			continue // drain entries added in the meantime
		}
		q.putBack(left)
		select {
		case <-time.After(backoff.Next()):
		case <-q.more: // the new entry may belong to a healthy cluster node
		case <-l.open.Done():
		}
	}
}

// releaseOn releases a batch on a node and returns the unconfirmed entries. If the first one fails, it moves
// to the end, so that it cannot block the others.
func (l *Locker) releaseOn(n *node, batch []*release) (left []*release) {
	if !l.releaseOne(n, batch[0]) {
		return append(slices.Clone(batch[1:]), batch[0])
	}
	var mu sync.Mutex
	var all errgroup.Group
	all.SetLimit(maxConcurrentReleases)
	for _, r := range batch[1:] {
		all.Go(func() error {
			if !l.releaseOne(n, r) {
				mu.Lock()
				defer mu.Unlock()
				left = append(left, r)
			}
			return nil
		})
	}
	_ = all.Wait()
	return left
}

// releaseOne reports whether the release was confirmed. Redis then also rejects any delayed acquire by the
// same owner.
func (l *Locker) releaseOne(n *node, r *release) bool {
	switch n.release(context.Background(), r, l.channel).outcome {
	case outcomeHeld, outcomeMissing, outcomeTaken:
		return true
	}
	return false
}
