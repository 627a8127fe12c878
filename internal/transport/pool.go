package transport

import (
	"context"
	"errors"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/group"
)

const (
	distantTrips = 10 // a server is distant if fewer round trips fit into the budget
	maxIdle      = 2  // connections held while unused
	// idleCheckAfter is how long a connection is trusted after a reply. No server closes one sooner.
	idleCheckAfter = 500 * time.Millisecond
	// maxHold is how long a connection may stay out of the go-redis pool.
	maxHold = 5 * time.Second
)

// connPool chooses the connection for each round trip to a *redis.Client. Usually it leaves that to
// go-redis. It borrows connections from the go-redis pool and holds them in two cases:
//
//   - The server is distant. go-redis performs a handshake within the deadline of the command that
//     needs it, so a budget of a few round trips would never yield a connection. Here the budget
//     bounds only the wait, and connections are opened in the background.
//   - A command must not run twice, and the connection uses TLS. go-redis then detects a closed idle
//     connection only after writing to it, so the command needs one that has recently replied.
//
// go-redis applies new credentials, lifetimes and maintenance notifications only to connections that
// pass through its pool. Held connections are therefore replaced regularly; see maintain.
// They are also returned when the go-redis pool runs low; see pool_crowded.go.
type connPool struct {
	topology *Topology
	rdb      *redis.Client // a clone whose commands end with their contexts
	usesTLS  bool
	capacity int // of the go-redis pool
	budget   time.Duration
	distant  atomic.Bool // also set while the latency is unknown; written under mu
	warming  atomic.Bool // see warmPipelines
	warmOnce sync.Once
	renewal  atomic.Pointer[renewal] // nil unless one is in progress
	ctx      context.Context
	cancel   context.CancelFunc
	work     group.Group

	mu           sync.Mutex
	idle         []*conn  // the most recently used is last
	waiters      []waiter // the oldest is first
	opening      int
	openingSince time.Time // the first attempt since the last successful one
	lastOpen     time.Time // the latest attempt
	lastUse      time.Time
	crowded      bool          // the go-redis pool could not spare the connection that was last released
	lastLow      time.Time     // when there last was no room for a connection and its replacement
	rtt          time.Duration // close to the minimum; 0 if unknown
	rttCurrent   bool
	timer        *time.Timer // runs maintain
	armed        bool
	closed       bool
}

// conn is a connection borrowed from the go-redis pool. Close returns it.
type conn struct {
	*redis.Conn
	borrowed, lastReply time.Time
	connected           atomic.Pointer[time.Time] // when its handshake ended; go-redis may repeat one in the background
}

func newConnPool(t *Topology, budget time.Duration) *connPool {
	o := t.single.Options()
	p := &connPool{topology: t, usesTLS: o.TLSConfig != nil, capacity: o.PoolSize, budget: budget, lastUse: time.Now()}
	if o.MaxActiveConns > 0 {
		p.capacity = min(p.capacity, o.MaxActiveConns)
	}
	p.rdb = p.clone(t.single, noTimeout)
	p.ctx, p.cancel = context.WithCancel(context.Background())
	p.distant.Store(true)
	return p
}

// exchange makes one round trip. verified requests a connection that has recently replied.
func (p *connPool) exchange(ctx context.Context, timeout time.Duration, cmds []*Command, verified bool) error {
	p.awaitRenewal(ctx)
	if !verified || !p.usesTLS {
		if !p.distant.Load() {
			return p.exchangePooled(ctx, timeout, cmds)
		}
		if p.exhausted() && p.canDelegate(len(cmds) > 1) {
			return p.exchangeCrowded(ctx, timeout, cmds)
		}
	}
	return p.exchangeHeld(ctx, cmds, verified)
}

// exchangePooled makes a round trip on a connection that go-redis chooses.
func (p *connPool) exchangePooled(ctx context.Context, timeout time.Duration, cmds []*Command) error {
	err := exchange(ctx, p.rdb, cmds)
	if timeout >= p.budget && (errors.Is(err, context.DeadlineExceeded) || errors.Is(err, os.ErrDeadlineExceeded)) {
		p.forgetLatency()
		if len(cmds) > 1 {
			p.warmPipelines()
		}
	} else if isConnClosed(err) {
		p.returnIdle()
	}
	return err
}

// exchangeHeld makes a round trip on a connection that is known to be established.
func (p *connPool) exchangeHeld(ctx context.Context, cmds []*Command, verified bool) error {
	c, err := p.acquire(ctx, verified)
	if err != nil {
		return &unsentError{err}
	}
	began := time.Now()
	err = exchange(ctx, c, cmds)
	if i := slices.IndexFunc(cmds, (*Command).brokeConn); i >= 0 {
		_ = c.Close() // go-redis discards it
		if isConnClosed(cmds[i].Err()) {
			p.returnIdle() // the others may have been closed too
		}
		p.warm()
		return err
	}
	c.lastReply = time.Now()
	p.mu.Lock()
	p.lastUse = c.lastReply
	p.observeLatencyLocked(c.lastReply.Sub(began))
	p.mu.Unlock()
	p.release(c)
	return err
}

func (p *connPool) observeLatencyLocked(took time.Duration) {
	if p.rttCurrent && took > p.rtt {
		took = p.rtt + (took-p.rtt)/64 // rises slowly, because large or slow commands say little about the link
	}
	p.rtt, p.rttCurrent = max(1, took), true
	p.distant.Store(distantTrips*p.rtt >= p.budget)
}

