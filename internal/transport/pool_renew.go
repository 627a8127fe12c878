package transport

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearside/nearside/internal/retry"
)

// After a failover, an address can lead to the new primary while existing connections stay with the old one. A renewal
// closes them, including those that the application opened. It can close only idle connections, so round trips wait
// until it has finished.
//
// A READONLY reply starts one. So does a bus that finds a new server, or whose first heartbeat after subscribing has no receiver:
// that shows, without INFO, that the subscription and the pool lead to different servers.

const (
	// minRenewInterval limits the renewals that READONLY causes, because the address may still lead to a replica.
	minRenewInterval = 500 * time.Millisecond
	// drainPoll is how often a renewal checks whether the connections in use have been returned.
	drainPoll = time.Millisecond
)

// renewals is the state of the renewals of a connPool.
type renewals struct {
	count   atomic.Uint64                 // of those that have begun
	running atomic.Pointer[chan struct{}] // closed when the current one ends; nil if there is none

	mu    sync.Mutex
	ended time.Time // when the latest one did
}

// renew starts a renewal.
func (p *connPool) renew() {
	p.renewals.mu.Lock()
	defer p.renewals.mu.Unlock()
	p.renewLocked()
}

// renewAtLimitedRate handles a READONLY reply. It starts a renewal, unless one is running or has just ended.
func (p *connPool) renewAtLimitedRate() {
	p.renewals.mu.Lock()
	defer p.renewals.mu.Unlock()
	p.suspects.until.Store(new(time.Now().Add(suspectFor)))
	if p.renewals.running.Load() == nil && time.Since(p.renewals.ended) >= minRenewInterval {
		p.renewLocked()
	}
}

func (p *connPool) renewLocked() {
	if !p.work.Enter() {
		return
	}
	done := make(chan struct{})
	previous := p.renewals.running.Swap(&done)
	p.renewals.count.Add(1)

	go func() {
		defer p.work.Leave()
		if previous != nil {
			<-*previous
		}
		p.drain()
		p.closeIdle()
		p.suspectOpenConns()
		p.endRenewal(&done)
		if p.distant() {
			p.warm()
		}
	}()
}

func (p *connPool) endRenewal(done *chan struct{}) {
	p.renewals.mu.Lock()
	defer p.renewals.mu.Unlock()
	p.renewals.ended = time.Now()
	p.renewals.running.CompareAndSwap(done, nil)
	close(*done)
}

// awaitRenewal waits for the current renewal, if there is one.
func (p *connPool) awaitRenewal(ctx context.Context) error {
	done := p.renewals.running.Load()
	if done == nil {
		return nil
	}
	select {
	case <-*done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// drain waits until all connections are idle, for at most a quarter of the budget. The application may be using one
// for a blocking command.
func (p *connPool) drain() {
	deadline := time.Now().Add(p.shortestBudget() / 4)
	for {
		p.returnHeld()
		if p.allIdle() || time.Now().After(deadline) {
			return
		}
		if !retry.Sleep(p.ctx.Done(), drainPoll) {
			return
		}
	}
}

func (p *connPool) allIdle() bool {
	stats := p.stats()
	pipelines := stats.PipelineStats
	pipelinesIdle := pipelines == nil || pipelines.IdleConns >= pipelines.TotalConns
	return inUse(stats) <= 0 && pipelinesIdle
}

// closeIdle closes the idle connections of go-redis.
func (p *connPool) closeIdle() {
	failing := p.clone(noTimeout)
	provokeTimeouts(failing.Options())
	ping := func() *Command { return NewCommand(p.ctx, "ping") }

	stats := p.stats()
	for range stats.IdleConns {
		_ = exchange(p.ctx, failing, []*Command{ping()})
	}
	if pipelines := stats.PipelineStats; pipelines != nil {
		for range pipelines.IdleConns {
			_ = exchange(p.ctx, failing, []*Command{ping(), ping()})
		}
	}
}
