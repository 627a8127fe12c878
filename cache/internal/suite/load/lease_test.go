package load

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// evalsha appears in every script call and no other command, once the scripts are loaded.
const evalsha = "evalsha"

// aLease is the prefix of a lease frame. It appears in every command that takes a lease, whether SET or a
// script.
const aLease = "NS1l"

func TestRule3_RedisIsFilledOnlyUnderALiveLease(t *testing.T) {
	redistest.Slow(t)
	t.Run("a fill that Redis rejects is not cached locally", func(t *testing.T) {
		w := NewWorld(t)
		a := w.Instance(t)
		w.Put("k", V1)
		gate, first := w.StartHeld(t, a, "k")
		w.Put("k", V2)
		MustDo(t, w.Server.Admin().Unlink(t.Context(), a.PhysicalKey(t, "k")).Err())
		gate.Open()
		Receive(t, "the first caller", first).Must(t, V1)
		AwaitIdle(t, a.Client)
		if s := a.Stats(); s.FillsRefused != 1 || s.Fills != 0 || s.LocalFills != 0 {
			t.Errorf("%d refused, %d fills, %d local fills; want 1, 0, 0", s.FillsRefused, s.Fills, s.LocalFills)
		}
		w.Lacks(t, a, "k", V1)
		a.MustGet(t, "k", V2)
	})
	t.Run("FLUSHDB revokes all leases", func(t *testing.T) {
		server := redistest.Start(t)
		w := NewWorldOn(t, server)
		a := w.Instance(t)
		w.Put("k", V1)
		gate, first := w.StartHeld(t, a, "k")
		MustDo(t, server.Admin().FlushDB(t.Context()).Err())
		gate.Open()
		Receive(t, "the first caller", first).Must(t, V1)
		AwaitIdle(t, a.Client)
		if raw := w.Raw(t, a, "k"); raw != "" {
			t.Errorf("Redis holds %q after the fill", raw)
		}
	})
	t.Run("a fill that fails for lack of memory is cached only locally", func(t *testing.T) {
		server := redistest.Start(t)
		w := NewWorldOn(t, server)
		a := w.Instance(t)
		w.Put("k", V1)
		gate, first := w.StartHeld(t, a, "k")
		server.Config(t, "maxmemory", "1")
		gate.Open()
		Receive(t, "the first caller", first).Must(t, V1)
		AwaitIdle(t, a.Client)
		if s := a.Stats(); s.FillErrors != 1 || s.Fills != 0 || s.LocalFills != 1 {
			t.Errorf("%d fills failed, %d fills, %d local fills; want 1, 0, 1", s.FillErrors, s.Fills, s.LocalFills)
		}
		a.MustGetFrom(t, "k", V1, cache.TierLocal)
	})
	t.Run("no fill after a Redis error", func(t *testing.T) {
		for _, lost := range []string{"the read", "the lease"} {
			w := NewWorld(t)
			proxy := redistest.NewProxy(t, w.Server.Addr())
			a := w.Instance(t, Through(proxy), ShortDegradedTTL, func(s *Setup) { s.Policy.LeaseTTL = time.Minute })
			w.WarmUp(t, a)
			before := a.Stats()
			w.Put("k", V1)
			cut := a.PhysicalKey(t, "k") // appears in a GET, or in an MGET with the epoch
			if lost == "the lease" {
				cut = aLease
			}
			proxy.DropReply(1<<30, cut, false) // drop every reply, since a busy machine causes retries
			a.MustGetFrom(t, "k", V1, cache.TierLoader)
			proxy.DropReply(0, "", false)
			AwaitIdle(t, a.Client)
			s := a.Stats()
			if s.Fills+s.FillsRefused+s.FillErrors != before.Fills+before.FillsRefused+before.FillErrors || s.LocalFills != before.LocalFills {
				t.Errorf("%s was lost: a fill without a lease: %+v", lost, s)
			}
			w.Lacks(t, a, "k", V1)
			a.MustGet(t, "k", V1)
			AwaitIdle(t, a.Client)
			w.Holds(t, a, "k", V1) // it got a lease, so the lost ones were released
			if s := a.Stats(); s.LeaseTimeouts != 0 {
				t.Errorf("%d waits for an abandoned lease", s.LeaseTimeouts)
			}
		}
	})
	for name, change := range Changes {
		t.Run(name+" revokes the lease", func(t *testing.T) {
			w := NewWorld(t)
			a, b := w.Instance(t), w.Instance(t)
			w.Put("k", V1)
			gate, first := w.StartHeld(t, a, "k")
			MustDo(t, change(t.Context(), w, b, "k", V2))
			gate.Open()
			Receive(t, "the first caller", first).Must(t, V1)
			AwaitIdle(t, a.Client)
			if n := a.Stats().FillsRefused; n != 1 {
				t.Errorf("%d fills refused, want 1", n)
			}
			w.Lacks(t, a, "k", V1)
			a.MustGet(t, "k", V2)
		})
	}
	t.Run("a new lease does not validate the old fill", func(t *testing.T) {
		w := NewWorld(t)
		a, b := w.Instance(t), w.Instance(t)
		w.Put("k", V1)
		old, first := w.StartHeld(t, a, "k")
		w.Put("k", V2)
		MustDo(t, b.Invalidate(t.Context(), "k"))
		next, second := w.StartHeld(t, b, "k")
		old.Open()
		Receive(t, "the first caller", first).Must(t, V1)
		AwaitIdle(t, a.Client)
		w.Lacks(t, a, "k", V1)
		next.Open()
		Receive(t, "the second caller", second).Must(t, V2)
		AwaitIdle(t, b.Client)
		w.Holds(t, b, "k", V2)
	})
	t.Run("Update revokes the lease before it writes", func(t *testing.T) {
		w := NewWorld(t)
		a, b := w.Instance(t), w.Instance(t)
		w.Put("k", V1)
		gate, first := w.StartHeld(t, a, "k")
		_, err := b.Update(t.Context(), "k", func(context.Context) (string, error) {
			gate.Open() // the load ends during the write
			Receive(t, "the first caller", first).Must(t, V1)
			AwaitIdle(t, a.Client)
			w.Lacks(t, a, "k", V1)
			w.Put("k", V2)
			return V2, nil
		})
		MustDo(t, err)
		a.MustGet(t, "k", V2)
		b.MustGet(t, "k", V2)
		w.Holds(t, a, "k", V2)
	})
}

