package lock

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/servertime"
	"github.com/go-nearside/nearside/internal/slot"
	"github.com/go-nearside/nearside/internal/transport"
)

//go:embed lua/prelude.lua
var preludeLua string

//go:embed lua/acquire.lua
var acquireLua string

//go:embed lua/renew.lua
var renewLua string

//go:embed lua/release.lua
var releaseLua string

//go:embed lua/look.lua
var lookLua string

//go:embed lua/free.lua
var freeLua string

//go:embed lua/job.lua
var jobLua string

//go:embed lua/external_fence.lua
var externalFenceLua string

var (
	acquireScript = transport.NewScriptOf(3, "acquire", preludeLua+acquireLua).Repeatable()
	renewScript   = transport.NewScriptOf(3, "renew", preludeLua+renewLua).Repeatable()
	releaseScript = transport.NewScriptOf(3, "release", preludeLua+releaseLua)
	lookScript    = transport.NewScriptOf(3, "look", preludeLua+lookLua).Repeatable()
	freeScript    = transport.NewScriptOf(3, "free", preludeLua+freeLua).Repeatable()
	jobScript     = transport.NewScriptOf(4, "job", preludeLua+jobLua).Repeatable()

	externalFenceScript = transport.NewScriptOf(3, "external fence", preludeLua+externalFenceLua).Repeatable()
)

// outcome is what came of a call.
type outcome uint8

const (
	outcomeUnknown   outcome = iota // there was no answer: the call may have had an effect, or may have it later
	outcomeRefused                  // the call had no effect
	outcomeHeld                     // the owner has the lock
	outcomeBusy                     // another owner has it
	outcomeTaken                    // another owner has it, and it was ours
	outcomeMissing                  // nobody has it
	outcomeEnded                    // the owner had it before
	outcomeLate                     // the call may be an old one: try again with the time of the answer
	outcomeRestarted                // the server may have forgotten who has it
	outcomes
)

// words are the outcomes as the scripts say them.
var words = map[string]outcome{
	"held": outcomeHeld, "busy": outcomeBusy, "taken": outcomeTaken, "missing": outcomeMissing, "ended": outcomeEnded, "late": outcomeLate, "restarted": outcomeRestarted,
}

// answer is what one Redis says of a call.
type answer struct {
	outcome outcome
	fence   uint64
	left    time.Duration // the remaining TTL of a busy lock; the scripts define other uses
	detail  string        // defined by each script
	time    int64         // of the server
	sent    time.Time
	second  bool  // there was no answer to the first call
	err     error // of outcomeRefused and outcomeUnknown
}

// node is one Redis that knows locks.
type node struct {
	rdb          redis.UniversalClient
	calls        *transport.Client
	releases     releases
	clocks       []*servertime.Clock // one for all slots; of a cluster, whose nodes have clocks of their own, one for a part of them
	unresponsive atomic.Bool         // the last command got no reply
	slots        atomic.Bool         // the keys of a call have to share a slot, though the client is none of a cluster
}

func newNode(rdb redis.UniversalClient, budget time.Duration) *node {
	n := &node{rdb: rdb, releases: releases{more: make(chan struct{}, 1)}, calls: transport.New(rdb, budget), clocks: make([]*servertime.Clock, 1)}
	if _, cluster := rdb.(*redis.ClusterClient); cluster {
		n.clocks = make([]*servertime.Clock, 16)
	}
	for i := range n.clocks {
		n.clocks[i] = servertime.NewClock()
	}
	return n
}

// clock is the clock of the server that has a lock.
func (n *node) clock(p place) *servertime.Clock { return n.clocks[p.slot*len(n.clocks)/slot.Count] }

// place is where a lock is stored: keys of one slot.
type place struct {
	name                string // as the user gave it
	lock, fence, result string
	floor               string // see lua/prelude.lua
	slot                int
	flight              bool // it is the lock of a flight

	ttl        time.Duration
	millis     string // the TTL as the scripts get it
	renewEvery time.Duration

	// Redlock only.
	minUptime string       // that a server needs to vote, in milliseconds
	ended     *atomic.Bool // the attempt was abandoned or released, so slow nodes must not retry it
}

// floorInSlot is the floor of the locks in one slot.
func (p place) floorInSlot() string { return p.floor + "{" + slot.Tag(slot.Of(p.lock)) + "}" }

