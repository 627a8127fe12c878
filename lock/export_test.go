package lock

import "time"

// Keys returns where a lock is stored.
func (l *Locker) Keys(name string) (lock, fence, channel string) {
	p, err := l.spec("", name)
	if err != nil {
		panic(err)
	}
	return p.lock, p.fence, l.channel
}

// Suspend lets the machine have been suspended for d, as far as leases can tell.
func (l *Locker) Suspend(d time.Duration) { l.suspended.Add(int64(d)) }

// Releasing returns how many releases go on in the background.
func (l *Locker) Releasing() int { return int(l.stats.releasing.Load()) }

// Waiting returns how many callers of this process wait for a function.
func (f *Flight[T]) Waiting() (n int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, c := range f.calls {
		n += c.waiters
	}
	return n
}

// OnceKeys is Keys for the work of Once.
func (l *Locker) OnceKeys(name string) (lock, memory, result string) {
	p, err := l.spec("", name)
	if err != nil {
		panic(err)
	}
	return p.lock, p.fence, p.result
}
