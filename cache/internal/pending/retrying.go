package pending

import (
	"maps"
	"slices"
)

// Retrying returns the queues whose retries have not finished. They include those of closed caches, which the client no
// longer lists.
func (rt *Runtime) Retrying() []*Queue {
	rt.mu.Lock()
	defer rt.mu.Unlock()
	return slices.Collect(maps.Keys(rt.retrying))
}

// addRetrying records that a queue has work for its retry loop, and reports whether it had none before. q.mu must be held.
func (rt *Runtime) addRetrying(q *Queue) (added bool) {
	rt.mu.Lock()
	defer rt.mu.Unlock()
	if rt.retrying == nil {
		rt.retrying = map[*Queue]struct{}{}
	}
	_, known := rt.retrying[q]
	rt.retrying[q] = struct{}{}
	return !known
}

// removeRetrying records that the retry loop of a queue has finished. q.mu must be held.
func (rt *Runtime) removeRetrying(q *Queue) {
	rt.mu.Lock()
	defer rt.mu.Unlock()
	delete(rt.retrying, q)
}