// acquire requests a lock. The command carries its send time, so that a delayed copy has no effect.
// If Redis cannot rule out that it is such a copy, it is resent with a newer time; after three
// attempts the lock counts as busy.
func (n *node) acquire(ctx context.Context, p place, owner string, waits bool) (a answer) {
	sent := n.clock(p).Reading().Earliest // 0 if it is not known
	for range 3 {
		if p.ended != nil && p.ended.Load() { // after sent was taken, so a later release makes this command late
			return answer{outcome: outcomeEnded}
		}
		a = twice(ctx, func() answer {
			return n.send(ctx, acquireScript, p, p.floor, owner, p.millis, flag(waits), p.minUptime, strconv.FormatInt(sent, 10))
		})
		if a.outcome == outcomeHeld && a.left == unknownUptime {
			return n.checkUptime(ctx, p, a)
		}
		if a.outcome != outcomeLate {
			return a
		}
		sent = a.time
	}
	a.outcome = outcomeBusy
	return a
}

// renew gives a lock its whole TTL again, and a fence that is not below least.
func (n *node) renew(ctx context.Context, p place, owner string, least uint64) answer {
	return n.send(ctx, renewScript, p, p.floor, owner, p.millis, strconv.FormatUint(least, 10))
}

// release releases what an owner has. A result is left for the waiters.
func (n *node) release(ctx context.Context, r *release, channel string) answer {
	a := n.send(ctx, releaseScript, r.place, r.place.result, r.owner, channel, r.place.lock, r.result, transport.Millis(r.keep), r.replaces)
	if transport.PublishSeparately(a.detail) {
		_ = n.calls.Do(ctx, transport.NewCommand(ctx, "publish", channel, r.place.lock)) // waiters also poll
	}
	return a
}

// twice makes a call, and makes it once more if there is no answer: the scripts take a second call
// for the first.
func twice(ctx context.Context, call func() answer) answer {
	a := call()
	if ctx.Err() != nil {
		return a
	}
	if errors.Is(a.err, transport.ErrConnecting) || errors.Is(a.err, transport.ErrWaited) { // there may be a connection by now, or room
		return call()
	}
	if a.outcome != outcomeUnknown {
		return a
	}
	a = call()
	a.second = true
	if a.outcome == outcomeRefused { // that says nothing of the first call
		a.outcome = outcomeUnknown
	}
	return a
}

// send sends a call. One that takes or renews a lock may go twice; of a release the second answer
// would say that the lock was gone.
func (n *node) send(ctx context.Context, script *transport.Script, p place, args ...string) answer {
	all := [8]string{p.fence}
	slots := n.slots.Load()
	if copy(all[1:], args); slots && all[1] == p.floor {
		all[1] = p.floorInSlot()
	}
	command := script.Command(ctx, p.lock, all[:1+len(args)]...)
	a := answer{sent: time.Now()}
	var err error
	if script == releaseScript {
		err = n.calls.DoIgnoringBreaker(ctx, command)
	} else {
		err = n.calls.Repeat(ctx, command)
	}
	if err == nil {
		err = command.Err()
	}
	if transport.IsCrossSlot(err) && !slots {
		n.slots.Store(true)
		return n.send(ctx, script, p, args...)
	}
	n.unresponsive.Store(transport.Unknown(err))
	if err != nil {
		a.err = err
		if r, ok := transport.Diagnose(err); ok {
			a.err = fmt.Errorf("%v: %w", r, err)
		}
		if !transport.Unknown(err) || transport.DialFailed(err) {
			a.outcome = outcomeRefused
		}
		return a
	}
	reply, ok := command.Val().([]any)
	if ok = ok && len(reply) >= 4; ok {
		a.detail, _ = reply[len(reply)-1].(string)
		word, isWord := reply[0].(string)
		fence, isFence := reply[1].(int64)
		left, isLeft := reply[2].(int64)
		server, isTime := reply[3].(int64)
		ok = isWord && isFence && isLeft && isTime
		a.outcome, a.fence, a.left = words[word], uint64(fence), time.Duration(left)*time.Millisecond
		if a.time = server; ok && server != 0 {
			clock := n.clock(p)
			clock.Observe(server, clock.At(a.sent), clock.Now())
		}
	}
	if !ok || a.outcome == outcomeUnknown {
		a.err = fmt.Errorf("unexpected script reply %v", command.Val())
	}
	return a
}

// lasts reports whether an error will not go away by itself.
func lasts(err error) bool {
	if errors.Is(err, errFenceSource) {
		return true
	}
	switch transport.Classify(err) {
	case transport.Denied, transport.Unauthenticated, transport.WrongType, transport.Reply, transport.Closed:
		return true
	}
	return false
}
