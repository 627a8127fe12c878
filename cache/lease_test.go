package cache_test

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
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
		w := newWorld(t)
		a := w.instance(t)
		w.put("k", v1)
		gate, first := w.startHeld(t, a, "k")
		w.put("k", v2)
		mustDo(t, w.server.Admin().Unlink(t.Context(), a.PhysicalKey(t, "k")).Err())
		gate.open()
		receive(t, "the first caller", first).must(t, v1)
		a.client.Idle(t)
		if s := a.Stats(); s.FillsRefused != 1 || s.Fills != 0 || s.LocalFills != 0 {
			t.Errorf("%d refused, %d fills, %d local fills; want 1, 0, 0", s.FillsRefused, s.Fills, s.LocalFills)
		}
		w.lacks(t, a, "k", v1)
		a.mustGet(t, "k", v2)
	})
	t.Run("FLUSHDB revokes all leases", func(t *testing.T) {
		server := redistest.Start(t)
		w := newWorldOn(t, server)
		a := w.instance(t)
		w.put("k", v1)
		gate, first := w.startHeld(t, a, "k")
		mustDo(t, server.Admin().FlushDB(t.Context()).Err())
		gate.open()
		receive(t, "the first caller", first).must(t, v1)
		a.client.Idle(t)
		if raw := w.raw(t, a, "k"); raw != "" {
			t.Errorf("Redis holds %q after the fill", raw)
		}
	})
	t.Run("a fill that fails for lack of memory is cached only locally", func(t *testing.T) {
		server := redistest.Start(t)
		w := newWorldOn(t, server)
		a := w.instance(t)
		w.put("k", v1)
		gate, first := w.startHeld(t, a, "k")
		server.Config(t, "maxmemory", "1")
		gate.open()
		receive(t, "the first caller", first).must(t, v1)
		a.client.Idle(t)
		if s := a.Stats(); s.FillErrors != 1 || s.Fills != 0 || s.LocalFills != 1 {
			t.Errorf("%d fills failed, %d fills, %d local fills; want 1, 0, 1", s.FillErrors, s.Fills, s.LocalFills)
		}
		a.mustGetFrom(t, "k", v1, cache.TierLocal)
	})
	t.Run("no fill after a Redis error", func(t *testing.T) {
		for _, lost := range []string{"the read", "the lease"} {
			w := newWorld(t)
			proxy := redistest.NewProxy(t, w.server.Addr())
			a := w.instance(t, through(proxy), shortDegradedTTL, func(s *setup) { s.policy.LeaseTTL = time.Minute })
			w.warmUp(t, a)
			before := a.Stats()
			w.put("k", v1)
			cut := a.PhysicalKey(t, "k") // appears in a GET, or in an MGET with the epoch
			if lost == "the lease" {
				cut = aLease
			}
			proxy.DropReply(1<<30, cut, false) // drop every reply, since a busy machine causes retries
			a.mustGetFrom(t, "k", v1, cache.TierLoader)
			proxy.DropReply(0, "", false)
			a.client.Idle(t)
			s := a.Stats()
			if s.Fills+s.FillsRefused+s.FillErrors != before.Fills+before.FillsRefused+before.FillErrors || s.LocalFills != before.LocalFills {
				t.Errorf("%s was lost: a fill without a lease: %+v", lost, s)
			}
			w.lacks(t, a, "k", v1)
			a.mustGet(t, "k", v1)
			a.client.Idle(t)
			w.holds(t, a, "k", v1) // it got a lease, so the lost ones were released
			if s := a.Stats(); s.LeaseTimeouts != 0 {
				t.Errorf("%d waits for an abandoned lease", s.LeaseTimeouts)
			}
		}
	})
	for name, change := range changes {
		t.Run(name+" revokes the lease", func(t *testing.T) {
			w := newWorld(t)
			a, b := w.instance(t), w.instance(t)
			w.put("k", v1)
			gate, first := w.startHeld(t, a, "k")
			mustDo(t, change(t.Context(), w, b, "k", v2))
			gate.open()
			receive(t, "the first caller", first).must(t, v1)
			a.client.Idle(t)
			if n := a.Stats().FillsRefused; n != 1 {
				t.Errorf("%d fills refused, want 1", n)
			}
			w.lacks(t, a, "k", v1)
			a.mustGet(t, "k", v2)
		})
	}
	t.Run("a new lease does not validate the old fill", func(t *testing.T) {
		w := newWorld(t)
		a, b := w.instance(t), w.instance(t)
		w.put("k", v1)
		old, first := w.startHeld(t, a, "k")
		w.put("k", v2)
		mustDo(t, b.Invalidate(t.Context(), "k"))
		next, second := w.startHeld(t, b, "k")
		old.open()
		receive(t, "the first caller", first).must(t, v1)
		a.client.Idle(t)
		w.lacks(t, a, "k", v1)
		next.open()
		receive(t, "the second caller", second).must(t, v2)
		b.client.Idle(t)
		w.holds(t, b, "k", v2)
	})
	t.Run("Update revokes the lease before it writes", func(t *testing.T) {
		w := newWorld(t)
		a, b := w.instance(t), w.instance(t)
		w.put("k", v1)
		gate, first := w.startHeld(t, a, "k")
		_, err := b.Update(t.Context(), "k", func(context.Context) (string, error) {
			gate.open() // the load ends during the write
			receive(t, "the first caller", first).must(t, v1)
			a.client.Idle(t)
			w.lacks(t, a, "k", v1)
			w.put("k", v2)
			return v2, nil
		})
		mustDo(t, err)
		a.mustGet(t, "k", v2)
		b.mustGet(t, "k", v2)
		w.holds(t, a, "k", v2)
	})
}

