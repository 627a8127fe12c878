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

// noTimeout is the socket timeout of commands that are bounded by their contexts.
const noTimeout = time.Hour

// connPool makes round trips on the connections of a *redis.Client. go-redis chooses the connection, and the
// application shares its pool. A connPool adds three things:
//
//   - It opens connections in the background, because a call may have no time for a handshake (pool_warm.go).
//   - Under TLS, it checks a connection before a command that must not run twice (pool_tls.go).
//   - It closes the connections to a server that was replaced (pool_renew.go), and avoids those that it could not
//     close (pool_suspect.go).
//
// All caches, buses, lockers and limiters on one *redis.Client share its connPool, so that together they disturb the
// application no more than one of them does, and a failover that one of them detects applies to all.
type connPool struct {
	topology *Topology
	rdb      atomic.Pointer[redis.Client] // a clone whose commands end with their contexts
	budget   atomic.Int64                 // the shortest of any user
	latency  atomic.Int64                 // the shortest round trip since the last warm-up; 0 if unknown
	users    atomic.Int64                 // written under pools.mu

	ctx    context.Context // canceled when the last user leaves
	cancel context.CancelFunc
	work   group.Group

	warming  atomic.Bool
	timeouts atomic.Int64 // since the last warm-up; each has cost a connection
	held     heldConns
	renewals renewals
	suspects suspects
}

// pools has the connPool of each go-redis client that is in use.
var pools = struct {
	mu       sync.Mutex
	byClient map[*redis.Client]*connPool
}{byClient: map[*redis.Client]*connPool{}}

// joinPool returns the connPool of a *redis.Client. The caller must call leave once.
func joinPool(t *Topology, budget time.Duration) *connPool {
	pools.mu.Lock()
	defer pools.mu.Unlock()

	p := pools.byClient[SingleOf(t)]
	if p == nil {
		p = &connPool{topology: t, held: heldConns{handover: make(chan *conn)}}
		p.ctx, p.cancel = context.WithCancel(context.Background())
		p.budget.Store(int64(budget))
		pools.byClient[SingleOf(t)] = p
	}
	p.users.Add(1)
	p.budget.Store(min(p.budget.Load(), int64(budget)))
	p.rdb.Store(p.clone(noTimeout)) // again for each user, because hooks may have been added
	return p
}

// leave ends one use of the pool. The last user stops its background work, and must then wait for p.work.
func (p *connPool) leave() (last bool) {
	pools.mu.Lock()
	last = p.users.Add(-1) == 0
	if last {
		delete(pools.byClient, SingleOf(p.topology))
	}
	pools.mu.Unlock()

	if last {
		p.cancel()
		p.stopHolding()
	}
	return last
}

// clone returns a client with the same connections that honors context deadlines and never retries. timeout bounds each
// read and write.
func (p *connPool) clone(timeout time.Duration) *redis.Client {
	rdb := SingleOf(p.topology).WithTimeout(p.topology.SocketTimeout(timeout))
	rdb.Options().ContextTimeoutEnabled = true
	rdb.Options().MaxRetries = 0
	return rdb
}

func (p *connPool) options() *redis.Options { return p.rdb.Load().Options() }

func (p *connPool) stats() *redis.PoolStats { return p.rdb.Load().PoolStats() }

// inUse returns the number of connections that are out of a go-redis pool.
func inUse(stats *redis.PoolStats) int { return int(stats.TotalConns) - int(stats.IdleConns) }

func (p *connPool) shortestBudget() time.Duration { return time.Duration(p.budget.Load()) }

// exchange makes one round trip. verified requests a connection that is known to be open, and warmAfterTimeout a
// replacement for the one that a timeout costs.
func (p *connPool) exchange(ctx context.Context, cmds []*Command, verified, warmAfterTimeout bool) error {
	if err := p.awaitRenewal(ctx); err != nil {
		return &unsentError{err}
	}

	began := time.Now()
	var err error
	if p.usesTLS() || p.suspects.remain() || p.suspects.requireMainPool(cmds) {
		err = p.exchangeChecked(ctx, cmds, verified)
	} else {
		err = exchange(ctx, p.rdb.Load(), cmds)
	}
	if ctx.Err() != nil && isConnClosed(err) { // go-redis ends a handshake by closing its connection
		err = ctx.Err()
	}

	timedOut := errors.Is(err, context.DeadlineExceeded) || errors.Is(err, os.ErrDeadlineExceeded)
	switch {
	case timedOut && warmAfterTimeout:
		p.timeouts.Add(1)
		p.warm()
	case err == nil:
		p.observeLatency(time.Since(began))
	}
	if slices.ContainsFunc(cmds, (*Command).reachedReplica) {
		p.renewAtLimitedRate()
	}
	return err
}

// exchangeChecked makes a round trip for which the connection that go-redis would choose may be unfit.
func (p *connPool) exchangeChecked(ctx context.Context, cmds []*Command, verified bool) error {
	c, err := p.connFor(ctx, verified)
	if err != nil {
		return &unsentError{err}
	}
	if c == nil && p.suspects.requireMainPool(cmds) {
		c = p.newConn()
	}

	if c == nil {
		err = exchange(ctx, p.rdb.Load(), cmds)
	} else {
		p.held.inFlight.Add(1)
		err = exchange(ctx, c, cmds)
		p.releaseAfter(c, cmds)
		p.held.inFlight.Add(-1)
	}
	if slices.ContainsFunc(cmds, (*Command).foundConnClosed) {
		p.returnHeld() // they may have been closed too
	}
	return err
}

// connFor returns the connection for a round trip, or nil if go-redis may choose it.
func (p *connPool) connFor(ctx context.Context, verified bool) (*conn, error) {
	c, err := p.borrowUnsuspected(ctx)
	if c != nil || err != nil || !p.usesTLS() {
		return c, err
	}
	return p.connForTLS(ctx, verified)
}

// roundTripTime returns the latency of the link, or 0 if it is unknown.
func (p *connPool) roundTripTime() time.Duration { return time.Duration(p.latency.Load()) }

// observeLatency lowers the latency. Only a warm-up raises it, because a slow command says little about the link.
func (p *connPool) observeLatency(took time.Duration) {
	known := p.roundTripTime()
	if known == 0 || took < known {
		p.latency.Store(int64(max(1, took)))
	}
}
