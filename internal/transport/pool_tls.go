package transport

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Under TLS, go-redis detects that an idle connection was closed only after it has written a command to it, whose
// outcome is then unknown. A command that must not run twice therefore needs a connection that has recently replied.
// A few of those are held outside the go-redis pool, so that most commands need no extra round trip.
//
// go-redis applies new credentials, lifetimes and maintenance notifications only to connections that pass through
// its pool, so none is held for long.

const (
	// idleCheckAfter is how long a connection is trusted after a reply. No server closes one sooner.
	idleCheckAfter = 500 * time.Millisecond
	// distantIdleCheckAfter replaces it for a distant server, and exceeds the time in which maintain replaces all connections.
	distantIdleCheckAfter = 2 * time.Second
	// maxHold is how long a connection may stay out of the go-redis pool.
	maxHold = 5 * time.Second
	// maintainEvery is the interval of maintain.
	maintainEvery = 250 * time.Millisecond

	maxHeld     = 4
	minPoolSize = 8 // a smaller go-redis pool cannot spare any connection
)

// heldConns are the idle connections that a connPool holds.
type heldConns struct {
	mu      sync.Mutex
	conns   []*conn     // the most recently used is last
	timer   *time.Timer // runs maintain; nil unless that is scheduled
	stopped bool

	inFlight  atomic.Int64 // the connections that calls have taken, and will release
	handover  chan *conn   // unbuffered; from release to awaitHeld
	replacing atomic.Bool  // replaceOldest is running
}

func (p *connPool) usesTLS() bool { return p.options().TLSConfig != nil }

// connForTLS is connFor for a client with TLS.
func (p *connPool) connForTLS(ctx context.Context, verified bool) (*conn, error) {
	var c *conn
	switch {
	case p.distant(): // even a repeatable command may have no time to find a closed connection and replace it
		c = p.awaitHeld(ctx)
	case verified:
		c = p.takeHeld()
	}
	if c != nil || !verified {
		return c, nil
	}
	return p.borrowForCall(ctx)
}

// borrowForCall returns a connection of the go-redis pool that is known to be open.
func (p *connPool) borrowForCall(ctx context.Context) (*conn, error) {
	c, err := p.borrowIdle(ctx, noTimeout)
	switch {
	case err != nil:
		return nil, err
	case c == nil && p.stats().IdleConns == 0:
		return p.newConn(), nil // it will be new, or was just in use
	case c == nil:
		return p.borrow(ctx, noTimeout)
	}

	deadline, _ := ctx.Deadline()
	if time.Until(deadline) < p.roundTripTime() { // a timeout would only cost the connection
		p.release(c)
		return nil, ErrConnecting
	}
	return c, nil
}

// awaitHeld is takeHeld, but waits for a connection that another call is using, which takes less time than a handshake.
// That call may hang or lose its connection, so the wait leaves half of the remaining time, and of the shortest budget.
func (p *connPool) awaitHeld(ctx context.Context) *conn {
	if c := p.takeHeld(); c != nil || p.held.inFlight.Load() == 0 {
		return c
	}

	deadline, _ := ctx.Deadline()
	timer := time.NewTimer(min(time.Until(deadline), p.shortestBudget()) / 2)
	defer timer.Stop()
	select {
	case c := <-p.held.handover:
		return c
	case <-timer.C:
	case <-ctx.Done():
	}
	return p.takeHeld()
}

// takeHeld returns the most recently used connection, or nil if none can be trusted.
func (p *connPool) takeHeld() *conn {
	h := &p.held
	h.mu.Lock()
	defer h.mu.Unlock()

	last := len(h.conns) - 1
	if last < 0 || p.expired(h.conns[last]) {
		return nil
	}
	c := h.conns[last]
	h.conns = slices.Delete(h.conns, last, last+1)
	return c
}

// expired reports whether a held connection must be returned to go-redis.
func (p *connPool) expired(c *conn) bool {
	trustedFor := idleCheckAfter
	if p.distant() {
		trustedFor = distantIdleCheckAfter
	}
	return time.Since(c.lastReply) >= trustedFor || time.Since(c.borrowed) >= maxHold
}

// releaseAfter releases a connection after a round trip.
func (p *connPool) releaseAfter(c *conn, cmds []*Command) {
	if slices.ContainsFunc(cmds, (*Command).brokeConn) {
		_ = c.Close() // go-redis discards it
		return
	}
	c.lastReply = time.Now()
	p.release(c)
}

// release passes on a connection that has just replied: to a waiting call, to the held ones or to go-redis.
func (p *connPool) release(c *conn) {
	if !p.usesTLS() || p.expired(c) {
		_ = c.Close()
		return
	}
	select {
	case p.held.handover <- c:
		return
	default:
	}

	p.held.mu.Lock()
	p.held.conns = append(p.held.conns, c)
	surplus := p.trimLocked()
	p.held.mu.Unlock()
	closeAll(surplus)
}

// trimLocked removes and returns the connections that may no longer be held, and schedules maintain for the others.
func (p *connPool) trimLocked() (surplus []*conn) {
	h := &p.held
	limit := p.holdLimitLocked()
	kept := h.conns[:0]
	for i, c := range h.conns {
		displaced := len(h.conns)-i > limit
		if displaced || p.expired(c) {
			surplus = append(surplus, c)
		} else {
			kept = append(kept, c)
		}
	}
	clear(h.conns[len(kept):])
	h.conns = kept

	if len(kept) > 0 && h.timer == nil {
		h.timer = time.AfterFunc(maintainEvery, func() { p.work.Go(p.maintain) })
	}
	return surplus
}

// holdLimitLocked returns how many connections may be held: at most a third of the go-redis pool, and none of its last
// quarter.
func (p *connPool) holdLimitLocked() int {
	capacity := p.options().PoolSize
	if maxActive := p.options().MaxActiveConns; maxActive > 0 {
		capacity = min(capacity, maxActive)
	}
	if p.held.stopped || capacity < minPoolSize {
		return 0
	}
	usedByOthers := inUse(p.stats()) - len(p.held.conns)
	return min(maxHeld, capacity/3, capacity*3/4-usedByOthers)
}

// maintain runs periodically while connections are held. It trims them first, which schedules the next run, because
// a replacement can hang.
func (p *connPool) maintain() {
	p.held.mu.Lock()
	p.held.timer = nil
	surplus := p.trimLocked()
	p.held.mu.Unlock()
	closeAll(surplus)

	if p.distant() && p.spareConns() > 0 {
		p.replaceOldest()
	}
}

// replaceOldest borrows a connection, which displaces the least recently used one. Calls therefore find a verified
// connection even after a pause.
func (p *connPool) replaceOldest() {
	if !p.held.replacing.CompareAndSwap(false, true) {
		return
	}
	defer p.held.replacing.Store(false)

	ctx, cancel := context.WithTimeout(p.ctx, maxHold)
	defer cancel()
	p.establish(ctx)
}

// returnHeld returns all held connections to go-redis.
func (p *connPool) returnHeld() {
	p.held.mu.Lock()
	conns := p.held.conns
	p.held.conns = nil
	p.held.mu.Unlock()
	closeAll(conns)
}

// stopHolding returns all held connections, and any that are released later.
func (p *connPool) stopHolding() {
	p.held.mu.Lock()
	p.held.stopped = true
	if p.held.timer != nil {
		p.held.timer.Stop()
	}
	p.held.mu.Unlock()
	p.returnHeld()
}

func closeAll(conns []*conn) {
	for _, c := range conns {
		_ = c.Close()
	}
}
