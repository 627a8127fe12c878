package transport

import (
	"context"
	"slices"
	"time"

	"github.com/redis/go-redis/v9"
)

const (
	noTimeout    = time.Hour // for commands that are bounded by their contexts
	maxOpening   = 16        // limits the attempts that are started because earlier ones seem to hang
	openAttempts = 3
	// openTimeout bounds a whole attempt, including callbacks such as a credentials provider.
	openTimeout = 30 * time.Second
	// handshakeGrace is added to the budget for each read and write of a handshake. Close cannot
	// interrupt those, and the packages wait for one second more than their budget.
	handshakeGrace = 900 * time.Millisecond
)

type openResult struct {
	conn *conn
	err  error
}

// waiter is a call that waits for a connection.
type waiter struct {
	result chan openResult
	since  time.Time
}

// clone returns a client with the same pool that honors context deadlines and never retries.
func (p *connPool) clone(rdb *redis.Client, timeout time.Duration) *redis.Client {
	rdb = rdb.WithTimeout(p.topology.SocketTimeout(timeout))
	rdb.Options().ContextTimeoutEnabled, rdb.Options().MaxRetries = true, 0
	return rdb
}

// open borrows a connection that replies, skipping those that were closed while idle. timeout bounds
// each read and write until then. It also returns the latency of the successful attempt.
func (p *connPool) open(ctx context.Context, timeout time.Duration, attempts uint32) (c *conn, took time.Duration, err error) {
	for range p.rdb.PoolStats().IdleConns + attempts {
		rdb := p.clone(p.rdb, timeout) // not shared, because a handshake can modify the options
		c = newConn(rdb)
		if took, err = c.verify(ctx); err == nil {
			o := rdb.Options()
			c.borrowed, o.ReadTimeout, o.WriteTimeout = c.lastReply, p.rdb.Options().ReadTimeout, p.rdb.Options().WriteTimeout
			return c, took, nil
		}
		if !isConnClosed(err) {
			break
		}
	}
	return nil, 0, err
}

// newConn returns a connection of a client that has no other use. It is borrowed by its first command.
func newConn(rdb *redis.Client) *conn {
	c, onConnect := new(conn), rdb.Options().OnConnect
	rdb.Options().OnConnect = func(ctx context.Context, cn *redis.Conn) (err error) {
		if onConnect != nil {
			err = onConnect(ctx, cn)
		}
		c.connected.Store(new(time.Now()))
		return err
	}
	c.Conn = rdb.Conn()
	return c
}

// verify makes one round trip, and closes the connection if that fails. took excludes any handshake.
func (c *conn) verify(ctx context.Context) (took time.Duration, err error) {
	began := time.Now()
	err = c.Process(ctx, NewCommand(ctx, "time"))
	if err != nil && Classify(err) != Denied && !redis.HasErrorPrefix(err, "unknown command") && !redis.HasErrorPrefix(err, "unsupported command") {
		_ = c.Close()
		return 0, err
	}
	if connected := c.connected.Load(); connected != nil && connected.After(began) {
		began = *connected
	}
	c.lastReply = time.Now()
	return c.lastReply.Sub(began), nil
}

// warm starts to open a connection if the server is distant and there is none.
func (p *connPool) warm() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.distant.Load() && len(p.idle)+p.opening == 0 {
		p.startOpenLocked()
	}
}

// warmPipelines sends a pipeline in the background. go-redis has a separate pool for those, whose first
// handshake would otherwise delay calls, and never finish if it takes longer than the budget.
func (p *connPool) warmPipelines() {
	if p.warming.CompareAndSwap(false, true) {
		p.work.Go(func() {
			defer p.warming.Store(false)
			ctx, cancel := context.WithTimeout(p.ctx, openTimeout)
			defer cancel()
			_ = exchange(ctx, p.clone(p.rdb, p.budget+handshakeGrace), []*Command{NewCommand(ctx, "time"), NewCommand(ctx, "time")})
		})
	}
}

// startOpenLocked opens a connection in the background. The result goes to the first waiter.
func (p *connPool) startOpenLocked() {
	if p.closed {
		return
	}
	p.opening++
	if p.lastOpen = time.Now(); p.openingSince.IsZero() {
		p.openingSince = p.lastOpen
	}
	began := p.lastOpen
	p.work.Go(func() {
		ctx, cancel := context.WithTimeout(p.ctx, openTimeout)
		defer cancel()
		c, took, err := p.open(ctx, p.budget+handshakeGrace, openAttempts)
		p.mu.Lock()
		measure := err == nil && !p.rttCurrent && len(p.waiters) == 0
		p.mu.Unlock()
		if measure { // the first round trip may have waited for the go-redis pool
			ctx, cancel := context.WithTimeout(ctx, p.budget+handshakeGrace)
			defer cancel()
			took, err = c.verify(ctx)
		}
		p.mu.Lock()
		if p.opening--; err != nil {
			p.failOpenLocked(began, err)
			p.mu.Unlock()
			return
		}
		if p.openingSince = (time.Time{}); !p.rttCurrent || took < p.rtt {
			p.observeLatencyLocked(took)
		}
		if len(p.waiters) > 0 {
			p.wakeLocked(openResult{conn: c})
		} else {
			p.idle = append(p.idle, c)
		}
		p.trimAndUnlock(0)
	})
}

// openFor opens a connection for a call that is still waiting, unless an attempt has begun since it arrived.
func (p *connPool) openFor(w waiter) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.opening < maxOpening && !p.lastOpen.After(w.since) && slices.Contains(p.waiters, w) {
		p.startOpenLocked()
	}
}

// failOpenLocked passes the error of an attempt to the first waiter. The timeout of an attempt that is older than the
// waiter says nothing about the server's current state, and could open the circuit breaker after an outage has ended.
func (p *connPool) failOpenLocked(began time.Time, err error) {
	if len(p.waiters) == 0 || !isTimeout(err) || !began.Before(p.waiters[0].since) {
		p.wakeLocked(openResult{err: err})
	} else if p.opening < len(p.waiters) {
		p.startOpenLocked()
	}
}

func (p *connPool) wakeLocked(result openResult) {
	if len(p.waiters) > 0 {
		p.waiters[0].result <- result
		p.waiters = slices.Delete(p.waiters, 0, 1)
	}
}

// expectedOpenTimeLocked returns how long opening a connection may take before it counts as a failure.
func (p *connPool) expectedOpenTimeLocked() time.Duration {
	if p.rtt == 0 {
		return p.budget + handshakeGrace
	}
	return min(2*distantTrips*p.rtt, p.budget+handshakeGrace)
}

// await waits for the connection of a registered waiter, until the deadline of ctx.
func (p *connPool) await(ctx context.Context, w waiter) (*conn, error) {
	var r openResult
	select {
	case r = <-w.result:
	case <-ctx.Done():
	}
	p.mu.Lock()
	p.waiters = slices.DeleteFunc(p.waiters, func(other waiter) bool { return other == w })
	rtt, connecting := p.rtt, time.Since(p.openingSince) < p.expectedOpenTimeLocked()
	p.mu.Unlock()
	if len(w.result) > 0 { // it arrived together with the deadline
		r = <-w.result
	}
	deadline, _ := ctx.Deadline()
	switch {
	case r.conn != nil && time.Until(deadline) < rtt+rtt/4: // a timeout would only cost the connection
		p.release(r.conn)
		return nil, ErrConnecting
	case r != openResult{}:
		return r.conn, r.err
	case connecting:
		return nil, ErrConnecting
	}
	return nil, ctx.Err()
}
