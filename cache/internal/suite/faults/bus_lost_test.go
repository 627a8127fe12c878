package faults

import (
	"fmt"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// In these tests, B holds entries, A invalidates them, and B's subscription is faulty. On a busy machine, a
// late heartbeat can discard B's entries, so the tests poll for the entry and then for the new value.

// withProxiedBus returns an instance whose subscription goes through a separate proxy.
func withProxiedBus(t testing.TB, w *World, beat time.Duration, change ...func(*Setup)) (*Instance, *redistest.Proxy) {
	t.Helper()
	proxy := redistest.NewProxy(t, w.Server.Addr())
	proxy.Only("subscribe")
	return w.Instance(t, append([]func(*Setup){Through(proxy), WithHeartbeat(beat)}, change...)...), proxy
}

// Messages are lost while a subscriber reconnects, so its earlier local entries must not be served afterward.
func TestBus_InvalidationDuringReconnectTakesEffect(t *testing.T) {
	w := NewWorldOn(t, redistest.Start(t))
	a, b := w.Instance(t, WithHeartbeat(FastHeartbeat)), w.Instance(t, WithHeartbeat(FastHeartbeat))
	value := func(n int) string { return fmt.Sprintf("value-%d", n) }
	const rounds = 20
	w.Put("k", value(0))
	before := b.Gaps()
	for n := range rounds {
		b.AwaitLive(t)
		b.AwaitLocal(t, "k", value(n))
		w.Server.KillClients(t, "pubsub")
		w.Change(t, a, "k", value(n+1))
		b.AwaitValue(t, "k", value(n+1))
	}
	if n := b.Gaps() - before; n < rounds {
		t.Errorf("%d gaps are counted in %d losses", n, rounds)
	}
	t.Run("the server is down meanwhile", func(t *testing.T) {
		b.AwaitLive(t)
		b.AwaitLocal(t, "k", value(rounds))
		w.Server.Kill(t)
		w.Put("k", V2)
		b.AwaitBusDown(t)
		w.Server.StartAgain(t)
		b.AwaitValue(t, "k", V2)
		b.AwaitLive(t)
		b.MustGet(t, "k", V2)
	})
}

// A subscription can be dead while its connection stays open. Heartbeats must detect that within three
// intervals.
func TestBus_HalfOpenConnectionIsReplaced(t *testing.T) {
	w := NewWorld(t)
	a := w.Instance(t, WithHeartbeat(FastHeartbeat))
	b, proxy := withProxiedBus(t, w, FastHeartbeat)
	w.Put("k", V1)
	b.AwaitLive(t)
	b.AwaitLocal(t, "k", V1)
	proxy.BlackHole()
	w.Change(t, a, "k", V2)
	b.AwaitValue(t, "k", V2)
	b.AwaitBusDown(t)
	if h := b.Client.Bus().Health(); h.Live || h.Gaps["silence"] == 0 {
		t.Errorf("%+v; want a silence gap", h)
	}
	proxy.Heal()
	b.AwaitLive(t)
	b.AwaitLocal(t, "k", V2)
	w.Change(t, a, "k", V3)
	b.AwaitValue(t, "k", V3)
}

// A disconnected subscriber can miss any invalidation, so a gap invalidates all of its local entries.
func TestBus_InvalidationDuringAGapTakesEffect(t *testing.T) {
	w := NewWorld(t)
	a := w.Instance(t, WithHeartbeat(FastHeartbeat))
	b, proxy := withProxiedBus(t, w, FastHeartbeat)
	w.Put("k", V1)
	b.AwaitLive(t)
	b.AwaitLocal(t, "k", V1)
	proxy.BlackHole() // for future subscriptions
	proxy.Cut()
	b.AwaitBusDown(t)
	w.Change(t, a, "k", V2)
	b.AwaitValue(t, "k", V2) // the gap discards earlier entries

	b.AwaitLocal(t, "k", V2)
	w.Change(t, a, "k", V3)
	b.AwaitValue(t, "k", V3) // without a bus, the entry is reread after one heartbeat
	w.Change(t, a, "k", V1)
	proxy.Heal()
	b.AwaitLive(t)
	b.MustGet(t, "k", V1) // resubscribing discards the entries cached during the outage
}

// With a half-open subscription, a process could serve old values indefinitely. Heartbeats bound that time.
func TestBus_HalfOpenSubscriptionBoundsStaleness(t *testing.T) {
	t.Run("a missing heartbeat ends it", func(t *testing.T) {
		w := NewWorld(t)
		a := w.Instance(t, WithHeartbeat(FastHeartbeat))
		b, proxy := withProxiedBus(t, w, FastHeartbeat)
		w.Put("k", V1)
		b.AwaitLive(t)
		b.AwaitLocal(t, "k", V1)
		proxy.Freeze(redistest.ToClient) // requests arrive, but replies do not
		w.Change(t, a, "k", V2)
		b.AwaitValue(t, "k", V2)
		proxy.Thaw()
		b.AwaitLive(t)
		b.MustGet(t, "k", V2) // even after the delayed messages arrive
	})
	t.Run("LocalTTL ends it, if no beat is due", func(t *testing.T) {
		w := NewWorld(t)
		a := w.Instance(t, WithHeartbeat(FastHeartbeat))
		b, proxy := withProxiedBus(t, w, SlowHeartbeat, LocalTTL(300*time.Millisecond))
		w.Put("k", V1)
		b.AwaitLive(t)
		b.AwaitLocal(t, "k", V1)
		proxy.BlackHole()
		w.Change(t, a, "k", V2)
		b.AwaitValue(t, "k", V2)
		if !b.Client.Bus().Live() {
			t.Error("the bus detected the fault, so LocalTTL was not tested")
		}
		proxy.Heal()
	})
}

// A value that was read before the subscription was confirmed may have missed its invalidation, so it must
// not be served after the confirmation.
func TestBus_SubscriptionDiscardsEarlierEntries(t *testing.T) {
	t.Run("cached before the confirmation", func(t *testing.T) {
		w := NewWorld(t)
		a := w.Instance(t, WithHeartbeat(FastHeartbeat))
		proxy := redistest.NewProxy(t, w.Server.Addr())
		proxy.DelayMatching("subscribe", time.Hour)
		b := w.Instance(t, Through(proxy), WithHeartbeat(SlowHeartbeat))
		w.Put("k", V1)
		b.AwaitLocal(t, "k", V1)
		w.Change(t, a, "k", V2)
		a.AwaitBeats(t, 7)
		if b.Client.Bus().Live() {
			t.Fatal("the subscription was confirmed too early")
		}
		proxy.DelayMatching("subscribe", 0)
		b.AwaitValue(t, "k", V2)
		b.AwaitLive(t)
	})
	t.Run("read before the confirmation and cached after it", func(t *testing.T) {
		w := NewWorld(t)
		a := w.Instance(t, WithHeartbeat(FastHeartbeat))
		proxy := redistest.NewProxy(t, w.Server.Addr())
		proxy.DelayMatching("subscribe", time.Hour)
		b := w.Instance(t, Through(proxy), WithHeartbeat(SlowHeartbeat), Valved)
		MustDo(t, a.Set(t.Context(), "k", V1))
		reply := b.Valve.After(t, ARead)
		first := b.StartGet(t.Context(), "k")
		reply.Await(t, "the reply of Redis")
		w.Change(t, a, "k", V2)
		proxy.DelayMatching("subscribe", 0)
		b.AwaitLive(t)
		reply.Open()
		Receive(t, "the first caller", first).OneOf(t, V1, V2)
		AwaitIdle(t, b.Client)
		b.MustGet(t, "k", V2)
	})
	t.Run("Redis is down at the start", func(t *testing.T) {
		w := NewWorldOn(t, redistest.Start(t))
		w.Server.Kill(t)
		quick := func(s *Setup) {
			s.Redis.DialerRetries, s.Config.ReadBudget, s.Config.WriteBudget = 1, 250*time.Millisecond, 250*time.Millisecond
		}
		w.Put("k", V1)
		b := w.Instance(t, WithHeartbeat(FastHeartbeat), quick)
		b.MustGet(t, "k", V1)
		w.Put("k", V2)
		w.Server.StartAgain(t)
		b.AwaitValue(t, "k", V2)
		b.AwaitLive(t)
		a := w.Instance(t, WithHeartbeat(FastHeartbeat))
		b.AwaitLocal(t, "k", V2)
		w.Change(t, a, "k", V3)
		b.AwaitValue(t, "k", V3)
	})
}

// loadAcrossAGap returns an instance that resubscribed during a load. The load is still held at the gate.
func loadAcrossAGap(t *testing.T) (a *Instance, load *Gate, answer <-chan Answer[string]) {
	t.Helper()
	w := NewWorldOn(t, redistest.Start(t))
	a = w.Instance(t, WithHeartbeat(FastHeartbeat))
	a.AwaitLive(t)
	w.Put("k", V1)
	load = w.Hold(t)
	answer = a.StartGet(t.Context(), "k")
	load.Await(t, "the load")
	w.MakeGap(t, a)
	return a, load, answer
}

func TestBus_GapDetachesFlights(t *testing.T) {
	a, load, first := loadAcrossAGap(t)
	second := a.StartGet(t.Context(), "k")
	Eventually(t, "the second caller starts a flight and waits for the first one's lease",
		func() bool { s := a.Stats(); return s.LeaseWaits == 1 && s.Joined == 0 })
	load.Open()
	Receive(t, "the first answer", first).Must(t, V1)
	Receive(t, "the second answer", second).Must(t, V1)
}

func TestRule5_GapInvalidatesReadsInFlight(t *testing.T) {
	a, load, first := loadAcrossAGap(t)
	load.Open()
	Receive(t, "the answer", first).Must(t, V1)
	AwaitIdle(t, a.Client)
	a.MustGetFrom(t, "k", V1, cache.TierRedis) // Redis accepted the fill, but the gap prevented a local copy
	a.MustGetFrom(t, "k", V1, cache.TierLocal)
}

// While the bus is down, a value from Redis stays local for one heartbeat. DegradedTTL applies only to values
// that were loaded without Redis.
func TestBus_ReadsUseRedisWhileDown(t *testing.T) {
	w := NewWorld(t)
	a := w.Instance(t, WithHeartbeat(FastHeartbeat))
	b, proxy := withProxiedBus(t, w, FastHeartbeat)
	w.Put("k", V1)
	b.AwaitLive(t)
	proxy.BlackHole()
	b.AwaitBusDown(t)
	for n := range 5 {
		value := fmt.Sprint("value-", n)
		w.Change(t, a, "k", value)
		b.AwaitValue(t, "k", value) // DegradedTTL is an hour here
	}
}
