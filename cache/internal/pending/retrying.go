package pending

import (
	"iter"
	"maps"
	"slices"
)

// Retrying returns the queues whose retries have not finished. They include those of closed caches, which the client no
// longer lists.
func (rt *Runtime) Retrying() []*Queue {
	rt.mu.RLock()
	defer rt.mu.RUnlock()
	return slices.Concat(slices.Collect(maps.Values(rt.retrying))...)
}

// namesakes yields the other retrying queues of a cache that was closed and opened again. They have the same entries in
// Redis. Each sends its own invalidations, but those apply to the reads of all, and a write of any can cancel them.
func (q *Queue) namesakes() iter.Seq[*Queue] {
	return func(yield func(*Queue) bool) {
		for _, other := range q.rt.retryingNamed(q.name) {
			isNamesake := other != q && other.OfCache && q.OfCache
			if isNamesake && !yield(other) {
				return
			}
		}
	}
}

func (rt *Runtime) retryingNamed(name string) []*Queue {
	if !rt.anyRetrying.Load() {
		return nil
	}
	rt.mu.RLock()
	defer rt.mu.RUnlock()
	return rt.retrying[name]
}

// addRetrying records that a queue has work for its retry loop, and reports whether it had none before. q.mu must be held.
func (rt *Runtime) addRetrying(q *Queue) (added bool) {
	rt.mu.Lock()
	defer rt.mu.Unlock()
	queues := rt.retrying[q.name]
	if slices.Contains(queues, q) {
		return false
	}
	if rt.retrying == nil {
		rt.retrying = map[string][]*Queue{}
	}
	rt.retrying[q.name] = append(slices.Clip(queues), q)
	rt.anyRetrying.Store(true)
	return true
}

// removeRetrying records that the retry loop of a queue has finished. q.mu must be held.
func (rt *Runtime) removeRetrying(q *Queue) {
	rt.mu.Lock()
	defer rt.mu.Unlock()
	rest := slices.DeleteFunc(slices.Clone(rt.retrying[q.name]), func(other *Queue) bool { return other == q })
	if len(rest) > 0 {
		rt.retrying[q.name] = rest
	} else {
		delete(rt.retrying, q.name)
	}
	rt.anyRetrying.Store(len(rt.retrying) > 0)
}
