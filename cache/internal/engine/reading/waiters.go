package reading

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearside/nearside/cache/internal/frame"
)

// waiter is the wait of one flight for the load of another process.
type waiter struct {
	woken  atomic.Bool
	notify chan<- struct{} // shared by the waiters of one goroutine; has a buffer of one
	holder frame.Token     // the lease that was seen last, or zero
	since  time.Duration   // how far into the wait the hedge delay began
}

// hedgeDue reports whether a lease has been awaited for the hedge delay, which then starts again. It also starts again
// with a new lease, whose load has only just begun.
func (w *waiter) hedgeDue(holder frame.Token, waited, delay time.Duration) bool {
	var unknown frame.Token
	if holder == unknown {
		return false
	}
	replaced := w.holder != unknown && w.holder != holder
	due := !replaced && waited-w.since > delay

	w.holder = holder
	if replaced || due {
		w.since = waited
	}
	return due
}

// waiters holds the waiters of a cache by encoded key. The zero value is ready to use.
type waiters struct {
	mu    sync.Mutex
	byKey map[string][]*waiter // guarded by mu
}

// add registers a waiter until remove is called.
func (s *waiters) add(encoded string, w *waiter) (remove func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byKey == nil {
		s.byKey = make(map[string][]*waiter)
	}
	s.byKey[encoded] = append(s.byKey[encoded], w)
	return func() { s.remove(encoded, w) }
}

func (s *waiters) remove(encoded string, w *waiter) {
	s.mu.Lock()
	defer s.mu.Unlock()
	left := slices.DeleteFunc(s.byKey[encoded], func(other *waiter) bool { return other == w })
	if len(left) == 0 {
		delete(s.byKey, encoded)
	} else {
		s.byKey[encoded] = left
	}
}

// wake notifies the waiters for some keys.
func (s *waiters) wake(encoded []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, key := range encoded {
		for _, w := range s.byKey[key] {
			w.woken.Store(true)
			select {
			case w.notify <- struct{}{}:
			default:
			}
		}
	}
}
