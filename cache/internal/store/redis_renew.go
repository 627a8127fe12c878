package store

import (
	"context"
	"sync"
	"time"

	"github.com/go-nearside/nearside/internal/detach"
	"github.com/go-nearside/nearside/internal/transport"
)

// Renewal renews leases after each third of their TTL. Most loads end sooner, so it uses a goroutine only then.
type Renewal struct {
	store renewer
	ctx   context.Context
	held  []HeldLease

	mu    sync.Mutex
	timer *time.Timer // guarded by mu; nil once stopped
}

// renewer is the part of redisStore that a Renewal uses. The interface keeps the client types of go-redis out of Store;
// see "Compile time" in docs/design.md.
type renewer interface {
	renewLeases(ctx context.Context, held []HeldLease) (next time.Time)
}

func (s *redisStore) KeepRenewed(ctx context.Context, held []HeldLease) *Renewal {
	if len(held) == 0 {
		return nil
	}
	n := &Renewal{store: s, ctx: detach.Trace(ctx), held: held}
	n.mu.Lock()
	defer n.mu.Unlock()
	age := s.redis.Clock.Now().Sub(held[0].asked)
	n.timer = time.AfterFunc(max(0, s.LeaseTTL/3-age), func() { s.redis.Deletes.Go(n.renew) })
	return n
}

// Stop ends the renewals. n may be nil or already stopped.
func (n *Renewal) Stop() {
	if n == nil {
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.timer != nil {
		n.timer.Stop()
		n.timer = nil
	}
}

func (n *Renewal) stopped() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.timer == nil
}

// renew renews the leases once, and schedules the next renewal.
func (n *Renewal) renew() {
	if n.stopped() {
		return
	}
	next := n.store.renewLeases(n.ctx, n.held)

	n.mu.Lock()
	defer n.mu.Unlock()
	if n.timer != nil {
		n.timer.Reset(time.Until(next))
	}
}

// renewLeases returns when the next renewal is due. It ignores lost leases, because their fills will be refused.
func (s *redisStore) renewLeases(ctx context.Context, held []HeldLease) (next time.Time) {
	next = time.Now().Add(s.LeaseTTL / 3)
	transport.InBatches(len(held), func(from, to int) error {
		commands := make([]*transport.Command, 0, to-from)
		for _, h := range held[from:to] {
			commands = append(commands, renewScript.Command(ctx, h.key, h.token.Text(), s.leaseMillis))
		}
		return s.redis.runScripts(ctx, commands)
	})
	return next
}
