package cache_test

import (
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// A new process cannot connect during Open, and so does not learn the server's time. It then finds an expired
// entry that is retained only to be served stale.
func TestRule10_UnknownServerTimeIsNotGuessed(t *testing.T) {
	const ttl = 300 * time.Millisecond
	stale := func(s *setup) { s.policy.TTL, s.policy.StaleTTL, s.policy.Jitter = ttl, 10*time.Second, cache.Off }
	w := newWorld(t)
	old := w.instance(t, stale)
	w.put("k", v1)
	old.mustGet(t, "k", v1)
	old.client.Idle(t)
	w.put("k", v2)
	proxy := redistest.NewProxy(t, w.server.Addr())
	proxy.Refuse(true)
	fresh := w.instance(t, stale, through(proxy), func(s *setup) { s.redis.DialerRetries = 1 })
	fresh.client.Idle(t) // its request for the time has failed
	eventually(t, "the value is expired but retained for StaleTTL", func() bool {
		frame, err := cache.ParseFrame(w.raw(t, old, "k"))
		mustDo(t, err)
		now := w.server.Admin().Time(t.Context()).Val()
		return frame.FreshUntil < now.UnixMicro()
	})
	proxy.Refuse(false)
	eventually(t, "Redis answers", func() bool { return fresh.rdb.Ping(t.Context()).Err() == nil })
	if r, err := fresh.GetResult(t.Context(), "k"); r.Value != v2 || r.Stale || err != nil {
		t.Errorf("%+v, %v; want the source's value", r, err)
	}
}

// While the server's clock is unknown, an expired entry could be mistaken for a fresh one. Redis is asked
// instead, and no local entry outlives its TTL.
func TestServerClock_TTLHoldsWhileUnknown(t *testing.T) {
	redistest.Slow(t)
	w := newWorld(t)
	const ttl = time.Second
	short := func(s *setup) { s.policy.TTL, s.policy.Jitter = ttl, cache.Off }
	filler := w.instance(t, short)
	w.put("k", v1)
	began := time.Now()
	filler.mustGet(t, "k", v1)
	filler.client.Idle(t)
	w.put("k", v2)
	late := w.instance(t, short)
	late.client.Idle(t)
	late.client.ForgetServerClock()
	if r, err := late.GetResult(t.Context(), "k"); err != nil || r.Value == v1 && (r.Tier != cache.TierRedis || r.Age <= 0) {
		t.Errorf("%+v, %v; want a Redis hit of known age", r, err)
	}
	eventually(t, "the old value expires", func() bool {
		v, err := late.Get(t.Context(), "k")
		mustDo(t, err)
		late.client.ForgetServerClock()
		return v == v2
	})
	if took := time.Since(began); took > ttl+500*time.Millisecond {
		t.Errorf("the old value was served for %v, with a TTL of %v", took, ttl)
	}
}

// A backward step extends every TTL in Redis, so the lease of a dead holder would block others for that much
// longer.
func TestServerClock_BackwardStepDoesNotExtendALease(t *testing.T) {
	const leaseTTL = 300 * time.Millisecond
	w := newWorld(t)
	i := w.instance(t, func(s *setup) { s.policy.LeaseTTL = leaseTTL })
	w.put("k", v1)
	held, holder := w.startHeld(t, i, "k")
	lease := w.raw(t, i, "k")
	held.open()
	receive(t, "the load", holder).must(t, v1)
	i.client.Idle(t)
	// Simulate the lease of a dead holder after the server's clock was set back by an hour.
	mustDo(t, w.server.Admin().Set(t.Context(), i.PhysicalKey(t, "k"), lease, time.Hour).Err())
	other := w.instance(t, func(s *setup) { s.policy.LeaseTTL = leaseTTL })
	began := time.Now()
	other.mustGet(t, "k", v1)
	if took := time.Since(began); took > 5*leaseTTL {
		t.Errorf("a Get waited for %v on a lease of %v", took, leaseTTL)
	}
	other.client.Idle(t)
	w.holds(t, other, "k", v1)
}
