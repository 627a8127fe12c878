// Package group starts goroutines and waits for them on behalf of their owner.
//
// It differs from sync.WaitGroup and errgroup in that Go may race with Close, and in that Close is
// bounded: it reports how many goroutines were still running at its timeout.
package group

import (
	"sync"
	"sync/atomic"
	"time"
)

// Group is a set of goroutines with one owner. The zero value is ready to use. Its methods are safe for
// concurrent use, also by its own goroutines. Enter and Leave take no lock until Wait has been called.
type Group struct {
	running atomic.Int64
	closed  atomic.Bool
	waited  atomic.Bool // Wait has been called, so the last goroutine to leave must check idle

	mu   sync.Mutex
	idle chan struct{} // guarded by mu; created by Wait, and closed when running reaches 0
}

// Go runs f in a new goroutine. If the group is closed, it reports false instead.
func (g *Group) Go(f func()) bool {
	if !g.Enter() {
		return false
	}
	go func() {
		defer g.Leave()
		f()
	}()
	return true
}

// Enter adds the calling goroutine to the group until it calls Leave. If the group is closed, it reports
// false instead.
func (g *Group) Enter() bool {
	g.running.Add(1)
	if g.closed.Load() {
		g.Leave()
		return false
	}
	return true
}

// Leave undoes a successful Enter.
func (g *Group) Leave() {
	if g.running.Add(-1) > 0 || !g.waited.Load() {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.idle != nil && g.running.Load() == 0 {
		close(g.idle)
		g.idle = nil
	}
}

// Wait waits for the group's goroutines, for at most d. It returns the number that are still running.
func (g *Group) Wait(d time.Duration) (left int) {
	g.waited.Store(true) // before reading running, so that any later Leave sees it
	g.mu.Lock()
	if g.running.Load() == 0 {
		g.mu.Unlock()
		return 0
	}
	if g.idle == nil {
		g.idle = make(chan struct{})
	}
	idle := g.idle
	g.mu.Unlock()

	if awaitClose(idle, d, time.After) {
		return 0
	}
	return int(g.running.Load())
}

// When a process resumes after a pause, all its overdue timers fire together. Goroutines that would have ended long
// before a timeout then need a moment to run.
const (
	pauseThreshold = 10 * time.Millisecond // a timer that is later than this reveals a pause
	afterPause     = 100 * time.Millisecond
	maxPauses      = 3
)

// awaitClose reports whether a channel is closed within d, or soon after a pause that lasted beyond d. after is
// time.After, except in tests.
func awaitClose(ch <-chan struct{}, d time.Duration, after func(time.Duration) <-chan time.Time) bool {
	for range 1 + maxPauses {
		due := time.Now().Add(max(0, d))
		select {
		case <-ch:
			return true
		case <-after(d):
		}
		if time.Since(due) < pauseThreshold {
			break
		}
		d = afterPause
	}
	return false
}

// Close rejects further goroutines and calls Wait. It may be called more than once.
func (g *Group) Close(d time.Duration) (left int) {
	g.closed.Store(true)
	return g.Wait(d)
}
