package faults

import (
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// A new process cannot connect during Open, and so does not learn the server's time. It then finds an expired
// entry that is retained only to be served stale.
func TestRule10_UnknownServerTimeIsNotGuessed(t *testing.T) {
	const ttl = 300 * time.Millisecond
	stale := func(s *Setup) { s.Policy.TTL, s.Policy.StaleTTL, s.Policy.Jitter = ttl, 10*time.Second, cache.Off }
	w := NewWorld(t)
	old := w.Instance(t, stale)
	w.Put("k", V1)
	old.MustGet(t, "k", V1)
	AwaitIdle(t, old.Client)
	w.Put("k", V2)
	proxy := redistest.NewProxy(t, w.Server.Addr())
	proxy.Refuse(true)
	fresh := w.Instance(t, stale, Through(proxy), func(s *Setup) { s.Redis.DialerRetries = 1 })
	AwaitIdle(t, fresh.Client) // its request for the time has failed
	Eventually(t, "the value is expired but retained for StaleTTL", func() bool {
		frame, err := ParseFrame(w.Raw(t, old, "k"))
		MustDo(t, err)
		now := w.Server.Admin().Time(t.Context()).Val()
		return frame.FreshUntil < now.UnixMicro()
	})
	proxy.Refuse(false)
	Eventually(t, "Redis answers", func() bool { return fresh.RDB.Ping(t.Context()).Err() == nil })
	if r, err := fresh.GetResult(t.Context(), "k"); r.Value != V2 || r.Stale || err != nil {
		t.Errorf("%+v, %v; want the source's value", r, err)
	}
}

// While the server's clock is unknown, an expired entry could be mistaken for a fresh one. Redis is asked
// instead, and no local entry outlives its TTL.
func TestServerClock_TTLHoldsWhileUnknown(t *testing.T) {
	redistest.Slow(t)
	w := NewWorld(t)
	const ttl = time.Second
	short := func(s *Setup) { s.Policy.TTL, s.Policy.Jitter = ttl, cache.Off }
	filler := w.Instance(t, short)
	w.Put("k", V1)
	began := time.Now()
	filler.MustGet(t, "k", V1)
	AwaitIdle(t, filler.Client)
	w.Put("k", V2)
	late := w.Instance(t, short)
	AwaitIdle(t, late.Client)
	ForgetServerClock(late.Client)
	if r, err := late.GetResult(t.Context(), "k"); err != nil || r.Value == V1 && (r.Tier != cache.TierRedis || r.Age <= 0) {
		t.Errorf("%+v, %v; want a Redis hit of known age", r, err)
	}
	Eventually(t, "the old value expires", func() bool {
		v, err := late.Get(t.Context(), "k")
		MustDo(t, err)
		ForgetServerClock(late.Client)
		return v == V2
	})
	if took := time.Since(began); took > ttl+500*time.Millisecond {
		t.Errorf("the old value was served for %v, with a TTL of %v", took, ttl)
	}
}

// A backward step extends every TTL in Redis, so the lease of a dead holder would block others for that much
// longer.
func TestServerClock_BackwardStepDoesNotExtendALease(t *testing.T) {
	const leaseTTL = 300 * time.Millisecond
	w := NewWorld(t)
	i := w.Instance(t, func(s *Setup) { s.Policy.LeaseTTL = leaseTTL })
	w.Put("k", V1)
	held, holder := w.StartHeld(t, i, "k")
	lease := w.Raw(t, i, "k")
	held.Open()
	Receive(t, "the load", holder).Must(t, V1)
	AwaitIdle(t, i.Client)
	// Simulate the lease of a dead holder after the server's clock was set back by an hour.
	MustDo(t, w.Server.Admin().Set(t.Context(), i.PhysicalKey(t, "k"), lease, time.Hour).Err())
	other := w.Instance(t, func(s *Setup) { s.Policy.LeaseTTL = leaseTTL })
	began := time.Now()
	other.MustGet(t, "k", V1)
	if took := time.Since(began); took > 5*leaseTTL {
		t.Errorf("a Get waited for %v on a lease of %v", took, leaseTTL)
	}
	AwaitIdle(t, other.Client)
	w.Holds(t, other, "k", V1)
}
