package lock

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/go-nearside/nearside/internal/detach"
	"github.com/go-nearside/nearside/internal/transport"
)

// attempt makes one attempt to acquire a lock. If it returns no lease, any lock that it may have taken is
// released in the background, except for a waiting caller on a single Redis, which retries with the same
// owner. With ErrBusy, the response describes the holder.
func (l *Locker) attempt(ctx context.Context, p lockSpec, owner string, waits bool) (*Lease, response, error) {
	if !l.attempts.Enter() {
		return nil, response{}, ErrClosed
	}
	defer l.attempts.Leave()
	if err := ctx.Err(); err != nil {
		return nil, response{}, err
	}
	if len(l.nodes) > 1 {
		p.minUptime = transport.Millis(max(p.ttl, l.options.TTL))
		p.ended = new(atomic.Bool)
	}
	count := l.broadcast(ctx, outcomeHeld, func(ctx context.Context, n *node) response { return n.acquire(ctx, p, owner, waits) })
	if count.agreed && len(l.nodes) > 1 {
		l.discountRestarted(ctx, &count, p.ttl)
	}
	var lease *Lease
	defer func() { // deferred because the fence source may panic
		triesAgain := waits && len(l.nodes) == 1 && l.open.Err() == nil // with the same owner; see contend
		if lease == nil && (count.agreed || !triesAgain) {
			p.end()
			l.releaseInBackground(p, owner, count.mayHold)
		}
	}()
	var err error
	if count.agreed {
		lease, err = l.lease(ctx, p, owner, count)
	} else {
		err = count.failure(ctx)
	}
	switch {
	case err == nil:
		l.stats.acquired.Add(1)
	case l.open.Err() != nil:
		err = ErrClosed
	default:
		l.stats.failed(err)
	}
	return lease, count.busy, err
}

// lease completes an acquisition. It makes the nodes agree on a fence and checks that the lock has not
// expired in the meantime.
func (l *Locker) lease(ctx context.Context, p lockSpec, owner string, count tally) (*Lease, error) {
	fence, sent := count.fence, count.sent
	if len(l.nodes) > 1 && !count.sameFence {
		highest := fence // slow calls still read it when FenceSource replaces fence
		raised := l.broadcast(ctx, outcomeHeld, func(ctx context.Context, n *node) response {
			return retryOnce(ctx, func() response { return n.renew(ctx, p, owner, highest) })
		})
		if !raised.agreed {
			return nil, raised.failure(ctx)
		}
	}
	if l.options.FenceSource != nil && !p.flight {
		ctx, cancel := context.WithDeadline(ctx, sent.Add(p.validity()))
		defer cancel()
		var err error
		fence, err = l.options.FenceSource(ctx, p.name)
		if err == nil {
			err = ctx.Err()
		}
		if err != nil {
			return nil, fmt.Errorf("%w: %w", errFenceSource, err)
		}
		l.recordExternalFence(ctx, p, owner, fence)
	}
	if time.Since(sent) >= p.validity() {
		return nil, fmt.Errorf("%w: acquisition took longer than the TTL", ErrUnavailable)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.open.Err() != nil {
		return nil, ErrClosed
	}
	lease := newLease(ctx, l, p, owner, fence, sent)
	lease.startTimers()
	l.leases[lease] = struct{}{}
	return lease, nil
}

// broadcast calls all nodes concurrently, until a majority returns the wanted outcome or no longer can. The
// remaining calls finish in the background.
func (l *Locker) broadcast(ctx context.Context, wanted outcome, call func(context.Context, *node) response) tally {
	count := tally{nodes: len(l.nodes), missing: len(l.nodes), wanted: wanted, mayHold: l.nodes}
	if len(l.nodes) == 1 {
		count.add(l.nodes[0], call(ctx, l.nodes[0]))
		return count
	}
	background := detach.Borrow(ctx)
	defer background.Release()
	answers := make(chan reply, len(l.nodes))
	count.pending = answers
	for _, n := range l.nodes {
		if !l.work.Go(func() { answers <- reply{n, call(background, n)} }) {
			answers <- reply{n, response{outcome: outcomeRefused, err: ErrClosed}}
		}
	}
	for !count.decided() {
		select {
		case a := <-answers:
			count.add(a.node, a.response)
		case <-ctx.Done():
			return count
		}
	}
	return count
}

// reply is a response and the node that sent it.
type reply struct {
	node *node
	response
}

// tally counts the responses of the nodes.
type tally struct {
	nodes, missing int // missing counts the nodes that have not replied
	wanted         outcome
	agreed         bool    // a majority returned the wanted outcome
	mayHold        []*node // nodes on which the call took effect or may still do so
	of             [outcomes]int
	replies        []reply
	pending        <-chan reply // delivers the missing replies

	fence     uint64        // the highest among the wanted responses
	left      time.Duration // the longest among the wanted responses
	sameFence bool          // all wanted responses have the same fence
	sent      time.Time     // the earliest send time among the wanted responses
	busy      response      // the busy response that expires first
	err       error
}

func (t *tally) quorum() int { return t.nodes/2 + 1 }

func (t *tally) add(n *node, a response) {
	t.missing--
	t.of[a.outcome]++
	t.replies = append(t.replies, reply{n, a})
	if a.outcome != outcomeHeld && a.outcome != outcomeUnknown {
		t.mayHold = slices.DeleteFunc(slices.Clone(t.mayHold), func(other *node) bool { return other == n })
	}
	switch {
	case a.outcome == t.wanted:
		first := t.of[t.wanted] == 1
		t.sameFence = first || t.sameFence && a.fence == t.fence
		t.fence = max(t.fence, a.fence)
		t.left = max(t.left, a.left)
		if first || a.sent.Before(t.sent) {
			t.sent = a.sent
		}
	case a.outcome == outcomeBusy && (t.of[outcomeBusy] == 1 || a.left < t.busy.left):
		t.busy = a
	case a.err != nil:
		t.err = a.err
	}
	t.agreed = t.of[t.wanted] >= t.quorum()
}

func (t *tally) decided() bool { return t.agreed || t.of[t.wanted]+t.missing < t.quorum() }

// failure returns the reason why no majority returned the wanted outcome.
func (t *tally) failure(ctx context.Context) error {
	switch {
	case t.of[outcomeBusy] > 0 && t.of[outcomeBusy]+t.of[outcomeHeld] >= t.quorum():
		return ErrBusy
	case ctx.Err() != nil:
		return fmt.Errorf("%w: %w", ErrUnknown, ctx.Err())
	case t.of[outcomeUnknown] > 0:
		return fmt.Errorf("%w: %w", ErrUnknown, t.err)
	case t.of[outcomeRestarted] > 0 && t.nodes == 1:
		return errRestarted
	case t.of[outcomeRestarted] > 0:
		return fmt.Errorf("%w: %d of %d servers started less than a TTL ago and cannot vote", ErrUnavailable, t.of[outcomeRestarted], t.nodes)
	case t.err != nil:
		return fmt.Errorf("%w: %w", ErrUnavailable, t.err)
	}
	return ErrUnavailable
}

// newOwner returns a random ID for an acquisition.
func newOwner() string {
	var id [16]byte
	binary.LittleEndian.PutUint64(id[:8], rand.Uint64())
	binary.LittleEndian.PutUint64(id[8:], rand.Uint64())
	return hex.EncodeToString(id[:])
}

func flag(on bool) string {
	if on {
		return "1"
	}
	return ""
}