func TestRule3_LostRepliesToScripts(t *testing.T) {
	redistest.Slow(t)
	lost := func(t *testing.T, keepOpen bool) (*World, *redistest.Proxy, *Instance) {
		w := NewWorld(t)
		proxy := redistest.NewProxy(t, w.Server.Addr())
		a := w.Instance(t, Through(proxy), ShortDegradedTTL, func(s *Setup) {
			s.Policy.LeaseTTL = time.Minute // waiting for the lease to expire would time out the test
			if keepOpen {
				s.Config.ReadBudget, s.Config.WriteBudget = 700*time.Millisecond, 700*time.Millisecond
			}
		})
		w.WarmUp(t, a)
		w.Put("k", V1)
		return w, proxy, a
	}
	for name, keepOpen := range map[string]bool{"the connection ends": false, "the connection stays silent": true} {
		t.Run("of the lease, "+name, func(t *testing.T) {
			w, proxy, a := lost(t, keepOpen)
			loads, fills := w.Loads(), a.Stats().Fills
			proxy.DropReply(1, aLease, keepOpen)
			r, err := a.GetResult(t.Context(), "k")
			if r.Value != V1 || r.Why != cache.WhyMiss || err != nil {
				t.Errorf("%+v, %v", r, err)
			}
			AwaitIdle(t, a.Client)
			if n := proxy.Stats().Dropped; n != 1 {
				t.Fatalf("%d replies were lost, want 1", n)
			}
			if n := w.Loads() - loads; n != 1 {
				t.Errorf("%d loads, want 1", n)
			}
			if n := a.Stats().Fills - fills; n != 1 {
				t.Errorf("%d fills, want 1", n)
			}
			w.Holds(t, a, "k", V1)
			a.MustGetFrom(t, "k", V1, cache.TierLocal)
		})
		t.Run("of the fill, "+name, func(t *testing.T) {
			w, proxy, a := lost(t, keepOpen)
			before := a.Stats()
			gate, reader := w.StartHeld(t, a, "k")
			proxy.DropReply(1, evalsha, keepOpen)
			sent := w.Server.Commands(t, func() {
				gate.Open()
				Receive(t, "the reader", reader).Must(t, V1)
				AwaitIdle(t, a.Client)
			})
			if n := proxy.Stats().Dropped; n != 1 {
				t.Fatalf("%d replies were lost, want 1", n)
			}
			if sent[evalsha] != 2 {
				t.Errorf("the server saw %v, want one fill and one release", sent)
			}
			s := a.Stats()
			if s.FillErrors-before.FillErrors != 1 || s.Fills != before.Fills || s.LocalFills != before.LocalFills {
				t.Errorf("the unknown fill counts as %+v, before %+v", s, before)
			}
			a.MustGetFrom(t, "k", V1, cache.TierRedis) // the fill was applied in Redis but not locally
		})
		t.Run("of the leases of a batch, "+name, func(t *testing.T) {
			w, proxy, a := lost(t, keepOpen)
			loads, fills := w.Loads(), a.Stats().Fills
			keys := []string{"k", "k1", "k2"}
			for _, key := range keys {
				w.Put(key, V1)
			}
			proxy.DropReply(1, aLease, keepOpen)
			if m, err := a.GetMany(t.Context(), keys); len(m) != 3 || err != nil {
				t.Errorf("GetMany = %v, %v", m, err)
			}
			AwaitIdle(t, a.Client)
			if loaded, filled := w.Loads()-loads, a.Stats().Fills-fills; loaded != 1 || filled != 3 {
				t.Errorf("%d loads and %d fills, want 1 and 3", loaded, filled)
			}
			for _, key := range keys {
				w.Holds(t, a, key, V1)
				a.MustGetFrom(t, key, V1, cache.TierLocal)
			}
		})
		t.Run("of the fills of a batch, "+name, func(t *testing.T) {
			w, proxy, a := lost(t, keepOpen)
			w.Put("k1", V1)
			before := a.Stats()
			gate := w.Hold(t)
			reader := Start(func() (string, error) {
				m, err := a.GetMany(t.Context(), []string{"k", "k1"})
				return m["k"] + m["k1"], err
			})
			gate.Await(t, "the load")
			proxy.DropReply(1, evalsha, keepOpen)
			sent := w.Server.Commands(t, func() {
				gate.Open()
				Receive(t, "the reader", reader).Must(t, V1+V1)
				AwaitIdle(t, a.Client)
			})
			s := a.Stats()
			// Two fills and two releases.
			if sent[evalsha] != 4 || s.Fills != before.Fills || s.LocalFills != before.LocalFills || s.FillErrors-before.FillErrors != 2 {
				t.Errorf("the server saw %v, the unknown fills count as %+v, before %+v", sent, s, before)
			}
			a.MustGetFrom(t, "k", V1, cache.TierRedis)
		})
		t.Run("of the lease of an Update, "+name, func(t *testing.T) {
			w, proxy, a := lost(t, keepOpen)
			proxy.DropReply(1, aLease, keepOpen)
			MustDo(t, Changes["Update"](t.Context(), w, a, "k", V2))
			AwaitIdle(t, a.Client)
			w.Holds(t, a, "k", V2)
			a.MustGet(t, "k", V2)
		})
		t.Run("of the fill of an Update, "+name, func(t *testing.T) {
			w, proxy, a := lost(t, keepOpen)
			_, err := a.Update(t.Context(), "k", func(context.Context) (string, error) {
				proxy.DropReply(1, evalsha, keepOpen)
				w.Put("k", V2)
				return V2, nil
			})
			MustDo(t, err) // the key was deleted instead
			if n := proxy.Stats().Dropped; n != 1 {
				t.Fatalf("%d replies were lost, want 1", n)
			}
			AwaitIdle(t, a.Client)
			w.Put("k", V3)
			MustDo(t, a.Invalidate(t.Context(), "k"))
			a.MustGet(t, "k", V3)
		})
	}
}

