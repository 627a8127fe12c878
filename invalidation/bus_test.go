package invalidation_test

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/invalidation"
)

// listener records the calls of a handler.
type listener struct {
	mu     sync.Mutex
	keys   []string
	gaps   []string
	change chan struct{}
}

// listen subscribes a listener. It may miss the gap of the first subscription, which runs in the background.
func listen(t *testing.T, bus *invalidation.Bus, name string) *listener {
	t.Helper()
	l := &listener{change: make(chan struct{}, 1)}
	note := func(f func()) {
		l.mu.Lock()
		f()
		l.mu.Unlock()
		select {
		case l.change <- struct{}{}:
		default:
		}
	}
	stop := bus.Subscribe(name, invalidation.Handler{
		Keys: func(keys []string) { note(func() { l.keys = append(l.keys, slices.Clone(keys)...) }) },
		Gap:  func(cause string) { note(func() { l.gaps = append(l.gaps, cause) }) },
	})
	t.Cleanup(stop)
	return l
}

// await waits until the recorded calls satisfy ok.
func (l *listener) await(t *testing.T, what string, ok func(keys, gaps []string) bool) {
	t.Helper()
	deadline := time.After(15 * time.Second)
	again := time.NewTicker(5 * time.Millisecond) // ok may also depend on state that changes without a call
	defer again.Stop()
	for {
		l.mu.Lock()
		satisfied := ok(l.keys, l.gaps)
		keys, gaps := slices.Clone(l.keys), slices.Clone(l.gaps)
		l.mu.Unlock()
		if satisfied {
			return
		}
		select {
		case <-l.change:
		case <-again.C:
		case <-deadline:
			t.Fatalf("%s did not happen: keys %v, gaps %v", what, keys, gaps)
		}
	}
}

// openBus opens a bus for which a stall of the machine causes no gap.
func openBus(t *testing.T, rdb redis.UniversalClient, namespace string) *invalidation.Bus {
	t.Helper()
	return openBusWithSilence(t, rdb, namespace, 10*time.Second)
}

func openBusWithSilence(t *testing.T, rdb redis.UniversalClient, namespace string, silence time.Duration) *invalidation.Bus {
	t.Helper()
	bus, err := invalidation.Open(rdb, invalidation.Config{Namespace: namespace, Heartbeat: 30 * time.Millisecond, Silence: silence, Budget: min(silence, time.Second)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := bus.Close(); err != nil {
			t.Error(err)
		}
	})
	return bus
}

func TestPublish_ReachesOnlyOtherBuses(t *testing.T) {
	server := redistest.Shared(t)
	namespace := server.Prefix(t)
	a, b := openBus(t, server.Client(t), namespace), openBus(t, server.Client(t), namespace)
	la, lb := listen(t, a, "user"), listen(t, b, "user")
	other := listen(t, b, "order")
	la.await(t, "the subscription of a", func(_, _ []string) bool { return a.Live() })
	lb.await(t, "the subscription of b", func(_, _ []string) bool { return b.Live() })
	if err := a.Publish(context.Background(), "user", "1", "", "\x00"); err != nil {
		t.Fatal(err)
	}
	lb.await(t, "the message", func(keys, _ []string) bool { return slices.Equal(keys, []string{"1", "", "\x00"}) })
	if err := b.Publish(context.Background(), "user", "2"); err != nil {
		t.Fatal(err)
	}
	la.await(t, "the reply, but not its own message", func(keys, _ []string) bool { return slices.Equal(keys, []string{"2"}) })
	if len(other.keys) > 0 {
		t.Errorf("another name got %v", other.keys)
	}
}

func TestGap_DetectedWithinSilenceTimeout(t *testing.T) {
	server := redistest.Start(t)
	proxy := redistest.NewProxy(t, server.Addr())
	proxy.Only("subscribe")
	bus := openBusWithSilence(t, server.Client(t, func(o *redis.Options) { o.Addr = proxy.Addr() }), "gap", time.Second)
	l := listen(t, bus, "user")
	for _, fault := range []struct {
		name  string
		cause string
		begin func()
		end   func()
	}{
		{"killed by the server", "error", func() { server.KillClients(t, "pubsub") }, func() {}},
		{"cut by the network", "error", func() { proxy.Cut() }, func() {}},
		{"a black hole", "silence", proxy.BlackHole, func() { proxy.Heal() }},
		{"frozen", "silence", func() { proxy.Freeze(redistest.ToClient) }, proxy.Thaw},
		{"a stopped server", "silence", func() { server.Pause(t) }, func() { server.Resume(t) }},
	} {
		t.Run(fault.name, func(t *testing.T) {
			l.await(t, "a live subscription", func(_, _ []string) bool { return bus.Live() })
			l.mu.Lock()
			before := len(l.gaps)
			l.mu.Unlock()
			began := time.Now()
			fault.begin()
			l.await(t, "a gap", func(_, gaps []string) bool { return slices.Contains(gaps[before:], fault.cause) })
			t.Logf("known after %v", time.Since(began))
			fault.end()
			l.await(t, "a new subscription", func(_, gaps []string) bool {
				return gaps[len(gaps)-1] == invalidation.CauseSubscribed && bus.Live()
			})
		})
	}
}

