package transport

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
)

// go-redis performs a handshake within the deadline of the command that needs it, and closes the connection if that
// deadline passes. A budget of a few round trips might therefore never yield a connection. A warm-up sends commands
// with a long deadline in the background, which leaves established connections in the go-redis pools. It runs at the
// start and after a timeout. No call waits for it.

const (
	// warmUpTimeout bounds a whole warm-up, including callbacks such as a credentials provider.
	warmUpTimeout = 30 * time.Second
	// handshakeTimeout bounds each of its reads and writes. Close cannot interrupt those, and the packages wait for one
	// second more than their budget.
	handshakeTimeout = 900 * time.Millisecond

	// A server is distant if fewer than distantTrips round trips fit into the budget.
	distantTrips = 10
	// connsPerUser is the number of connections of each kind that a warm-up opens: one for each worker of a queue, and a
	// spare. A distant server gets them for each user.
	connsPerUser = minWorkers + 1
	// maxWarmConns limits the connections of each kind.
	maxWarmConns = 10
)

// distant reports whether a call may have no time for a handshake.
func (p *connPool) distant() bool { return distantTrips*p.roundTripTime() >= p.shortestBudget() }

// warm starts a warm-up, unless one is running.
func (p *connPool) warm() {
	if !p.warming.CompareAndSwap(false, true) {
		return
	}
	p.work.Go(func() {
		defer p.warming.Store(false)
		p.warmUp()
	})
}

// warmUp measures the latency on one connection, and opens more only if the server replies.
func (p *connPool) warmUp() {
	ctx, cancel := context.WithTimeout(p.ctx, warmUpTimeout)
	defer cancel()

	err := p.measureLatency(ctx)
	timeouts := int(p.timeouts.Swap(0))
	if err != nil {
		return
	}

	// wanted returns the number of connections to establish in a pool. After timeouts, it needs more than it has.
	wanted := func(idle uint32) int {
		n := connsPerUser
		if p.distant() {
			n = connsPerUser * int(p.users.Load())
		}
		if timeouts > 0 {
			n = max(n, int(idle)+timeouts)
		}
		return min(n, maxWarmConns)
	}

	var running sync.WaitGroup
	defer running.Wait()
	stats := p.stats()
	if n := min(wanted(stats.IdleConns), p.spareConns()); n > 1 { // the measurement has left one
		for range n {
			running.Go(func() { p.establish(ctx) })
		}
	}
	if pipelines := stats.PipelineStats; pipelines != nil { // go-redis has a separate pool for those
		size := cmp.Or(p.options().PipelinePoolSize, redis.DefaultPipelinePoolSize)
		free := size - int(pipelines.TotalConns) + int(pipelines.IdleConns)
		for range min(wanted(pipelines.IdleConns), free) {
			running.Go(func() { p.establishForPipelines(ctx) })
		}
	}
}

// measureLatency times a round trip on an established connection. The address may lead to another server than before.
func (p *connPool) measureLatency(ctx context.Context) error {
	c, err := p.borrow(ctx, handshakeTimeout)
	if err != nil {
		return err
	}

	began := time.Now()
	if err := c.verify(ctx, handshakeTimeout); err != nil {
		return err
	}
	p.latency.Store(int64(max(1, time.Since(began))))
	p.release(c)
	return nil
}

// establish makes sure that one connection of the main pool is open.
func (p *connPool) establish(ctx context.Context) {
	if c, err := p.borrow(ctx, handshakeTimeout); err == nil {
		p.release(c)
	}
}

// establishForPipelines is establish for the pool of pipelines, whose connections cannot be borrowed.
func (p *connPool) establishForPipelines(ctx context.Context) {
	rdb := p.clone(handshakeTimeout)
	for range maxWarmConns {
		err := exchange(ctx, rdb, []*Command{NewCommand(ctx, "time"), NewCommand(ctx, "time")})
		if !isConnClosed(err) {
			return
		}
	}
}

// spareConns returns how many connections of the main pool may be used in the background. With MaxActiveConns, go-redis
// fails a command instead of waiting for a connection, so half of the free ones are left to the application.
func (p *connPool) spareConns() int {
	options := p.options()
	used := inUse(p.stats())
	spare := options.PoolSize - used
	if options.MaxActiveConns > 0 {
		spare = min(spare, (options.MaxActiveConns-used)/2)
	}
	return spare
}
