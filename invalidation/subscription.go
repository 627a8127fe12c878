package invalidation

import (
	"runtime/debug"
	"sync"

	"github.com/go-nearside/nearside/internal/bushook"
)

// maxQueued bounds a handler's queue. On overflow, the queue is replaced by a gap.
const maxQueued = 1024

// event is a pending call of a handler.
type event struct {
	kind   byte // keysMessage, allMessage, wakeMessage or gapEvent
	keys   []string
	cause  string
	detail uint64
}

const gapEvent byte = 'g'

// subscription is a handler and its undelivered events. Each has a separate queue, so that a slow handler
// cannot block the bus or other handlers.
type subscription struct {
	name    string
	serial  uint64 // orders the subscriptions of a bus
	handler bushook.Handler
	wake    chan struct{} // capacity 1
	ended   chan struct{} // closed by end

	mu      sync.Mutex
	queue   []event // guarded by mu
	last    bool    // guarded by mu; no more events are accepted
	stopped bool    // guarded by mu; no more calls are started
}

// deliver passes an event to the handler. It reports false if the queue overflowed and was replaced by a gap.
func (s *subscription) deliver(e event) (kept bool) {
	if s.handler.Inline {
		s.call(e)
		return true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.last || s.stopped {
		return true
	}
	kept = len(s.queue) < maxQueued
	if !kept {
		clear(s.queue)
		s.queue = s.queue[:0]
		e = event{kind: gapEvent, cause: CauseSlow}
	}
	s.queue = append(s.queue, e)
	select {
	case s.wake <- struct{}{}:
	default:
	}
	return kept
}

// run calls the handler until the subscription ends.
func (s *subscription) run(panicked func(value any, stack []byte)) {
	for {
		e, state := s.next()
		switch state {
		case over:
			return
		case idle:
			select {
			case <-s.wake:
			case <-s.ended:
			}
		case busy:
			s.safeCall(e, panicked)
		}
	}
}

// States returned by next.
const (
	busy = iota
	idle
	over
)

func (s *subscription) next() (e event, state int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.stopped, len(s.queue) == 0 && s.last:
		return e, over
	case len(s.queue) == 0:
		return e, idle
	}
	e = s.queue[0]
	s.queue = s.queue[1:]
	return e, busy
}

// safeCall calls the handler. After a panic it queues a gap, because the event may not have been applied.
func (s *subscription) safeCall(e event, panicked func(value any, stack []byte)) {
	defer func() {
		if value := recover(); value != nil {
			panicked(value, debug.Stack())
			if e.kind != gapEvent {
				s.deliver(event{kind: gapEvent, cause: CausePanic})
			}
		}
	}()
	s.call(e)
}

func (s *subscription) call(e event) {
	h := &s.handler
	switch {
	case e.kind == keysMessage && h.Keys != nil:
		h.Keys(e.keys, e.detail)
	case e.kind == allMessage && h.All != nil:
		h.All(e.detail)
	case e.kind == wakeMessage && h.Wake != nil:
		h.Wake(e.keys)
	case e.kind == gapEvent && h.Gap != nil:
		h.Gap(e.cause)
	}
}

// finish stops accepting events, and lets the queue drain.
func (s *subscription) finish() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.last = true
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// end discards the queue. A running call is not interrupted.
func (s *subscription) end() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.stopped {
		s.stopped = true
		close(s.ended)
	}
}
