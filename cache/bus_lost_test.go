package cache_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// In these tests, B holds entries, A invalidates them, and B's subscription is faulty. On a busy machine, a
// late heartbeat can discard B's entries, so the tests poll for the entry and then for the new value.

// withProxiedBus returns an instance whose subscription goes through a separate proxy.
func (w *world) withProxiedBus(t testing.TB, beat time.Duration, change ...func(*setup)) (*instance, *redistest.Proxy) {
	t.Helper()
	proxy := redistest.NewProxy(t, w.server.Addr())
	proxy.Only("subscribe")
	return w.instance(t, append([]func(*setup){through(proxy), withHeartbeat(beat)}, change...)...), proxy
}

// Messages are lost while a subscriber reconnects, so its earlier local entries must not be served afterward.
func TestBus_InvalidationDuringReconnectTakesEffect(t *testing.T) {
	w := newWorldOn(t, redistest.Start(t))
	a, b := w.instance(t, withHeartbeat(fastHeartbeat)), w.instance(t, withHeartbeat(fastHeartbeat))
	value := func(n int) string { return fmt.Sprintf("value-%d", n) }
	const rounds = 20
	w.put("k", value(0))
	before := b.gaps()
	for n := range rounds {
		b.awaitLive(t)
		b.awaitLocal(t, "k", value(n))
		w.server.KillClients(t, "pubsub")
		w.change(t, a, "k", value(n+1))
		b.awaitValue(t, "k", value(n+1))
	}
	if n := b.gaps() - before; n < rounds {
		t.Errorf("%d gaps are counted in %d losses", n, rounds)
	}
	t.Run("the server is down meanwhile", func(t *testing.T) {
		b.awaitLive(t)
		b.awaitLocal(t, "k", value(rounds))
		w.server.Kill(t)
		w.put("k", v2)
		b.awaitBusDown(t)
		w.server.StartAgain(t)
		b.awaitValue(t, "k", v2)
		b.awaitLive(t)
		b.mustGet(t, "k", v2)
	})
}

// A subscription can be dead while its connection stays open. Heartbeats must detect that within three
// intervals.
func TestBus_HalfOpenConnectionIsReplaced(t *testing.T) {
	w := newWorld(t)
	a := w.instance(t, withHeartbeat(fastHeartbeat))
	b, proxy := w.withProxiedBus(t, fastHeartbeat)
	w.put("k", v1)
	b.awaitLive(t)
	b.awaitLocal(t, "k", v1)
	proxy.BlackHole()
	w.change(t, a, "k", v2)
	b.awaitValue(t, "k", v2)
	b.awaitBusDown(t)
	if h := b.client.Bus().Health(); h.Live || h.Gaps["silence"] == 0 {
		t.Errorf("%+v; want a silence gap", h)
	}
	proxy.Heal()
	b.awaitLive(t)
	b.awaitLocal(t, "k", v2)
	w.change(t, a, "k", v3)
	b.awaitValue(t, "k", v3)
}

// A disconnected subscriber can miss any invalidation, so a gap invalidates all of its local entries.
func TestBus_InvalidationDuringAGapTakesEffect(t *testing.T) {
	w := newWorld(t)
	a := w.instance(t, withHeartbeat(fastHeartbeat))
	b, proxy := w.withProxiedBus(t, fastHeartbeat)
	w.put("k", v1)
	b.awaitLive(t)
	b.awaitLocal(t, "k", v1)
	proxy.BlackHole() // for future subscriptions
	proxy.Cut()
	b.awaitBusDown(t)
	w.change(t, a, "k", v2)
	b.awaitValue(t, "k", v2) // the gap discards earlier entries

	b.awaitLocal(t, "k", v2)
	w.change(t, a, "k", v3)
	b.awaitValue(t, "k", v3) // without a bus, the entry is reread after one heartbeat
	w.change(t, a, "k", v1)
	proxy.Heal()
	b.awaitLive(t)
	b.mustGet(t, "k", v1) // resubscribing discards the entries cached during the outage
}

// With a half-open subscription, a process could serve old values indefinitely. Heartbeats bound that time.
func TestBus_HalfOpenSubscriptionBoundsStaleness(t *testing.T) {
	t.Run("a missing heartbeat ends it", func(t *testing.T) {
		w := newWorld(t)
		a := w.instance(t, withHeartbeat(fastHeartbeat))
		b, proxy := w.withProxiedBus(t, fastHeartbeat)
		w.put("k", v1)
		b.awaitLive(t)
		b.awaitLocal(t, "k", v1)
		proxy.Freeze(redistest.ToClient) // requests arrive, but replies do not
		w.change(t, a, "k", v2)
		b.awaitValue(t, "k", v2)
		proxy.Thaw()
		b.awaitLive(t)
		b.mustGet(t, "k", v2) // even after the delayed messages arrive
	})
	t.Run("LocalTTL ends it, if no beat is due", func(t *testing.T) {
		w := newWorld(t)
		a := w.instance(t, withHeartbeat(fastHeartbeat))
		b, proxy := w.withProxiedBus(t, slowHeartbeat, localTTL(300*time.Millisecond))
		w.put("k", v1)
		b.awaitLive(t)
		b.awaitLocal(t, "k", v1)
		proxy.BlackHole()
		w.change(t, a, "k", v2)
		b.awaitValue(t, "k", v2)
		if !b.client.Bus().Live() {
			t.Error("the bus detected the fault, so LocalTTL was not tested")
		}
		proxy.Heal()
	})
}

