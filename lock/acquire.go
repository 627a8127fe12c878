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

// attempt asks for a lock once. What is taken without a lease for it is released in the background,
// but not what a waiting caller may have taken on one Redis: it tries again with the same owner.
// The answer says what is known of who has the lock, if the error is ErrBusy.
func (l *Locker) attempt(ctx context.Context, p place, owner string, waits bool) (*Lease, answer, error) {
	if !l.tries.Enter() {
		return nil, answer{}, ErrClosed
	}
	defer l.tries.Leave()
	if err := ctx.Err(); err != nil {
		return nil, answer{}, err
	}
	if len(l.nodes) > 1 {
		p.minUptime, p.ended = transport.Millis(max(p.ttl, l.options.TTL)), new(atomic.Bool)
	}
	count := l.ask(ctx, outcomeHeld, func(ctx context.Context, n *node) answer { return n.acquire(ctx, p, owner, waits) })
	if count.agreed && len(l.nodes) > 1 {
		l.discountRestarted(ctx, &count, p.ttl)
	}
	var lease *Lease
	defer func() { // also if the fence source panics
		if lease == nil && (count.agreed || !waits || len(l.nodes) > 1 || l.open.Err() != nil) {
			p.end()
			l.releaseBehind(p, owner, count.perhaps)
		}
	}()
	err := error(nil)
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

// lease makes a lease of a lock that was taken: it lets the nodes agree on a fence, and checks that
// there is time left.
func (l *Locker) lease(ctx context.Context, p place, owner string, count tally) (*Lease, error) {
	fence, sent := count.fence, count.sent
	if len(l.nodes) > 1 && !count.oneFence {
		raised := l.ask(ctx, outcomeHeld, func(ctx context.Context, n *node) answer {
			return twice(ctx, func() answer { return n.renew(ctx, p, owner, fence) })
		})
		if !raised.agreed {
			return nil, raised.failure(ctx)
		}
	}
	if l.options.FenceSource != nil && !p.flight {
		ctx, cancel := context.WithDeadline(ctx, sent.Add(p.validity()))
		defer cancel()
		var err error
		if fence, err = l.options.FenceSource(ctx, p.name); err == nil {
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
	lease.watch()
	l.leases[lease] = struct{}{}
	return lease, nil
}

// ask asks all nodes at once, until a majority gives the wanted answer or none can any more. The
// calls to the others go on.
func (l *Locker) ask(ctx context.Context, wanted outcome, call func(context.Context, *node) answer) tally {
	count := tally{nodes: len(l.nodes), missing: len(l.nodes), wanted: wanted, perhaps: l.nodes}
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
			answers <- reply{n, answer{outcome: outcomeRefused, err: ErrClosed}}
		}
	}
	for !count.decided() {
		select {
		case a := <-answers:
			count.add(a.node, a.answer)
		case <-ctx.Done():
			return count
		}
	}
	return count
}

// reply is the answer of one node.
type reply struct {
	node *node
	answer
}

// tally counts the answers of the nodes.
type tally struct {
	nodes, missing int // missing have not answered
	wanted         outcome
	agreed         bool    // a majority gave the wanted answer
	perhaps        []*node // the call had an effect there, or may have one
	of             [outcomes]int
	replies        []reply
	pending        <-chan reply // delivers the missing replies

	fence    uint64        // the highest of those that gave the wanted answer
	left     time.Duration // the longest of them
	oneFence bool          // they all have that one
	sent     time.Time     // when the first of them was asked
	busy     answer        // the one that ends first
	err      error
}

func (t *tally) quorum() int { return t.nodes/2 + 1 }

func (t *tally) add(n *node, a answer) {
	t.missing--
	t.of[a.outcome]++
	t.replies = append(t.replies, reply{n, a})
	if a.outcome != outcomeHeld && a.outcome != outcomeUnknown {
		t.perhaps = slices.DeleteFunc(slices.Clone(t.perhaps), func(other *node) bool { return other == n })
	}
	switch {
	case a.outcome == t.wanted:
		first := t.of[t.wanted] == 1
		t.oneFence = first || t.oneFence && a.fence == t.fence
		t.fence, t.left = max(t.fence, a.fence), max(t.left, a.left)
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

// failure says why a majority did not give the wanted answer.
func (t *tally) failure(ctx context.Context) error {
	switch {
	case t.of[outcomeBusy] > 0 && t.of[outcomeBusy]+t.of[outcomeHeld] >= t.quorum():
		return ErrBusy
	case ctx.Err() != nil:
		return fmt.Errorf("%w: %w", ErrUnknown, ctx.Err())
	case t.of[outcomeUnknown] > 0:
		return fmt.Errorf("%w: %w", ErrUnknown, t.err)
	case t.of[outcomeRestarted] > 0:
		return fmt.Errorf("%w: %d of %d servers started less than a TTL ago and cannot vote", ErrUnavailable, t.of[outcomeRestarted], t.nodes)
	case t.err != nil:
		return fmt.Errorf("%w: %w", ErrUnavailable, t.err)
	}
	return ErrUnavailable
}

// newOwner names one attempt to take a lock.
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
