package transport

import (
	"context"
	"time"

	"github.com/go-nearside/nearside/internal/retry"
)

// drainPoll is how often a renewal checks whether the connections in use have been returned.
const drainPoll = time.Millisecond

// renewal is a replacement of all connections. Round trips wait for it, because it can close only idle ones.
type renewal struct {
	done  chan struct{}
	until time.Time // when round trips stop waiting
}

// renew closes all connections in the background, including those of go-redis. It waits for a quarter of the budget
// for those in use.
func (p *connPool) renew() {
	began := time.Now()
	r := &renewal{done: make(chan struct{}), until: began.Add(p.budget / 2)}
	finish := func() {
		p.renewal.CompareAndSwap(r, nil)
		close(r.done)
	}
	p.renewal.Store(r)
	if !p.work.Go(func() {
		defer finish()
		for p.returnIdle(); p.inUse() && time.Since(began) < p.budget/4 && retry.Sleep(p.ctx.Done(), drainPoll); {
			p.returnIdle()
		}
		p.closeIdle()
	}) {
		finish()
	}
}

// awaitRenewal waits for the current renewal, if there is one.
func (p *connPool) awaitRenewal(ctx context.Context) {
	if r := p.renewal.Load(); r != nil {
		ctx, cancel := context.WithDeadline(ctx, r.until)
		defer cancel()
		select {
		case <-r.done:
		case <-ctx.Done():
		}
	}
}

func (p *connPool) inUse() bool {
	stats := p.rdb.PoolStats()
	return stats.TotalConns > stats.IdleConns || stats.PipelineStats != nil && stats.PipelineStats.TotalConns > stats.PipelineStats.IdleConns
}

// closeIdle closes the idle connections of go-redis. It has no API for that, but it discards a connection after a timeout.
func (p *connPool) closeIdle() {
	failing, stats := p.rdb.WithTimeout(time.Nanosecond), p.rdb.PoolStats()
	for range stats.IdleConns {
		_ = failing.Process(p.ctx, NewCommand(p.ctx, "ping"))
	}
	if pipelines := stats.PipelineStats; pipelines != nil {
		for range pipelines.IdleConns {
			_ = exchange(p.ctx, failing, []*Command{NewCommand(p.ctx, "ping"), NewCommand(p.ctx, "ping")})
		}
	}
}