func TestRule3_DelayedAcquireAdmitsNoStaleValue(t *testing.T) {
	redistest.Slow(t)
	w := NewWorld(t)
	slow := redistest.NewProxy(t, w.Server.Addr())
	slow.Only(aLease) // connections freeze at their first acquire
	var straight atomic.Bool
	a := w.Instance(t, Through(slow), func(s *Setup) {
		s.Config.ReadBudget = 700 * time.Millisecond
		s.Policy.LeaseTTL = 1500 * time.Millisecond
		s.Redis.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
			if straight.Load() {
				addr = w.Server.Addr()
			}
			var d net.Dialer
			return d.DialContext(ctx, network, addr)
		}
	})
	teacher := w.Instance(t)
	w.WarmUp(t, teacher) // loads the scripts without using the proxy
	AwaitIdle(t, a.Client)
	w.Put("k", V1)
	Eventually(t, "the warm-up ends with three pipelines", func() bool {
		commands := a.RDB.PoolStats()
		pipelines := commands.PipelineStats
		return pipelines.Hits+pipelines.Misses >= 3 && pipelines.IdleConns == pipelines.TotalConns && commands.IdleConns == commands.TotalConns
	})
	for a.RDB.PoolStats().IdleConns > 1 { // a second one would freeze the second acquire too
		surplus := a.RDB.EphemeralConn()
		MustDo(t, surplus.Ping(t.Context()).Err())
		MustDo(t, surplus.Close())
	}

	slow.Freeze(redistest.ToServer)
	straight.Store(true) // new connections bypass the proxy
	gate, reader := w.StartHeld(t, a, "k")
	if n := slow.Stats().Held[redistest.ToServer]; n == 0 {
		t.Fatal("no acquire is in transit")
	}
	w.Put("k", V2)
	MustDo(t, a.Invalidate(t.Context(), "k"))
	if raw := w.Raw(t, a, "k"); raw != "" {
		t.Fatalf("Redis holds %q after Invalidate", raw)
	}
	slow.Thaw()
	slow.Await(t, "the first acquire reaches Redis", func(s redistest.Stats) bool { return s.Held[redistest.ToServer] == 0 })
	gate.Open()
	Receive(t, "the reader", reader).OneOf(t, V1, V2)
	AwaitIdle(t, a.Client)
	w.Lacks(t, a, "k", V1)
	if s := a.Stats(); s.FillsRefused != 1 || s.LocalFills != 0 {
		t.Errorf("%d fills refused, %d local fills; want 1 and 0", s.FillsRefused, s.LocalFills)
	}
	a.MustGet(t, "k", V2)
	teacher.MustGet(t, "k", V2)
}

