package lock

import (
	"context"
	"strconv"
	"strings"
	"time"
)

// State is the state of a lock in Redis.
type State struct {
	Held bool
	// Fence is the holder's fencing token, or the last holder's for ten seconds after the release. It
	// is 0 if unknown. With Redlock and no FenceSource, it may be higher than the holder's.
	Fence uint64
	Left  time.Duration // until the lock expires, unless it is renewed
}

// Look returns the state of a lock without acquiring it. The state may change at any time. If holders
// log their fences, the fence identifies the holder.
func (l *Locker) Look(ctx context.Context, name string) (State, error) {
	p, err := l.spec("", name)
	var state State
	if err == nil {
		state, _, err = l.look(ctx, p)
	}
	if err != nil {
		return State{}, opError("look at", name, err)
	}
	return state, nil
}

// look also returns the owners that it found, which can be several with Redlock.
func (l *Locker) look(ctx context.Context, p lockSpec) (state State, owners []string, err error) {
	if l.open.Err() != nil {
		return state, nil, ErrClosed
	}
	count := l.broadcast(ctx, outcomeBusy, func(ctx context.Context, n *node) response {
		return retryOnce(ctx, func() response { return n.send(ctx, lookScript, p, p.externalFence()) })
	})
	// One failure and one free node rule out a holder before the last reply can confirm it.
	for !count.agreed && count.of[outcomeMissing] < count.quorum() && count.missing > 0 && ctx.Err() == nil {
		select {
		case r := <-count.pending:
			count.add(r.node, r.response)
		case <-ctx.Done():
		}
	}
	if !count.agreed && count.of[outcomeMissing] < count.quorum() {
		return state, nil, count.failure(ctx)
	}
	for _, r := range count.replies {
		owner, external, _ := strings.Cut(r.detail, " ")
		if owner != "" {
			owners = append(owners, owner)
		}
		if l.options.FenceSource != nil {
			r.fence, _ = strconv.ParseUint(external, 10, 64)
		}
		if owner != "" || !count.agreed {
			state.Fence = max(state.Fence, r.fence)
		}
	}
	state.Held = count.agreed
	if state.Held {
		state.Left = count.left
	}
	return state, owners, nil
}

// Free removes a lock from its current holder, for an operator who knows that the holder is dead or
// hung, and reports whether there was one. It never affects a later holder, even if a command is
// retried. The freed holder may keep working until its next renewal; its successor has a higher fence.
func (l *Locker) Free(ctx context.Context, name string) (held bool, err error) {
	p, err := l.spec("", name)
	var state State
	var owners []string
	if err == nil {
		state, owners, err = l.look(ctx, p)
	}
	if err != nil && !strings.Contains(err.Error(), "is not a lock") { // such a key can be freed too; see lua/look.lua
		return false, opError("free", name, err)
	}
	count := l.broadcast(ctx, outcomeMissing, func(ctx context.Context, n *node) response {
		return retryOnce(ctx, func() response {
			return n.send(ctx, freeScript, p, p.floor, l.channel, p.lock, strings.Join(owners, " "))
		})
	})
	if !count.agreed {
		return false, opError("free", name, count.failure(ctx))
	}
	return state.Held || len(owners) == 0 && count.left > 0, nil
}
