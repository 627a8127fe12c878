package reading

import (
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	. "github.com/go-nearside/nearside/cache/internal/enginetest"
	"github.com/go-nearside/nearside/cache/internal/store"
)

func TestLookup_HitKeepsACopyForTheRestOfItsLife(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w, Stale)
		origin := f.Put("k", "v").Origin
		w.Sleep(TTL / 4)
		a := f.is(f.get("k"), "v from redis, hit")
		Equal(t, "the origin", a.Origin, origin)
		Equal(t, "the lag limit", LocalAnswer(f.LocalRow("k")).LagLimit, 0)
		f.Near("the expiry", a.localExpiry, TTL*3/4)
		f.Near("the end of the copy", f.LocalRow("k").End(), TTL*3/4+StaleTTL)
	})
}

func TestLookup_CountsTheHitsOfCallers(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f, local := newFixture(t, w), fixtureOf(t, w, w.LocalCache())
		for _, f := range []*fixture{f, local} {
			f.Put("k", "v")
			for range 2*hitsPerAge + 1 {
				f.get("k")
			}
			f.reader.Finder.ProbeUncounted(t.Context(), []base.Address{f.Address("k")})
		}
		Equal(t, "hits in Redis", f.Counters.RedisHits.Load(), 2*hitsPerAge+1)
		Equal(t, "hits without Redis", local.Local.Hits(), 2*hitsPerAge+1)
		Equal(t, "recorded ages", f.Process.Recorded.Points(t)["nearside.cache.age{nearside.cache.name=c,nearside.stale=false}"], 2)
	})
}

func TestLookup_ReplacesAnEntryThatItRejects(t *testing.T) {
	Case(t, "an invalidated tag", func(t *testing.T, w *World) {
		f := newFixture(t, w, Tagged)
		f.Put("k", "old|red")
		Is(t, f.Process.InvalidateTag("red"), nil)
		w.Write("k", "new")
		f.is(f.get("k"), "new from loader, miss")
		Equal(t, "invalid entries", f.Counters.InvalidFrames.Load(), 1)
	})
	Case(t, "a changed dependency", func(t *testing.T, w *World) {
		inner := newFixture(t, w)
		outer := inner.builtFrom("k")
		outer.get("p")
		outer.is(outer.get("p"), "page from redis, hit")
		inner.Invalidate("k")
		outer.is(outer.get("p"), "page from loader, miss")
		Equal(t, "outdated entries", outer.Counters.Outdated.Load(), 1)
	})
	Case(t, "a codec error", func(t *testing.T, w *World) {
		w.Cache().Put("k", "v")
		f := newFixture(t, w, FailingDecode)
		f.is(f.get("k"), "(none) from loader, miss")
		Equal(t, "warnings", f.Process.Logs.Count("failed to decode a Redis entry"), 1)
	})
}

func TestLookup_EntryFromBeforeAGapNeedsItsTags(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w, Tagged)
		f.Put("k", "v|red")
		Is(t, w.Cache(Tagged).Process.InvalidateTag("blue"), nil)
		f.Process.SkipTagChanges()
		f.is(f.get("k"), "v|red from redis, hit")
		f.Process.BreakTags()
		f.is(f.get("k"), "(none) from loader, redis")
	})
}

func TestLease_StopsAfterTwoRejectedEntries(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f, other := newFixture(t, w, FailingDecode), w.Cache()
		spy := f.Spy()
		var race func()
		race = func() {
			other.Put("k", "v")
			spy.Before("Lease", race)
		}
		spy.Before("Lease", race)
		f.is(f.get("k"), "(none) from loader, wait")
		Equal(t, "lease requests", spy.Calls("Lease"), maxLeaseRounds)
	})
}

func TestReadCached_TellsAMissFromWhatItCannotRead(t *testing.T) {
	newer := func(w *World) { w.Cache(WithSchema(1)).Put("k", "v") }
	newerWrite := func(w *World) { w.Cache(WithSchema(1)).Lease(store.LeaseToWrite, "k") }
	for name, test := range map[string]struct {
		option  Option
		prepare func(*World)
		want    error
	}{
		"a miss":                       {fallbackError, func(*World) {}, base.ErrNotCached},
		"an outage":                    {WithoutLoader, (*World).Down, base.ErrNotCached},
		"an outage with FallbackError": {fallbackError, (*World).Down, base.ErrUnavailable},
		"a newer entry":                {WithoutLoader, newer, base.ErrNotCached},
		"an authoritative newer entry": {Authoritative, newer, store.ErrNewer},
		"an authoritative newer write": {Authoritative, newerWrite, store.ErrNewer},
	} {
		Case(t, name, func(t *testing.T, w *World) {
			f := newFixture(t, w, test.option)
			test.prepare(w)
			a := f.getWith(t.Context(), &Plan{}, "k")
			Is(t, a.Err, test.want)
			Equal(t, "it confirms that there is no entry", a.noEntry, false)
			Equal(t, "counted as a miss", f.Counters.Misses.Load() == 1, test.want == base.ErrNotCached)
		})
	}
}

