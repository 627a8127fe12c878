package reading

import (
	"context"
	"runtime/pprof"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/loading"
	. "github.com/go-nearside/nearside/cache/internal/enginetest"
	"github.com/go-nearside/nearside/cache/internal/mode"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/barrier"
)

func TestRead_MissTakesOneReadOneLeaseAndOneFill(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w)
		spy := f.Spy()
		w.Write("k", "v")
		f.is(f.get("k"), "v from loader, miss")
		for method, want := range map[string]int{"Read": 1, "Lease": 1, "Fill": 1, "Release": 0, "Abandon": 0, "HandOff": 0} {
			Equal(t, method, spy.Calls(method), want)
		}
		Equal(t, "misses", f.Counters.Misses.Load(), 1)
		Equal(t, "degraded loads and refreshes", f.Counters.Degraded.Load()+f.Counters.Refreshes.Load(), 0)
		Equal(t, "flights", f.reader.InFlight(), 0)

		commands := w.Commands()
		w.Sleep(LeaseTTL)
		Equal(t, "later commands, such as renewals", w.Commands(), commands)
	})
}

func TestRead_CountsAsMissesOnlyWhatTheStoreConfirms(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w)
		f.Invalidate("k") // the read then takes the lease itself
		f.get("k")
		Equal(t, "misses", f.Counters.Misses.Load(), 1)
		w.Down()
		f.is(f.get("other"), "(none) from loader, redis")
		Equal(t, "misses without Redis", f.Counters.Misses.Load(), 1)
		Equal(t, "degraded loads", f.Counters.Degraded.Load(), 1)
	})
}

func TestRead_WaitsForTheStartupOnlyIfItUsesTheTiers(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w)
		finish := f.Process.BeginStartup()
		f.startWith(t.Context(), f.planFor(Off), "k").Result()
		ordinary := f.start("k")
		Equal(t, "an ordinary read has returned", ordinary.Done(), false)
		finish()
		ordinary.Result()
	})
}

func TestRead_UncachedPurposesLeaveBothTiersAlone(t *testing.T) {
	for purpose, why := range map[Purpose]string{Direct: "direct", Shadow: "shadow", Off: "off"} {
		Case(t, why, func(t *testing.T, w *World) {
			f := newFixture(t, w)
			f.Copy("k", "cached")
			f.LeaveReplay("k")
			w.Write("k", "v")
			commands := w.Commands()

			a := f.is(f.getWith(Consistent(t.Context()), f.planFor(purpose), "k"), "v from loader, "+why)
			Equal(t, "it skipped the codec", a.unencoded, purpose == Off)
			Equal(t, "commands", w.Commands(), commands)
			Equal(t, "the copy", Text(f.LocalRow("k")), "cached")
		})
	}
}

func TestRead_FutureBarrierNeedsALoadThatBeginsLater(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w)
		f.Put("k", "cached")
		ctx := barrier.With(t.Context(), time.Now().Add(time.Hour))
		f.is(f.getWith(ctx, &Plan{}, "k"), "cached from redis, hit")

		w.Write("k", "old")
		release := w.HoldLoad()
		first := f.startWith(ctx, f.plan(), "k")
		w.Sleep(time.Millisecond)
		w.Write("k", "new")
		second := f.startWith(ctx, f.plan(), "k")
		release()
		f.is(first.Result(), "old from loader, direct")
		f.is(second.Result(), "new from loader, direct")
	})
}

func TestRead_LoadForAnAuditIsNeitherLeasedNorStored(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w)
		f.Invalidate("k") // an ordinary read would take the lease with its first command
		f.Put("cached", "v")
		w.Write("k", "v")
		f.inAudit(func(ctx context.Context) {
			f.is(f.read(ctx, f.plan(), "cached")[0].Result, "v from redis, hit")
			f.is(f.read(ctx, f.plan(), "k")[0].Result, "v from loader, wait")
		})
		Equal(t, "the key is in Redis", f.inRedis("k"), false)

		w.Down()
		f.inAudit(func(ctx context.Context) { f.read(ctx, f.plan(), "k") })
		Equal(t, "the copy after a load without Redis", f.LocalRow("k"), nil)
	})
}