func TestRule3_LostRepliesToScripts(t *testing.T) {
	redistest.Slow(t)
	lost := func(t *testing.T, keepOpen bool) (*world, *redistest.Proxy, *instance) {
		w := newWorld(t)
		proxy := redistest.NewProxy(t, w.server.Addr())
		a := w.instance(t, through(proxy), shortDegradedTTL, func(s *setup) {
			s.policy.LeaseTTL = time.Minute // waiting for the lease to expire would time out the test
			if keepOpen {
				s.config.ReadBudget, s.config.WriteBudget = 700*time.Millisecond, 700*time.Millisecond
			}
		})
		w.warmUp(t, a)
		w.put("k", v1)
		return w, proxy, a
	}
	for name, keepOpen := range map[string]bool{"the connection ends": false, "the connection stays silent": true} {
		t.Run("of the lease, "+name, func(t *testing.T) {
			w, proxy, a := lost(t, keepOpen)
			loads, fills := w.loads(), a.Stats().Fills
			proxy.DropReply(1, aLease, keepOpen)
			r, err := a.GetResult(t.Context(), "k")
			if r.Value != v1 || r.Why != cache.WhyMiss || err != nil {
				t.Errorf("%+v, %v", r, err)
			}
			a.client.Idle(t)
			if n := proxy.Stats().Dropped; n != 1 {
				t.Fatalf("%d replies were lost, want 1", n)
			}
			if n := w.loads() - loads; n != 1 {
				t.Errorf("%d loads, want 1", n)
			}
			if n := a.Stats().Fills - fills; n != 1 {
				t.Errorf("%d fills, want 1", n)
			}
			w.holds(t, a, "k", v1)
			a.mustGetFrom(t, "k", v1, cache.TierLocal)
		})
		t.Run("of the fill, "+name, func(t *testing.T) {
			w, proxy, a := lost(t, keepOpen)
			before := a.Stats()
			gate, reader := w.startHeld(t, a, "k")
			proxy.DropReply(1, evalsha, keepOpen)
			sent := w.server.Commands(t, func() {
				gate.open()
				receive(t, "the reader", reader).must(t, v1)
				a.client.Idle(t)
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
			a.mustGetFrom(t, "k", v1, cache.TierRedis) // the fill was applied in Redis but not locally
		})
		t.Run("of the leases of a batch, "+name, func(t *testing.T) {
			w, proxy, a := lost(t, keepOpen)
			loads, fills := w.loads(), a.Stats().Fills
			keys := []string{"k", "k1", "k2"}
			for _, key := range keys {
				w.put(key, v1)
			}
			proxy.DropReply(1, aLease, keepOpen)
			if m, err := a.GetMany(t.Context(), keys); len(m) != 3 || err != nil {
				t.Errorf("GetMany = %v, %v", m, err)
			}
			a.client.Idle(t)
			if loaded, filled := w.loads()-loads, a.Stats().Fills-fills; loaded != 1 || filled != 3 {
				t.Errorf("%d loads and %d fills, want 1 and 3", loaded, filled)
			}
			for _, key := range keys {
				w.holds(t, a, key, v1)
				a.mustGetFrom(t, key, v1, cache.TierLocal)
			}
		})
		t.Run("of the fills of a batch, "+name, func(t *testing.T) {
			w, proxy, a := lost(t, keepOpen)
			w.put("k1", v1)
			before := a.Stats()
			gate := w.hold(t)
			reader := start(func() (string, error) {
				m, err := a.GetMany(t.Context(), []string{"k", "k1"})
				return m["k"] + m["k1"], err
			})
			gate.await(t, "the load")
			proxy.DropReply(1, evalsha, keepOpen)
			sent := w.server.Commands(t, func() {
				gate.open()
				receive(t, "the reader", reader).must(t, v1+v1)
				a.client.Idle(t)
			})
			s := a.Stats()
			// Two fills and two releases.
			if sent[evalsha] != 4 || s.Fills != before.Fills || s.LocalFills != before.LocalFills || s.FillErrors-before.FillErrors != 2 {
				t.Errorf("the server saw %v, the unknown fills count as %+v, before %+v", sent, s, before)
			}
			a.mustGetFrom(t, "k", v1, cache.TierRedis)
		})
		t.Run("of the lease of an Update, "+name, func(t *testing.T) {
			w, proxy, a := lost(t, keepOpen)
			proxy.DropReply(1, aLease, keepOpen)
			mustDo(t, changes["Update"](t.Context(), w, a, "k", v2))
			a.client.Idle(t)
			w.holds(t, a, "k", v2)
			a.mustGet(t, "k", v2)
		})
		t.Run("of the fill of an Update, "+name, func(t *testing.T) {
			w, proxy, a := lost(t, keepOpen)
			_, err := a.Update(t.Context(), "k", func(context.Context) (string, error) {
				proxy.DropReply(1, evalsha, keepOpen)
				w.put("k", v2)
				return v2, nil
			})
			mustDo(t, err) // the key was deleted instead
			if n := proxy.Stats().Dropped; n != 1 {
				t.Fatalf("%d replies were lost, want 1", n)
			}
			a.client.Idle(t)
			w.put("k", v3)
			mustDo(t, a.Invalidate(t.Context(), "k"))
			a.mustGet(t, "k", v3)
		})
	}
}

func TestRule3_DelayedAcquireAdmitsNoStaleValue(t *testing.T) {
	redistest.Slow(t)
	w := newWorld(t)
	slow := redistest.NewProxy(t, w.server.Addr())
	slow.Only(aLease) // connections freeze at their first acquire
	var straight atomic.Bool
	a := w.instance(t, through(slow), func(s *setup) {
		s.config.ReadBudget = 700 * time.Millisecond
		s.policy.LeaseTTL = 1500 * time.Millisecond
		s.redis.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
			if straight.Load() {
				addr = w.server.Addr()
			}
			var d net.Dialer
			return d.DialContext(ctx, network, addr)
		}
	})
	teacher := w.instance(t)
	w.warmUp(t, teacher) // loads the scripts without using the proxy
	a.client.Idle(t)
	w.put("k", v1)
	mustDo(t, a.rdb.Ping(t.Context()).Err())
	slow.Await(t, "the connections for a read and the first acquire, and for pipelines", func(s redistest.Stats) bool { return s.Live == 2 })

	slow.Freeze(redistest.ToServer)
	straight.Store(true) // new connections bypass the proxy
	gate, reader := w.startHeld(t, a, "k")
	if n := slow.Stats().Held[redistest.ToServer]; n == 0 {
		t.Fatal("no acquire is in transit")
	}
	w.put("k", v2)
	mustDo(t, a.Invalidate(t.Context(), "k"))
	if raw := w.raw(t, a, "k"); raw != "" {
		t.Fatalf("Redis holds %q after Invalidate", raw)
	}
	slow.Thaw()
	slow.Await(t, "the first acquire reaches Redis", func(s redistest.Stats) bool { return s.Held[redistest.ToServer] == 0 })
	gate.open()
	receive(t, "the reader", reader).oneOf(t, v1, v2)
	a.client.Idle(t)
	w.lacks(t, a, "k", v1)
	if s := a.Stats(); s.FillsRefused != 1 || s.LocalFills != 0 {
		t.Errorf("%d fills refused, %d local fills; want 1 and 0", s.FillsRefused, s.LocalFills)
	}
	a.mustGet(t, "k", v2)
	teacher.mustGet(t, "k", v2)
}

// Redis rejects all writes when a load fails. Once it recovers, other processes need not wait for the lease
// to expire.
func TestLease_ReleasedOnceRedisAcceptsWrites(t *testing.T) {
	for name, refusal := range map[string][3]string{
		"too few replicas": {"min-replicas-to-write", "1", "0"},
		"out of memory":    {"maxmemory", "1", "0"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorldOn(t, redistest.Start(t))
			load, failing := newGate(t), errors.New("no database")
			i := w.instance(t, func(s *setup) {
				s.policy.LeaseTTL = 5 * time.Second
				s.loader = func(ctx context.Context, keys []string) (map[string]string, error) {
					if keys[0] == "k" {
						return nil, errors.Join(failing, load.pass(ctx))
					}
					return nil, nil
				}
			})
			w.warmUp(t, i)
			first := i.startGet(t.Context(), "k")
			load.await(t, "the load")
			mustDo(t, w.server.Admin().ConfigSet(t.Context(), refusal[0], refusal[1]).Err())
			load.open()
			if a := receive(t, "the answer", first); a.err == nil {
				t.Error(a)
			}
			mustDo(t, w.server.Admin().ConfigSet(t.Context(), refusal[0], refusal[2]).Err())
			began := time.Now()
			eventually(t, "the lease is gone", func() bool { return w.raw(t, i, "k") == "" })
			if took := time.Since(began); took > 3*time.Second {
				t.Errorf("the lease lived for %v", took)
			}
		})
	}
}
