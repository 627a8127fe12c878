package cache_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// source is a fake database that counts its loads and can hold them at gates.
type source struct {
	mu    sync.Mutex
	rows  map[string]string // guarded by mu
	calls int               // guarded by mu
	gates []*gate           // guarded by mu; for future calls, in order
	err   error             // guarded by mu; if set, returned by every call
}

// put changes a row.
func (s *source) put(key, value string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.rows[key] = value
}

// fail makes future calls return an error.
func (s *source) fail(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.err = err
}

// loads returns how often the loader was called.
func (s *source) loads() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.calls
}

// hold makes the next ungated load wait after it has read its rows.
func (s *source) hold(t testing.TB) *gate {
	g := newGate(t)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.gates = append(s.gates, g)
	return g
}

// load is the loader of all instances of a world.
func (s *source) load(ctx context.Context, keys []string) (map[string]string, error) {
	rows, g, err := s.read(keys)
	if err != nil {
		return nil, err
	}
	if g != nil {
		if err := g.pass(ctx); err != nil {
			return nil, err
		}
	}
	return rows, ctx.Err()
}

func (s *source) read(keys []string) (map[string]string, *gate, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.calls++
	rows := map[string]string{}
	for _, key := range keys {
		if v, ok := s.rows[key]; ok {
			rows[key] = v
		}
	}
	if len(s.gates) == 0 {
		return rows, nil, s.err
	}
	g := s.gates[0]
	s.gates = s.gates[1:]
	return rows, g, s.err
}

// gate blocks a goroutine until the test opens it.
type gate struct {
	reached, opened chan struct{}
	open            func() // idempotent
}

func newGate(t testing.TB) *gate {
	g := &gate{reached: make(chan struct{}), opened: make(chan struct{})}
	g.open = sync.OnceFunc(func() { close(g.opened) })
	t.Cleanup(g.open)
	return g
}

// await waits until a goroutine has reached the gate.
func (g *gate) await(t testing.TB, what string) {
	t.Helper()
	receive(t, what, g.reached)
}

// pass blocks until the gate opens.
func (g *gate) pass(ctx context.Context) error {
	close(g.reached)
	select {
	case <-g.opened:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// valve is a go-redis hook that holds commands, either before they are sent or before their reply is
// returned. A test can thus order the events in Redis and in the process.
//
// With a plain *redis.Client, hooks do not receive the caller's context, so commands are matched by
// their name and arguments.
type valve struct {
	mu    sync.Mutex
	holds []*commandGate // guarded by mu

	// A direct read runs in its caller's goroutine, where only a short socket deadline can interrupt it.
	// A hook has no such deadline, so a test that cancels a held read sets expireDirect. Direct reads then
	// time out, and the valve holds their queued repetitions.
	expireDirect atomic.Bool
	expired      atomic.Uint64 // the number of such reads
}

// expires waits for the deadline of a direct read, if those are to time out.
func (v *valve) expires(ctx context.Context, cmd redis.Cmder) bool {
	deadline, ok := ctx.Deadline()
	if !v.expireDirect.Load() || !ok || time.Until(deadline) > time.Second || !aRead(ctx, cmd) {
		return false
	}
	v.expired.Add(1)
	<-ctx.Done()
	return true
}

// commandGate is a gate for the first matching command.
type commandGate struct {
	*gate
	after bool
	match func(ctx context.Context, cmd redis.Cmder) bool
}

// before holds the next matching command before it is sent.
func (v *valve) before(t testing.TB, match func(context.Context, redis.Cmder) bool) *commandGate {
	return v.add(&commandGate{gate: newGate(t), match: match})
}

// after holds the reply to the next matching command.
func (v *valve) after(t testing.TB, match func(context.Context, redis.Cmder) bool) *commandGate {
	return v.add(&commandGate{gate: newGate(t), match: match, after: true})
}

func (v *valve) add(h *commandGate) *commandGate {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.holds = append(v.holds, h)
	return h
}

func (v *valve) releaseAll() {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, h := range v.holds {
		h.open()
	}
	v.holds = nil
}

// pass holds a round trip at the first gate that matches one of its commands.
func (v *valve) pass(ctx context.Context, after bool, cmds ...redis.Cmder) {
	v.mu.Lock()
	at := slices.IndexFunc(v.holds, func(h *commandGate) bool {
		return h.after == after && slices.ContainsFunc(cmds, func(cmd redis.Cmder) bool {
			return (!after || executed(cmd)) && h.match(ctx, cmd)
		})
	})
	if at < 0 {
		v.mu.Unlock()
		return
	}
	h := v.holds[at]
	v.holds = slices.Delete(v.holds, at, at+1)
	v.mu.Unlock()
	_ = h.pass(context.WithoutCancel(ctx))
}

// executed reports whether a command has its final reply. The cache repeats a command whose script was
// unknown, and a direct read that timed out.
func executed(cmd redis.Cmder) bool {
	var reply redis.Error
	return cmd.Err() == nil || errors.As(cmd.Err(), &reply) && !redis.HasErrorPrefix(reply, "NOSCRIPT")
}

// DialHook does nothing.
func (v *valve) DialHook(next redis.DialHook) redis.DialHook { return next }

// ProcessHook holds single commands.
func (v *valve) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		if v.expires(ctx, cmd) {
			return ctx.Err()
		}
		v.pass(ctx, false, cmd)
		err := next(ctx, cmd)
		cmd.SetErr(err) // go-redis sets it only after the hooks
		v.pass(ctx, true, cmd)
		return err
	}
}

