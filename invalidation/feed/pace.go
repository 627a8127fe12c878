package feed

import (
	"context"
	"sync"
	"time"

	"github.com/go-nearside/nearside/internal/feedhook"
	"github.com/go-nearside/nearside/internal/retry"
)

// The visibility checks of a Queue are queries, so their rate must not follow that of the writes. The burst keeps the
// delay of occasional writes short.
const (
	defaultCheckInterval = 50 * time.Millisecond
	checkBurst           = 5
)

// pacer is a token bucket for visibility checks.
type pacer struct {
	interval time.Duration
	granted  chan struct{} // signals a call of grant

	mu   sync.Mutex
	full time.Time // when the bucket is full again; guarded by mu
}

func newPacer(source Source) *pacer {
	p := &pacer{interval: defaultCheckInterval, granted: make(chan struct{}, 1)}
	if paced, ok := source.(feedhook.Paced); ok {
		p.interval = time.Duration(paced.CheckInterval())
	}
	return p
}

// delay returns how long a check would have to wait.
func (p *pacer) delay() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.delayLocked()
}

func (p *pacer) delayLocked() time.Duration {
	return max(0, time.Until(p.full.Add(-(checkBurst-1)*p.interval)))
}

// grant adds a token.
func (p *pacer) grant() {
	p.mu.Lock()
	p.full = p.full.Add(-p.interval)
	p.mu.Unlock()
	signal(p.granted)
}

// await waits for a token without taking it.
func (p *pacer) await(ctx context.Context) error {
	for delay := p.delay(); delay > 0 && ctx.Err() == nil; delay = p.delay() {
		select {
		case <-time.After(delay):
		case <-p.granted:
		case <-ctx.Done():
		}
	}
	return ctx.Err()
}

// take waits for the turn of one check.
func (p *pacer) take(ctx context.Context) error {
	p.mu.Lock()
	delay := p.delayLocked()
	if now := time.Now(); p.full.Before(now) {
		p.full = now
	}
	p.full = p.full.Add(p.interval)
	p.mu.Unlock()
	return sleep(ctx, delay)
}

func sleep(ctx context.Context, d time.Duration) error {
	if d > 0 {
		retry.Sleep(ctx.Done(), d)
	}
	return ctx.Err()
}