func TestRead_FailsOnceTheClientTakesNoWork(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w)
		f.Invalidate("k")
		f.Spy().After("Read", func() { f.Client.Work.Close(0) })
		Is(t, f.get("k").Err, base.ErrClosed)
		Equal(t, "its lease is in Redis", f.inRedis("k"), false)

		Is(t, f.get("k").Err, base.ErrClosed)
		Is(t, f.getWith(Consistent(t.Context()), f.plan(), "k").Err, base.ErrClosed)
		Is(t, f.getWith(t.Context(), &Plan{}, "k").Err, base.ErrClosed)
		Equal(t, "flights", f.reader.InFlight(), 0)
	})
}

func TestRead_ReleasesTheLeaseOfALoadThatDoesNotFinish(t *testing.T) {
	Case(t, "its caller has left", func(t *testing.T, w *World) {
		f := newFixture(t, w)
		ctx, cancel := context.WithCancel(t.Context())
		f.Spy().After("Lease", func() {
			cancel()
			time.Sleep(time.Millisecond) // lets the caller leave
		})
		Is(t, f.getWith(ctx, f.plan(), "k").Err, context.Canceled)
		w.Sleep(time.Millisecond)
		Equal(t, "the lease is in Redis", f.inRedis("k"), false)
		Equal(t, "loads and flights", w.Loads()+f.reader.InFlight(), 0)
	})
	Case(t, "a step panics", func(t *testing.T, w *World) {
		f := newFixture(t, w, func(s *Setup) { s.Values.NewRow = func(base.Key, *base.Row) *base.Row { panic("step") } })
		Equal(t, "the error is a panic", base.IsPanic(f.get("k").Err), true)
		Equal(t, "the lease is in Redis", f.inRedis("k"), false)
	})
}

func TestRead_CancellationOfTheLeaderDoesNotDegradeTheOthers(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w)
		f.Put("k", "v")
		ctx, cancel := context.WithCancel(t.Context())
		gate := make(chan struct{})
		f.Spy().Before("Read", func() { <-gate })
		leader := f.startWith(ctx, f.plan(), "k")
		other := f.start("k")

		cancel()
		close(gate)
		Is(t, leader.Result().Err, context.Canceled)
		f.is(other.Result(), "v from redis, hit")
	})
}

func TestRead_LoadRunsUntilItsLastCallerLeaves(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w)
		w.HoldLoad()
		var cancels []context.CancelFunc
		for range 2 {
			ctx, cancel := context.WithCancel(t.Context())
			f.startWith(ctx, f.plan(), "k")
			cancels = append(cancels, cancel)
		}
		for i, cancel := range cancels {
			Equal(t, "the key is being read", f.reader.IsReading(f.Address("k").Hash), true)
			Equal(t, "running loads", f.Client.Limiter.Running(), 1)
			cancel()
			Equal(t, "the lease is in Redis", f.inRedis("k"), i == 0)
		}
		Equal(t, "running loads at the end", f.Client.Limiter.Running(), 0)
	})
}

func TestRead_LoaderInheritsTheSessionAndTheProfilerLabels(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		var inside mode.Mode
		var route string
		f := newFixture(t, w, Loading(func(ctx context.Context, _ string) (string, error) {
			inside = *mode.Of(ctx)
			route, _ = pprof.Label(ctx, "route")
			return "v", nil
		}))
		ctx, session := InSession(pprof.WithLabels(t.Context(), pprof.Labels("route", "/users")))
		f.getWith(ctx, f.plan(), "k")
		Equal(t, "the mode", inside, mode.Mode{Consistent: true, Session: session})
		Equal(t, "the label", route, "/users")

		w.Down()
		f.get("degraded")
		Equal(t, "the mode of a load that is not stored", inside, mode.Mode{})
	})
}

func TestRead_LoaderThatChoseTheReplicaIsRepeatedAfterARecentTag(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		calls := 0
		f := newFixture(t, w, Loading(func(ctx context.Context, _ string) (string, error) {
			calls++
			if loading.RecentlyInvalidated(ctx) {
				return "primary|red", nil
			}
			return "replica|red", nil
		}), Tagged, Lagging)
		Is(t, f.Process.InvalidateTag("red"), nil)
		f.is(f.get("a"), "primary|red from loader, miss")
		Equal(t, "calls", calls, 2)

		f.Invalidate("b")
		f.is(f.get("b"), "primary|red from loader, miss")
		Equal(t, "calls after a load that knew of its key", calls, 3)
	})
}