// ProcessPipelineHook holds pipelines.
func (v *valve) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		v.pass(ctx, false, cmds...)
		err := next(ctx, cmds)
		v.pass(ctx, true, cmds...)
		return err
	}
}

// aRead matches reads of values.
func aRead(_ context.Context, cmd redis.Cmder) bool {
	return cmd.Name() == "get" || cmd.Name() == "mget"
}

// aScript matches all commands but reads: leases, fills and deletes.
func aScript(_ context.Context, cmd redis.Cmder) bool {
	return cmd.Name() == "evalsha" || cmd.Name() == "eval" || cmd.Name() == "set"
}

// stringArgs returns the string arguments of a command. A plain client's commands pass some by reference.
func stringArgs(cmd redis.Cmder) (all []string) {
	for _, arg := range cmd.Args() {
		switch arg := arg.(type) {
		case string:
			all = append(all, arg)
		case *string:
			all = append(all, *arg)
		}
	}
	return all
}

// holds reports whether text is among the arguments of a command.
func holds(cmd redis.Cmder, text string) bool { return slices.Contains(stringArgs(cmd), text) }

// scriptOn matches the leases, fills and deletes of a key.
func (i *instance) scriptOn(t testing.TB, key string) func(context.Context, redis.Cmder) bool {
	physical := i.PhysicalKey(t, key)
	return func(ctx context.Context, cmd redis.Cmder) bool { return aScript(ctx, cmd) && holds(cmd, physical) }
}

// deleteOf matches the deletes of a key.
func (i *instance) deleteOf(t testing.TB, key string) func(context.Context, redis.Cmder) bool {
	physical, digest := i.PhysicalKey(t, key), cache.DeleteDigest()
	return func(_ context.Context, cmd redis.Cmder) bool { return holds(cmd, digest) && holds(cmd, physical) }
}

const (
	// fastHeartbeat makes a bus detect silence within half a second. With less, a stall of the machine causes gaps.
	fastHeartbeat = 150 * time.Millisecond
	// slowHeartbeat is longer than any test, so a bus detects only connection errors.
	slowHeartbeat = time.Minute
)

// withHeartbeat enables the bus. Local entries outlive any test, so only the bus can invalidate them.
func withHeartbeat(every time.Duration) func(*setup) {
	return func(s *setup) {
		s.config.Heartbeat, s.config.DegradedTTL = every, time.Hour
		s.policy.TTL, s.policy.LocalTTL = time.Hour, time.Hour
	}
}

// awaitBusDown waits until the instance's bus is no longer live, and the cache has handled the gap that follows.
func (i *instance) awaitBusDown(t testing.TB) {
	t.Helper()
	eventually(t, "the bus is down", func() bool { return !i.client.Bus().Live() && !i.TrustsEpoch() })
}

// awaitLocal returns when the local tier of an instance holds a value.
func (i *instance) awaitLocal(t testing.TB, key, want string) {
	t.Helper()
	eventually(t, "the local tier holds "+want, func() bool {
		r, err := i.GetResult(t.Context(), key)
		return r.Value == want && r.Tier == cache.TierLocal && err == nil
	})
}

// awaitValue waits until an instance serves a value, and checks that it keeps doing so.
func (i *instance) awaitValue(t testing.TB, key, want string) {
	t.Helper()
	last := ""
	if !redistest.Within(10*time.Second, func() bool { last, _ = i.Get(t.Context(), key); return last == want }) {
		t.Fatalf("%q is %s after 10 s, want %s: %+v", key, last, want, i.client.Bus().Health())
	}
	for range 3 {
		i.mustGet(t, key, want)
	}
}

// change writes a row and invalidates it through an instance.
func (w *world) change(t testing.TB, by *instance, key, value string) {
	t.Helper()
	w.put(key, value)
	mustDo(t, by.Invalidate(t.Context(), key))
}

// awaitLive waits until the instance's bus is live.
func (i *instance) awaitLive(t testing.TB) {
	t.Helper()
	eventually(t, "the bus is live", i.client.Bus().Live)
}

// awaitBeats waits for n heartbeats. A publisher stops announcing its sequence number after a few, so any
// missed message has been detected by then.
func (i *instance) awaitBeats(t testing.TB, n int) {
	t.Helper()
	for range n {
		last := i.client.Bus().Health().LastBeat
		eventually(t, "a heartbeat", func() bool { return i.client.Bus().Health().LastBeat.After(last) })
	}
}