// Redis rejects all writes when a load fails. Once it recovers, other processes need not wait for the lease
// to expire.
func TestLease_ReleasedOnceRedisAcceptsWrites(t *testing.T) {
	for name, refusal := range map[string][3]string{
		"too few replicas": {"min-replicas-to-write", "1", "0"},
		"out of memory":    {"maxmemory", "1", "0"},
	} {
		t.Run(name, func(t *testing.T) {
			w := NewWorldOn(t, redistest.Start(t))
			load, failing := NewGate(t), errors.New("no database")
			i := w.Instance(t, func(s *Setup) {
				s.Policy.LeaseTTL = 5 * time.Second
				s.Loader = func(ctx context.Context, keys []string) (map[string]string, error) {
					if keys[0] == "k" {
						return nil, errors.Join(failing, load.Pass(ctx))
					}
					return nil, nil
				}
			})
			w.WarmUp(t, i)
			first := i.StartGet(t.Context(), "k")
			load.Await(t, "the load")
			MustDo(t, w.Server.Admin().ConfigSet(t.Context(), refusal[0], refusal[1]).Err())
			load.Open()
			if a := Receive(t, "the answer", first); a.Err == nil {
				t.Error(a)
			}
			MustDo(t, w.Server.Admin().ConfigSet(t.Context(), refusal[0], refusal[2]).Err())
			began := time.Now()
			Eventually(t, "the lease is gone", func() bool { return w.Raw(t, i, "k") == "" })
			if took := time.Since(began); took > 3*time.Second {
				t.Errorf("the lease lived for %v", took)
			}
		})
	}
}
