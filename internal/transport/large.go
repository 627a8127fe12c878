package transport

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	largeBytes    = 1 << 20          // a larger value is skipped after it was part of a timeout
	largeTTL      = 30 * time.Second // for this long
	maxLargeKeys  = 1000
	slowTripBytes = 256 << 10 // a transfer of this size can time out although the node is healthy
	// maxQueries limits concurrent length queries. One is not enough, because a large value also delays
	// other round trips, and any of them can time out first.
	maxQueries = 4
	// minQueryBudget allows for a server that is still sending the large value.
	minQueryBudget = time.Second
)

// largeKeys tracks the values of one queue that cannot be read within the budget. Such a read costs
// a connection, fails the other calls of its round trip and looks like a failing node. After a
// timeout, the queue therefore queries the lengths of the values, and skips the large ones for a while.
type largeKeys struct {
	active atomic.Bool // expiry or queries is not empty; written under mu

	mu      sync.Mutex
	expiry  map[string]time.Time
	queries []*lengthQuery
}

// lengthQuery is a running request for value lengths. Reads of its keys wait for it, because they
// might time out again.
type lengthQuery struct {
	keys map[string]bool
	done chan struct{}
}

func (p *lengthQuery) has(key string) bool { return p.keys[key] }

func (l *largeKeys) updateLocked() { l.active.Store(len(l.expiry) > 0 || len(l.queries) > 0) }

// startQuery registers a query. It returns nil if running ones cover all the keys, or too many are running.
func (l *largeKeys) startQuery(keys []string) *lengthQuery {
	l.mu.Lock()
	defer l.mu.Unlock()
	uncovered := func(key string) bool {
		return !slices.ContainsFunc(l.queries, func(p *lengthQuery) bool { return p.has(key) })
	}
	if len(l.queries) == maxQueries || !slices.ContainsFunc(keys, uncovered) {
		return nil
	}
	p := &lengthQuery{keys: make(map[string]bool, len(keys)), done: make(chan struct{})}
	for _, key := range keys {
		p.keys[key] = true
	}
	l.queries = append(l.queries, p)
	l.updateLocked()
	return p
}

func (l *largeKeys) endQuery(p *lengthQuery) {
	l.mu.Lock()
	defer l.mu.Unlock()
	close(p.done)
	l.queries = slices.DeleteFunc(l.queries, func(other *lengthQuery) bool { return other == p })
	l.updateLocked()
}

// queriesFor returns the running queries that contain any of the keys.
func (l *largeKeys) queriesFor(keys []string) []*lengthQuery {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(l.queries), func(p *lengthQuery) bool { return !slices.ContainsFunc(keys, p.has) })
}

func (l *largeKeys) has(key string) bool {
	if !l.active.Load() {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	expiry, ok := l.expiry[key]
	if ok && time.Now().After(expiry) {
		delete(l.expiry, key)
		l.updateLocked()
		return false
	}
	return ok
}

func (l *largeKeys) add(key string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.expiry == nil {
		l.expiry = make(map[string]time.Time)
	}
	if now := time.Now(); len(l.expiry) >= maxLargeKeys {
		maps.DeleteFunc(l.expiry, func(_ string, expiry time.Time) bool { return now.After(expiry) })
	}
	if len(l.expiry) < maxLargeKeys {
		l.expiry[key] = time.Now().Add(largeTTL)
	}
	l.updateLocked()
}

// queryLengths looks for large values among the keys of a round trip that timed out, in the background.
func (q *queue) queryLengths(keys []string) {
	query := q.large.startQuery(keys)
	if query != nil && !q.work.Go(func() { defer q.large.endQuery(query); q.findLarge(keys) }) {
		q.large.endQuery(query)
	}
}

func (q *queue) findLarge(keys []string) {
	ctx := context.Background()
	budget := max(q.budget, minQueryBudget)
	cmds := commandPerKey(ctx, "strlen", keys)
	err := q.breaker.runner.do(ctx, budget, cmds)
	if err == nil && Classify(cmds[0].Err()) == Denied { // STRLEN is an optional permission
		cmds = commandPerKey(ctx, "getrange", keys, largeBytes, largeBytes)
		err = q.breaker.runner.do(ctx, budget, cmds)
	}
	if err != nil {
		return
	}
	total := int64(0)
	for i, cmd := range cmds {
		length, _ := cmd.Val().(int64)
		if beyondLimit, _ := cmd.Val().(string); beyondLimit != "" {
			length = largeBytes + 1
		}
		total += length
		if length > largeBytes {
			q.large.add(keys[i])
		}
	}
	if total >= slowTripBytes {
		q.breaker.record(time.Now(), "", nil) // the size explains the timeout
	}
}

// awaitQueries waits for the length queries of a call's keys, for as long as the call could wait in the queue.
func (q *queue) awaitQueries(ctx context.Context, c *call) error {
	began := q.now()
	for queries := q.large.queriesFor(c.keys); len(queries) > 0; {
		left := q.timeLeft(c, began+q.budget)
		if left <= 0 {
			q.breaker.record(q.epoch.Add(began), c.keys[0], ErrBudget) // a healthy node reports lengths quickly
			return ErrBudget
		}
		select {
		case <-queries[0].done:
			queries = queries[1:]
		case <-time.After(left):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// readSmall makes a read call while some keys may be large. Those fail with ErrTooLarge.
func (q *queue) readSmall(ctx context.Context, c *call) error {
	if err := q.awaitQueries(ctx, c); err != nil {
		return err
	}
	if !slices.ContainsFunc(c.keys, q.large.has) {
		return q.run(ctx, c, repeatable)
	}
	var small []int
	for i, key := range c.keys {
		c.reads[i].Err = ErrTooLarge
		if !q.large.has(key) {
			small = append(small, i)
		}
	}
	if len(small) == 0 {
		return nil
	}
	reads := c.reads
	c.keys = pick(c.keys, small)
	c.reads = make([]Read, len(small))
	err := q.run(ctx, c, repeatable)
	for i := 0; err == nil && i < len(small); i++ {
		reads[small[i]] = c.reads[i]
	}
	return err
}