func TestBus_HandlesMalformedNewerAndMissingMessages(t *testing.T) {
	server := redistest.Shared(t)
	bus := openBus(t, server.Client(t), server.Prefix(t))
	l := listen(t, bus, "user")
	l.await(t, "a live subscription", func(_, _ []string) bool { return bus.Live() })
	publish := func(payload string) {
		t.Helper()
		if err := server.Admin().Publish(t.Context(), bus.Channel(), payload).Err(); err != nil {
			t.Fatal(err)
		}
	}
	publish("what is this?")
	l.await(t, "a malformed message is counted", func(_, gaps []string) bool { return bus.Health().Malformed == 1 })
	publish("\x9fNB2 from the next release")
	l.await(t, "a message of a newer release is a gap", func(_, gaps []string) bool { return slices.Contains(gaps, invalidation.CauseNewer) })
	first := bus.Health().LastBeat // announcements in the first heartbeat are treated as old
	l.await(t, "another heartbeat", func(_, _ []string) bool { return bus.Health().LastBeat.Sub(first) > 100*time.Millisecond })
	publish(invalidation.Forge())
	l.await(t, "a missing number is a gap", func(_, gaps []string) bool { return slices.Contains(gaps, invalidation.CauseMissing) })
	h := bus.Health()
	if !h.Live || h.Gaps[invalidation.CauseMissing] != 1 || h.Gaps[invalidation.CauseSubscribed] != 1 || h.Problem != nil {
		t.Errorf("%+v; want no connection gap", h)
	}
	l.await(t, "a heartbeat", func(_, _ []string) bool { return !bus.Health().LastBeat.IsZero() && bus.Health().Lag > 0 })
}

func TestGap_ReportedAfterServerRestart(t *testing.T) {
	server := redistest.Start(t)
	bus := openBus(t, server.Client(t), "restart")
	l := listen(t, bus, "user")
	l.await(t, "a live subscription", func(_, _ []string) bool { return bus.Live() })
	server.Kill(t)
	l.await(t, "a gap", func(_, gaps []string) bool { return slices.Contains(gaps, invalidation.CauseError) && !bus.Live() })
	server.StartAgain(t)
	l.await(t, "a live subscription", func(_, _ []string) bool { return bus.Live() })
}

func TestBus_ReportsMissingPermissions(t *testing.T) {
	server := redistest.Start(t)
	if err := server.Admin().Do(t.Context(), "acl", "setuser", "silent", "on", ">x", "~*", "+@all", "resetchannels").Err(); err != nil {
		t.Fatal(err)
	}
	var log redistest.Log
	bus, err := invalidation.Open(server.Client(t, func(o *redis.Options) { o.Username, o.Password = "silent", "x" }), invalidation.Config{
		Heartbeat: 30 * time.Millisecond,
		Logger:    slog.New(slog.NewTextHandler(&log, nil)),
	})
	if err != nil {
		t.Fatal(err)
	}
	defer bus.Close()
	l := listen(t, bus, "user")
	l.await(t, "a warning that names the channels", func(_, _ []string) bool {
		return strings.Contains(log.String(), "&nearside:b:* ~nearside:b:*") && bus.Health().Problem != nil
	})
	if bus.Live() {
		t.Error("a bus without permissions is live")
	}
}

func TestBus_RejectsInvalidArguments(t *testing.T) {
	rdb := redistest.Shared(t).Client(t)
	var none *redis.Client
	if _, err := invalidation.Open(none, invalidation.Config{}); err == nil {
		t.Error("a nil client was accepted")
	}
	for _, config := range []invalidation.Config{
		{Heartbeat: time.Millisecond}, {Heartbeat: -1}, {Silence: time.Millisecond}, {Budget: -1},
	} {
		if _, err := invalidation.Open(rdb, config); !errors.As(err, new(*invalidation.ConfigError)) {
			t.Errorf("%+v: %v", config, err)
		}
	}
	bus := openBus(t, rdb, redistest.Shared(t).Prefix(t))
	if err := bus.Publish(t.Context(), "user", strings.Repeat("x", 64<<10)); err == nil {
		t.Error("an oversized key was accepted")
	}
}