func TestReadCached_ExpiredEntryIsAMiss(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w, Stale, fallbackError)
		f.expire("k", "old")
		spy := f.Spy()
		Is(t, f.getWith(t.Context(), &Plan{}, "k").Err, base.ErrNotCached)
		Equal(t, "reads of an expired entry", spy.Calls("Read"), 1)
	})
}

func TestReadCached_GetsAValueThatIsStillBeingStored(t *testing.T) {
	for name, test := range map[string]struct {
		consistent bool
		meanwhile  func(*fixture)
		found      bool
	}{
		"an ordinary read":   {meanwhile: func(*fixture) {}, found: true},
		"a consistent read":  {consistent: true, meanwhile: func(*fixture) {}},
		"an invalidated key": {meanwhile: func(f *fixture) { f.Invalidate("k") }},
		"an invalidated tag": {meanwhile: func(f *fixture) { f.Process.InvalidateTag("red") }},
		"an expired value":   {meanwhile: func(f *fixture) { f.w.Sleep(TTL) }},
		"a missed message": {meanwhile: func(f *fixture) {
			f.Process.SetBus(store.BusDown)
			f.w.Sleep(Heartbeat + time.Millisecond)
		}},
	} {
		Case(t, name, func(t *testing.T, w *World) {
			f := newFixture(t, w, Tagged)
			w.Write("k", "v|red")
			defer f.holdFill()()
			loaded := f.read(t.Context(), f.plan(), "k")[0]
			test.meanwhile(f)

			ctx := t.Context()
			if test.consistent {
				ctx = Consistent(ctx)
			}
			Equal(t, "found", f.getWith(ctx, &Plan{}, "k").Err == nil, test.found)
			if test.found {
				Equal(t, "the flight is marked as shared", loaded.own.shared, true)
			}
		})
	}
}

func TestReadCached_IgnoresALoadWithoutAFreshAnswer(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w, Stale, withSoftTimeout)
		f.expire("k", "old")
		call, release := f.startHeld("k")
		defer release()
		Is(t, f.getWith(t.Context(), &Plan{}, "k").Err, base.ErrNotCached)
		w.Sleep(softTimeout)
		Equal(t, "the caller has a stale value", call.Result().Stale, true)
		Is(t, f.getWith(t.Context(), &Plan{}, "k").Err, base.ErrNotCached)
	})
}

func TestProbe_ConsistentReadSharesOnlyALoadWhoseLeaseIsIntact(t *testing.T) {
	for name, option := range map[string]Option{"values": Stale, "live objects": LocalOnly} {
		for _, intact := range []bool{true, false} {
			Case(t, name, func(t *testing.T, w *World) {
				f := newFixture(t, w, option)
				w.Write("k", "old")
				_, release := f.startHeld("k")
				w.Sleep(time.Millisecond)
				want := "old"
				if !intact {
					want = "new"
					w.Write("k", want)
					f.Lose("k")
				}
				consistent := f.startWith(Consistent(t.Context()), f.plan(), "k")
				release()
				Equal(t, "the value", Text(consistent.Result().Row), want)
				Equal(t, "it shared the load", w.Loads() == 1, intact)
			})
		}
	}
}

func TestProbe_FailedProbeIsNotRepeated(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w)
		f.Put("k", "cached")
		spy := f.Spy()
		spy.Before("Read", w.Down)
		spy.After("Read", w.Up)
		f.is(f.getWith(Consistent(t.Context()), f.plan(), "k"), "(none) from loader, redis")
		Equal(t, "reads", spy.Calls("Read"), 1)
	})
}

// The delete may be confirmed between the probe and the flight, which then must not look like an outage.
func TestProbe_PendingDeleteRemainsTheReasonForTheLoad(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w)
		f.LeavePending("k")
		op := opsOf("k")[0]
		f.Begin(&op.own.Item, f.Address("k"))
		later := flight{need: f.reader.needAfterProbe(op, f.Now())}
		Equal(t, "the reason", later.why(), base.WhyBypassed)
	})
}

func TestProbe_MissLeavesNothingForTheFlight(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w)
		w.Cache(WithSchema(1)).Put("k", "newer")
		w.Write("k", "v")
		f.Spy().After("Read", func() { f.Lose("k") })
		f.getWith(Consistent(t.Context()), f.plan(), "k")
		Equal(t, "the entry, which is not a companion", f.Stored("k"), "v")
	})
}
