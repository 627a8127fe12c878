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

// outcome classifies the result of a script call.
type outcome uint8

const (
	outcomeUnknown   outcome = iota // no reply; the call may have taken effect, or may do so later
	outcomeRefused                  // the call had no effect
	outcomeHeld                     // the caller holds the lock
	outcomeBusy                     // another owner holds the lock
	outcomeTaken                    // the caller lost the lock to another owner
	outcomeMissing                  // the lock is free
	outcomeEnded                    // this owner has already released the lock
	outcomeLate                     // the command may be a delayed copy; retry with the time of the reply
	outcomeRestarted                // the server may have lost the lock in a restart
	outcomes
)

// outcomeByName maps the scripts' status strings to outcomes.
var outcomeByName = map[string]outcome{
	"held": outcomeHeld, "busy": outcomeBusy, "taken": outcomeTaken, "missing": outcomeMissing, "ended": outcomeEnded, "late": outcomeLate, "restarted": outcomeRestarted,
}

// response is the parsed result of a script call on one node.
type response struct {
	outcome outcome
	fence   uint64
	left    time.Duration // the remaining TTL of a busy lock; the scripts define other uses
	detail  string        // defined by each script
	time    servertime.Server
	sent    time.Time
	second  bool  // the first call got no reply
	err     error // set for outcomeRefused and outcomeUnknown
}

// node is one Redis deployment that stores locks.
type node struct {
	calls        transport.Calls
	releases     releases
	first        firstServers
	clocks       []*servertime.Clock // one, or one per slot range for a cluster, whose servers have different clocks
	unresponsive atomic.Bool         // the last command got no reply
}

func newNode(rdb redis.UniversalClient, budget time.Duration) *node {
	n := &node{releases: releases{more: make(chan struct{}, 1)}, calls: transport.New(rdb, budget), clocks: make([]*servertime.Clock, 1)}
	n.first.at = time.Now()
	if n.calls.Clustered() {
		n.clocks = make([]*servertime.Clock, 16)
	}
	for i := range n.clocks {
		n.clocks[i] = servertime.NewClock()
	}
	return n
}

// clock returns the clock estimate for the server that stores a lock.
func (n *node) clock(p lockSpec) *servertime.Clock { return n.clocks[p.slot*len(n.clocks)/slot.Count] }

// lockSpec holds the keys of a lock, which share a slot, and its timing.
type lockSpec struct {
	name                string // as passed by the caller
	lock, fence, result string
	floor               string // see lua/acquire.lua
	slot                int
	flight              bool // the lock belongs to a Flight

	ttl          time.Duration
	millis       string // ttl, formatted for the scripts
	renewEvery   time.Duration
	restartDelay string // in milliseconds; see restart.go

	// Redlock only.
	minUptime string       // the uptime that a server needs to vote, in milliseconds
	ended     *atomic.Bool // the attempt was abandoned or released, so slow nodes must not retry it
}

// floorInSlot returns the key of the fence floor for the lock's slot.
func (p lockSpec) floorInSlot() string { return p.floor + "{" + slot.Tag(slot.Of(p.lock)) + "}" }

// acquire requests a lock. The command carries its send time, so that a delayed copy has no effect.
// If Redis cannot rule out that it is such a copy, it is resent with a newer time; after three
// attempts the lock counts as busy.
func (n *node) acquire(ctx context.Context, p lockSpec, owner string, waits bool) (a response) {
	sent := n.clock(p).Reading().Earliest // 0 if it is not known
	for range 3 {
		if p.ended != nil && p.ended.Load() { // after sent was taken, so a later release makes this command late
			return response{outcome: outcomeEnded}
		}
		a = retryOnce(ctx, func() response {
			return n.send(ctx, acquireScript, p, p.floor, owner, p.millis, flag(waits), p.minUptime, sent.Text(), p.restartDelay, n.first.text(), n.first.age())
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

// renew resets a lock's TTL and raises its fence to at least minFence.
func (n *node) renew(ctx context.Context, p lockSpec, owner string, minFence uint64) response {
	return n.send(ctx, renewScript, p, p.floor, owner, p.millis, strconv.FormatUint(minFence, 10))
}

// release releases an owner's lock and stores its result, if any, for the waiters.
func (n *node) release(ctx context.Context, r *release, channel string) response {
	a := n.send(ctx, releaseScript, r.spec, r.spec.result, r.owner, channel, r.spec.lock, r.result, transport.Millis(r.keep), r.replaces)
	if transport.PublishSeparately(a.detail) {
		_ = n.calls.Do(ctx, transport.NewCommand(ctx, "publish", channel, r.spec.lock)) // waiters also poll
	}
	return a
}

// retryOnce repeats a call that got no reply. The scripts recognize a repeated call.
func retryOnce(ctx context.Context, call func() response) response {
	a := call()
	if ctx.Err() != nil {
		return a
	}
	if errors.Is(a.err, transport.ErrConnecting) || errors.Is(a.err, transport.ErrWaited) { // the call was not sent; a connection may be available now
		return call()
	}
	if a.outcome != outcomeUnknown {
		return a
	}
	a = call()
	a.second = true
	if a.outcome == outcomeRefused { // the first call may still have taken effect
		a.outcome = outcomeUnknown
	}
	return a
}

// send runs a script and parses its reply. The transport may resend any script but the release, whose second
// reply would wrongly report a lost lock.
func (n *node) send(ctx context.Context, script *transport.Script, p lockSpec, args ...string) response {
	all := [10]string{p.fence}
	multiKey := &n.calls.Topology().MultiKey
	crossSlot := multiKey.CrossSlot()
	copy(all[1:], args)
	if crossSlot && all[1] == p.floor {
		all[1] = p.floorInSlot()
	}
	command := script.Command(ctx, p.lock, all[:1+len(args)]...)
	a := response{sent: time.Now()}
	var err error
	if script == releaseScript {
		err = n.calls.DoIgnoringBreaker(ctx, command)
	} else {
		err = n.calls.Repeat(ctx, command)
	}
	if err == nil {
		err = command.Err()
	}
	if transport.IsCrossSlot(err) && !crossSlot {
		multiKey.Observe(err)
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
	ok = ok && len(reply) >= 4
	if ok {
		a.detail, _ = reply[len(reply)-1].(string)
		word, isWord := reply[0].(string)
		fence, isFence := reply[1].(int64)
		left, isLeft := reply[2].(int64)
		server, isTime := reply[3].(int64)
		ok = isWord && isFence && isLeft && isTime
		a.outcome = outcomeByName[word]
		a.fence = uint64(fence)
		a.left = time.Duration(left) * time.Millisecond
		a.time = servertime.Server(server)
		if ok && server != 0 {
			clock := n.clock(p)
			clock.Observe(a.time, clock.At(a.sent), clock.Now())
		}
	}
	if !ok || a.outcome == outcomeUnknown {
		a.err = fmt.Errorf("unexpected script reply %v", command.Val())
	}
	return a
}

// isPermanent reports whether retrying cannot fix an error.
func isPermanent(err error) bool {
	if errors.Is(err, errFenceSource) || errors.Is(err, transport.ErrEvicted) {
		return true
	}
	switch transport.Classify(err) {
	case transport.Denied, transport.Unauthenticated, transport.WrongType, transport.Reply, transport.Closed:
		return true
	}
	return false
}