// TestBus_HeartbeatCostIsLinear checks that the heartbeats of n buses cause n deliveries rather than n*n.
func TestBus_HeartbeatCostIsLinear(t *testing.T) {
	const n = 10
	server := redistest.Start(t)
	rdb := server.Client(t, func(o *redis.Options) { o.PoolSize = 2 * n })
	var buses []*invalidation.Bus
	for range n {
		buses = append(buses, openBus(t, rdb, "quiet"))
	}
	l := listen(t, buses[0], "user")
	all := func(_, _ []string) bool {
		return !slices.ContainsFunc(buses, func(b *invalidation.Bus) bool { return !b.Live() || b.Health().LastBeat.IsZero() })
	}
	l.await(t, "all are live", all)
	receivers, err := server.Admin().PubSubNumSub(t.Context(), buses[0].Channel()).Result()
	if err != nil || receivers[buses[0].Channel()] != n {
		t.Fatalf("%v receivers, %v; want %d", receivers, err, n)
	}
	own, err := server.Admin().PubSubChannels(t.Context(), buses[0].Channel()+":[0-9a-f]*").Result()
	if err != nil || len(own) != n {
		t.Fatalf("%d channels for heartbeats, %v; want %d, each with one receiver", len(own), err, n)
	}
	for _, b := range buses {
		if h := b.Health(); h.Received != 0 || h.Malformed != 0 {
			t.Errorf("a quiet bus received %+v", h)
		}
	}
}

// TestBus_NotLiveWithHiddenDatabase checks that a bus does not report itself live if its client hides the
// database number, which is part of the channel's name.
func TestBus_NotLiveWithHiddenDatabase(t *testing.T) {
	server := redistest.Shared(t)
	for number, live := range map[int]bool{0: true, 1: false} {
		rdb := server.Client(t, func(o *redis.Options) { o.DB = number })
		bus := openBus(t, struct{ redis.UniversalClient }{rdb}, server.Prefix(t))
		l := listen(t, bus, "user")
		l.await(t, "the database is checked and the bus has subscribed", func(_, gaps []string) bool {
			h := bus.Health()
			return !h.LastBeat.IsZero() && bus.Live() == live && (h.Problem == nil) == live
		})
	}
}

func TestGap_ReportedOnClose(t *testing.T) {
	server := redistest.Shared(t)
	bus := openBus(t, server.Client(t), server.Prefix(t))
	l := listen(t, bus, "user")
	l.await(t, "a live subscription", func(_, _ []string) bool { return bus.Live() })
	for range 2 {
		if err := bus.Close(); err != nil {
			t.Error(err)
		}
	}
	if n := len(l.gaps); n == 0 || l.gaps[n-1] != invalidation.CauseClosed || bus.Health().Gaps[invalidation.CauseClosed] != 1 {
		t.Errorf("gaps %v; want exactly one final gap from Close", l.gaps)
	}
	if h := bus.Health(); h.Live || bus.Live() || time.Since(h.Since) > time.Minute {
		t.Errorf("%+v after Close", h)
	}
	if err := bus.Publish(t.Context(), "user", "1"); !errors.Is(err, invalidation.ErrClosed) {
		t.Errorf("Publish after Close: %v", err)
	}
}

func TestBus_NilReceivesNothing(t *testing.T) {
	var bus *invalidation.Bus
	if err := bus.Close(); bus.Live() || bus.Health().Live || bus.Health().Problem == nil || err != nil {
		t.Errorf("%+v, %v", bus.Health(), err)
	}
}

// TestPublish_CanceledCallCausesNoGap checks that a call whose context has already ended consumes no sequence
// number.
func TestPublish_CanceledCallCausesNoGap(t *testing.T) {
	server := redistest.Shared(t)
	namespace := server.Prefix(t)
	a, b := openBus(t, server.Client(t), namespace), openBus(t, server.Client(t), namespace)
	l := listen(t, b, "user")
	l.await(t, "both buses are live", func(_, _ []string) bool { return a.Live() && b.Live() })
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if err := a.Publish(ended, "user", "1"); !errors.Is(err, context.Canceled) {
		t.Errorf("with an ended context: %v", err)
	}
	if err := a.Publish(t.Context(), "user", "2"); err != nil {
		t.Fatal(err)
	}
	from := b.Health().LastBeat
	l.await(t, "the second message and its announcement", func(keys, _ []string) bool {
		return slices.Equal(keys, []string{"2"}) && b.Health().LastBeat.Sub(from) > 200*time.Millisecond
	})
	if n := b.Health().Gaps[invalidation.CauseMissing]; n != 0 {
		t.Errorf("%d messages are missing", n)
	}
}