func TestRead_BatchWaitsUntilItsPreviousPartIsStored(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w)
		f.Put("hit", "v")
		release := f.holdFill()
		p := &Plan{Loader: f.Loader, Batch: true}
		f.read(t.Context(), p, "hit", "a", "b")
		Equal(t, "awaited fills", len(p.filling), 1)

		next := f.startWith(t.Context(), p, "hit")
		Equal(t, "the next part has returned", next.Done(), false)
		release()
		next.Result()
		Equal(t, "awaited fills afterwards", len(p.filling), 0)
	})
}

func TestRead_OuterEntryIsStoredAfterItsInnerOnes(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		inner := newFixture(t, w)
		outer := inner.builtFrom("k")
		w.Write("k", "v")
		release := inner.holdFill()
		outer.is(outer.get("p"), "page from loader, miss")
		Equal(t, "before the inner fill", outer.Stored("p"), None)
		release()
		Equal(t, "after it", outer.Stored("p"), "page")
	})
}

func TestRead_FallbackErrorAppliesOnlyToAnOutage(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w, fallbackError)
		w.Write("k", "v")
		f.LeavePending("k")
		f.is(f.get("k"), "v from loader, bypassed")
		f.is(f.getWith(Consistent(t.Context()), f.plan(), "k"), "v from loader, bypassed")
		f.Process.SetFailing(true)
		Is(t, f.get("k").Err, base.ErrUnavailable)
		Equal(t, "refused keys", f.Counters.Unavailable.Load(), 1)

		without := newFixture(t, w, Stale)
		without.expire("k", "old")
		w.Down()
		without.is(without.get("k"), "v from loader, redis")
	})
}

func TestRead_ReplayedDeleteSparesAValueFromSet(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w)
		Is(t, f.Fill(f.Lease(store.LeaseToWrite, "set"), "v").Err, nil)
		f.Put("loaded", "v")
		f.LeaveReplay("set")
		f.LeaveReplay("loaded")
		f.is(f.get("set"), "v from redis, hit")
		f.is(f.get("loaded"), "(none) from loader, bypassed")
	})
}

func TestRelease_RecyclesOnlyAnOpThatNothingRefersTo(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w)
		f.Put("hit", "v")
		recycled := func(op *Op) bool {
			f.reader.Release(op)
			return op.Result == nil
		}
		hit := func() *Op { return f.read(t.Context(), f.plan(), "hit")[0] }

		Equal(t, "a hit", recycled(hit()), true)
		Equal(t, "a miss", recycled(f.read(t.Context(), f.plan(), "k")[0]), false)
		Equal(t, "a read under Bypass", recycled(f.read(Bypass(t.Context()), f.plan(), "k")[0]), false)
		repeated, shared := hit(), hit()
		repeated.Again()
		shared.own.shared = true
		Equal(t, "a hit that is read again", recycled(repeated), false)
		Equal(t, "a hit that another caller has found", recycled(shared), false)
	})
}

func TestReadLocal_AnswersOnlyWhatTheLocalTierMayServe(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		hits := func(f *fixture, ctx context.Context, key string) bool {
			ops := opsOf(key)
			f.reader.Locate(ops)
			defer synctest.Wait()
			return len(f.reader.ReadLocal(ctx, f.plan(), ops)) == 0
		}
		f := newFixture(t, w, Colliding, Refreshing)
		f.Copy("k", "v")
		Equal(t, "its key", hits(f, t.Context(), "k"), true)
		Equal(t, "a key with the same hash", hits(f, t.Context(), "other"), false)
		Equal(t, "a consistent read", hits(f, Consistent(t.Context()), "k"), false)
		Equal(t, "without a local tier", hits(newFixture(t, w, WithoutLocal), t.Context(), "k"), false)

		w.Write("k", "new")
		w.Sleep(TTL * 3 / 4)
		hits(f, t.Context(), "k")
		Equal(t, "after a hit on an old value", Text(f.LocalRow("k")), "new")

		local := fixtureOf(t, w, w.LocalCache())
		local.Put("fresh", "v")
		local.Put("stale", "v").StaleReason = 1
		Equal(t, "a consistent read without Redis", hits(local, Consistent(t.Context()), "fresh"), true)
		Equal(t, "that of a stale value", hits(local, Consistent(t.Context()), "stale"), false)
	})
}

func TestRead_BackgroundWorkDropsTheCallersContext(t *testing.T) {
	type request struct{}
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w)
		op := f.read(context.WithValue(t.Context(), request{}, "reused later"), f.plan(), "k")[0]
		Equal(t, "the value after the call", op.group.Values.Value(request{}), nil)
	})
}