// A value that was read before the subscription was confirmed may have missed its invalidation, so it must
// not be served after the confirmation.
func TestBus_SubscriptionDiscardsEarlierEntries(t *testing.T) {
	t.Run("cached before the confirmation", func(t *testing.T) {
		w := newWorld(t)
		a := w.instance(t, withHeartbeat(fastHeartbeat))
		proxy := redistest.NewProxy(t, w.server.Addr())
		proxy.DelayMatching("subscribe", time.Hour)
		b := w.instance(t, through(proxy), withHeartbeat(slowHeartbeat))
		w.put("k", v1)
		b.awaitLocal(t, "k", v1)
		w.change(t, a, "k", v2)
		a.awaitBeats(t, 7)
		if b.client.Bus().Live() {
			t.Fatal("the subscription was confirmed too early")
		}
		proxy.DelayMatching("subscribe", 0)
		b.awaitValue(t, "k", v2)
		b.awaitLive(t)
	})
	t.Run("read before the confirmation and cached after it", func(t *testing.T) {
		w := newWorld(t)
		a := w.instance(t, withHeartbeat(fastHeartbeat))
		proxy := redistest.NewProxy(t, w.server.Addr())
		proxy.DelayMatching("subscribe", time.Hour)
		b := w.instance(t, through(proxy), withHeartbeat(slowHeartbeat), valved)
		mustDo(t, a.Set(t.Context(), "k", v1))
		reply := b.valve.after(t, aRead)
		first := b.startGet(t.Context(), "k")
		reply.await(t, "the reply of Redis")
		w.change(t, a, "k", v2)
		proxy.DelayMatching("subscribe", 0)
		b.awaitLive(t)
		reply.open()
		receive(t, "the first caller", first).oneOf(t, v1, v2)
		b.client.Idle(t)
		b.mustGet(t, "k", v2)
	})
	t.Run("Redis is down at the start", func(t *testing.T) {
		w := newWorldOn(t, redistest.Start(t))
		w.server.Kill(t)
		quick := func(s *setup) {
			s.redis.DialerRetries, s.config.ReadBudget, s.config.WriteBudget = 1, 250*time.Millisecond, 250*time.Millisecond
		}
		w.put("k", v1)
		b := w.instance(t, withHeartbeat(fastHeartbeat), quick)
		b.mustGet(t, "k", v1)
		w.put("k", v2)
		w.server.StartAgain(t)
		b.awaitValue(t, "k", v2)
		b.awaitLive(t)
		a := w.instance(t, withHeartbeat(fastHeartbeat))
		b.awaitLocal(t, "k", v2)
		w.change(t, a, "k", v3)
		b.awaitValue(t, "k", v3)
	})
}

// makeGap forces the instance to resubscribe.
func (w *world) makeGap(t testing.TB, i *instance) {
	t.Helper()
	before := i.client.Bus().Health().Gaps["subscribed"]
	w.server.KillClients(t, "pubsub")
	eventually(t, "a new subscription", func() bool { return i.client.Bus().Health().Gaps["subscribed"] > before })
	i.awaitLive(t)
}

// loadAcrossAGap returns an instance that resubscribed during a load. The load is still held at the gate.
func loadAcrossAGap(t *testing.T) (a *instance, load *gate, answer <-chan answer[string]) {
	t.Helper()
	w := newWorldOn(t, redistest.Start(t))
	a = w.instance(t, withHeartbeat(fastHeartbeat))
	a.awaitLive(t)
	w.put("k", v1)
	load = w.hold(t)
	answer = a.startGet(t.Context(), "k")
	load.await(t, "the load")
	w.makeGap(t, a)
	return a, load, answer
}

func TestBus_GapDetachesFlights(t *testing.T) {
	a, load, first := loadAcrossAGap(t)
	second := a.startGet(t.Context(), "k")
	eventually(t, "the second caller starts a flight and waits for the first one's lease",
		func() bool { s := a.Stats(); return s.LeaseWaits == 1 && s.Joined == 0 })
	load.open()
	receive(t, "the first answer", first).must(t, v1)
	receive(t, "the second answer", second).must(t, v1)
}

func TestRule5_GapInvalidatesReadsInFlight(t *testing.T) {
	a, load, first := loadAcrossAGap(t)
	load.open()
	receive(t, "the answer", first).must(t, v1)
	a.client.Idle(t)
	a.mustGetFrom(t, "k", v1, cache.TierRedis) // Redis accepted the fill, but the gap prevented a local copy
	a.mustGetFrom(t, "k", v1, cache.TierLocal)
}

// While the bus is down, a value from Redis stays local for one heartbeat. DegradedTTL applies only to values
// that were loaded without Redis.
func TestBus_ReadsUseRedisWhileDown(t *testing.T) {
	w := newWorld(t)
	a := w.instance(t, withHeartbeat(fastHeartbeat))
	b, proxy := w.withProxiedBus(t, fastHeartbeat)
	w.put("k", v1)
	b.awaitLive(t)
	proxy.BlackHole()
	b.awaitBusDown(t)
	for n := range 5 {
		value := fmt.Sprint("value-", n)
		w.change(t, a, "k", value)
		b.awaitValue(t, "k", value) // DegradedTTL is an hour here
	}
}