// measuredDistant reports whether the server is distant by its measured latency, rather than for lack of one.
func (p *connPool) measuredDistant() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.rttCurrent && p.distant.Load()
}

// forgetLatency handles a timeout, after which the address may lead to a more distant server.
func (p *connPool) forgetLatency() {
	p.mu.Lock()
	p.rttCurrent = false
	p.distant.Store(true)
	p.mu.Unlock()
	p.warm()
}

func (p *connPool) acquire(ctx context.Context, verified bool) (*conn, error) {
	p.mu.Lock()
	distant, last := p.distant.Load(), len(p.idle)-1
	switch {
	case p.closed:
		p.mu.Unlock()
		return nil, redis.ErrClosed
	case last >= 0 && (!verified || distant || time.Since(p.idle[last].lastReply) < idleCheckAfter): // see maintain for distant
		c := p.idle[last]
		p.idle = slices.Delete(p.idle, last, last+1)
		p.mu.Unlock()
		return c, nil
	case !distant:
		p.mu.Unlock()
		c, _, err := p.open(ctx, noTimeout, 1)
		return c, err
	}
	w := waiter{result: make(chan openResult, 1), since: time.Now()}
	p.waiters = append(p.waiters, w)
	if overdue := p.lastOpen.Add(p.expectedOpenTimeLocked()); p.opening < len(p.waiters) || p.opening < maxOpening && w.since.After(overdue) {
		p.startOpenLocked()
	} else { // the attempt that it relies on may have begun during an outage, and then hangs beyond its end
		defer time.AfterFunc(time.Until(overdue), func() { p.openFor(w) }).Stop()
	}
	p.mu.Unlock()
	return p.await(ctx, w)
}

// release hands a used connection to a waiter, holds it, or returns it to go-redis. Without room, handovers
// end sooner, so that the application takes its turn.
func (p *connPool) release(c *conn) {
	p.mu.Lock()
	if held := time.Since(c.borrowed); len(p.waiters) > 0 && held < maxHold && (held < crowdedHold || p.room() >= 0) {
		p.wakeLocked(openResult{conn: c})
	} else {
		p.idle = append(p.idle, c)
	}
	p.trimAndUnlock(0)
}

// trimAndUnlock returns the idle connections that need not or must not be held, and schedules maintain
// for the rest. reserve is the number of connections that are about to be borrowed.
func (p *connPool) trimAndUnlock(reserve int) {
	var surplus []*conn
	distant, keep := p.distant.Load(), 0
	if len(p.idle) > 0 && !p.closed && (distant || p.usesTLS) {
		keep = min(max(0, len(p.idle)+p.room()-reserve), maxIdle)
		if p.crowded = keep == 0; p.crowded {
			p.lastLow = time.Now()
		}
	}
	p.idle = slices.DeleteFunc(p.idle, func(c *conn) bool {
		if time.Since(c.borrowed) < maxHold && (distant || time.Since(c.lastReply) < idleCheckAfter) {
			return false
		}
		surplus = append(surplus, c)
		return true
	})
	for len(p.idle) > keep {
		oldest := slices.Index(p.idle, slices.MinFunc(p.idle, func(a, b *conn) int { return a.borrowed.Compare(b.borrowed) }))
		surplus = append(surplus, p.idle[oldest])
		p.idle = slices.Delete(p.idle, oldest, oldest+1)
	}
	if len(p.idle) > 0 && !p.armed {
		// Each connection lasts maxIdle intervals. An unused pool checks less often.
		interval := min(max(idleCheckAfter, time.Since(p.lastUse)/16), maxHold*4/5) / maxIdle
		if p.armed = true; p.timer == nil {
			p.timer = time.AfterFunc(interval, p.maintain)
		} else {
			p.timer.Reset(interval)
		}
	}
	pooled := !distant || p.crowded // go-redis chooses the connections
	p.mu.Unlock()
	for _, c := range surplus {
		_ = c.Close()
	}
	if pooled {
		p.warmOnce.Do(p.warmPipelines)
	}
}

// maintain runs periodically while connections are idle. For a distant server it borrows another
// connection, which then displaces the oldest. This verifies idle connections, for which a call has no
// time, and passes each through the go-redis pool. Calls are left with fewer only if that pool runs low.
func (p *connPool) maintain() {
	p.mu.Lock()
	p.armed = false
	if !p.distant.Load() || p.opening > 0 {
		p.trimAndUnlock(0)
		return
	}
	p.trimAndUnlock(1)
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.crowded {
		p.startOpenLocked()
	}
}

// returnIdle returns all idle connections, so that each is verified before its next use here.
func (p *connPool) returnIdle() {
	p.mu.Lock()
	idle := p.idle
	p.idle = nil
	p.mu.Unlock()
	for _, c := range idle {
		_ = c.Close()
	}
}

// close returns the connections, and waits for at most d for those that are being opened.
func (p *connPool) close(d time.Duration) (left int) {
	p.mu.Lock()
	if p.closed = true; p.timer != nil {
		p.timer.Stop()
	}
	p.trimAndUnlock(0)
	p.cancel()
	return p.work.Close(d)
}
