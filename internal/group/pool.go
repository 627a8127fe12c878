package group

import (
	"context"
	"runtime/pprof"
	"sync"
	"time"
)

// Pool is a Group that reuses goroutines. This avoids growing a new stack, which is a large part of the
// cost of a short function with deep calls.
type Pool struct {
	Group
	next      chan func()   // from Go to an idle goroutine
	idleSlots chan struct{} // a semaphore with one element per idle goroutine
	closed    chan struct{}
	close     sync.Once
}

// NewPool returns a Pool that retains up to keep idle goroutines until it is closed.
func NewPool(keep int) *Pool {
	return &Pool{next: make(chan func()), idleSlots: make(chan struct{}, keep), closed: make(chan struct{})}
}

// Go runs f in an idle or new goroutine. If the pool is closed, it reports false instead.
func (p *Pool) Go(f func()) bool {
	if !p.Enter() {
		return false
	}
	select {
	case p.next <- f:
	default:
		go p.run(f)
	}
	return true
}

func (p *Pool) run(f func()) {
	for f != nil {
		p.call(f)
		f = p.wait()
	}
}

func (p *Pool) call(f func()) {
	defer p.Leave() // also if f calls runtime.Goexit
	f()
}

// wait returns the next function, or nil if the goroutine should exit.
func (p *Pool) wait() (f func()) {
	select {
	case p.idleSlots <- struct{}{}:
	default:
		return nil
	}
	defer func() { <-p.idleSlots }()
	pprof.SetGoroutineLabels(context.Background()) // the next function must not inherit labels
	select {
	case f = <-p.next:
	case <-p.closed:
	}
	return f
}

// Close is like Group.Close, and also stops the idle goroutines.
func (p *Pool) Close(d time.Duration) (left int) {
	left = p.Group.Close(d)
	p.close.Do(func() {
		close(p.closed)
		for range cap(p.idleSlots) { // waits for the idle goroutines and prevents new ones
			p.idleSlots <- struct{}{}
		}
	})
	return left
}
