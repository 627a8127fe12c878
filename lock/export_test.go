package lock

import (
	"time"
	"unsafe"
)

// Keys returns the keys and the channel of a lock.
func (l *Locker) Keys(name string) (lock, fence, channel string) {
	p, err := l.spec("", name)
	if err != nil {
		panic(err)
	}
	return p.lock, p.fence, l.channel
}

// FloorKey returns the key of the fence floor outside a cluster.
func (l *Locker) FloorKey() string {
	p, _ := l.spec("", "any")
	return p.floor
}

// Suspend makes a lease behave as if the machine had been suspended for d since its last renewal: only the wall clock has advanced.
func (l *Lease) Suspend(d time.Duration) {
	type instant struct { // the start of a time.Time
		wall      uint64
		monotonic int64
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	earlier := l.renewed.Add(-d)
	(*instant)(unsafe.Pointer(&l.renewed)).wall = (*instant)(unsafe.Pointer(&earlier)).wall
}

// Releasing returns the number of pending background releases.
func (l *Locker) Releasing() int { return int(l.stats.releasing.Load()) }

// Waiting returns the number of local callers that wait for a flight.
func (f *Flight[T]) Waiting() (n int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, c := range f.calls {
		n += c.waiters
	}
	return n
}

// OnceKeys is like Keys for a job.
func (l *Locker) OnceKeys(name string) (lock, memory, result string) {
	p, err := l.spec("", name)
	if err != nil {
		panic(err)
	}
	return p.lock, p.fence, p.result
}

// ReleaseUnanswered makes the release that follows an acquire without a reply, and reports whether it was confirmed.
func (l *Locker) ReleaseUnanswered(name string) bool {
	p, err := l.spec("", name)
	return err == nil && l.releaseOne(l.nodes[0], &release{spec: p, owner: newOwner()})
}

// ListedFirstServers reports whether the locker has asked which servers are running.
func (l *Locker) ListedFirstServers() bool { return l.nodes[0].first.ids.Load() != nil }
