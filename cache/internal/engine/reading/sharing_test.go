package reading

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/tracking"
	. "github.com/go-nearside/nearside/cache/internal/enginetest"
	"github.com/go-nearside/nearside/cache/internal/frame"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/servertime"
)

func TestJoin_NeedsTheSameKeyAndKindOfRead(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w, Colliding)
		join := func(key string, need freshness) (joined bool) {
			mine := &flight{need: need, group: new(group)}
			mine.group.Open()
			f.Begin(&mine.Item, f.Address(key))
			found, _ := f.reader.flights.join(mine, f.reader.arrive())
			Equal(t, "the flight is marked as shared", found.shared, found != mine)
			Equal(t, "its stamp is guarded", found.Guard != nil, true)
			return found != mine
		}
		needs := []freshness{{}, {purpose: Trial}, {purpose: forAudit}, {origin: 7}, {unverified: true}, {unverified: true, bypassed: true}}
		for _, again := range []bool{false, true} {
			for _, need := range needs {
				Equal(t, "a read has joined", join("k", need), again)
			}
			Equal(t, "a key with the same hash has joined", join("other", freshness{}), again)
		}

		f.Invalidate("k")
		Equal(t, "a read after an invalidation has joined", join("k", freshness{}), false)
		Equal(t, "flights", f.reader.InFlight(), len(needs)+1)
		Equal(t, "another hash of the shard is being read", f.reader.IsReading(1+flightShards), false)
	})
}

func TestJoin_RecordsTheStartOnlyIfAReadMayAskForIt(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w)
		timed := func(key string, need freshness) bool {
			mine := &flight{need: need}
			f.Begin(&mine.Item, f.Address(key))
			f.reader.flights.join(mine, f.reader.arrive())
			return mine.began != 0
		}
		Equal(t, "an ordinary read", timed("a", freshness{}), false)
		Equal(t, "a strict read", timed("b", freshness{since: 1}), true)
		f.Process.SetBus(store.BusDown)
		Equal(t, "a read while the bus is down", timed("c", freshness{}), true)
	})
}

func TestSatisfies_StrictReadNeedsWorkThatBeganAfterIt(t *testing.T) {
	lease, otherLease := frame.Token{1}, frame.Token{2}
	strict := freshness{since: 10, lease: lease}
	loaded, stored := Answer{Tier: base.TierLoader}, Answer{Tier: base.TierRedis}
	dependent := Answer{Tier: base.TierRedis, Tags: tracking.NewRecorder(nil).List()}

	for name, test := range map[string]struct {
		flight *flight
		need   freshness
		answer Answer
		want   bool
	}{
		"an ordinary read":            {&flight{}, freshness{}, Answer{Tier: base.TierLocal}, true},
		"a local value":               {&flight{began: 11}, strict, Answer{Tier: base.TierLocal}, false},
		"a failure":                   {&flight{}, strict, Answer{Tier: base.TierLoader, Err: ErrInjected}, true},
		"a later load":                {&flight{start: loadStart{at: 10}}, strict, loaded, true},
		"an earlier load":             {&flight{start: loadStart{at: 9, lease: otherLease}}, strict, loaded, false},
		"one whose lease is intact":   {&flight{start: loadStart{at: 9, lease: lease}}, strict, loaded, true},
		"one without any lease":       {&flight{start: loadStart{at: 9}}, freshness{since: 10}, loaded, false},
		"a later hit":                 {&flight{began: 10}, strict, stored, true},
		"an earlier hit":              {&flight{began: 9}, strict, stored, false},
		"a hit after a failed probe":  {&flight{began: 10}, freshness{since: 10, unverified: true}, stored, false},
		"dependencies from copies":    {&flight{began: 10}, strict, dependent, false},
		"dependencies from the store": {&flight{began: 10, need: strict}, strict, dependent, true},
	} {
		Equal(t, name, test.flight.satisfies(&test.need, &test.answer), test.want)
	}
}

func TestTooOld_AppliesWhileAnInvalidationCanBeMissed(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f, fallback := newFixture(t, w), newFixture(t, w, fallbackStale)
		fallback.Process.SetBus(store.BusDown)
		arrived, early := arrival{at: 100, maxAge: 10}, &flight{began: 89}

		for name, test := range map[string]struct {
			answer Answer
			want   bool
		}{
			"a recent load":        {Answer{Tier: base.TierLoader, Loaded: 90}, false},
			"an old load":          {Answer{Tier: base.TierLoader, Loaded: 89}, true},
			"a failure":            {Answer{Tier: base.TierLoader, Err: ErrInjected}, false},
			"a load without Redis": {Answer{Tier: base.TierLoader, Why: base.WhyRedis}, false},
			"a hit":                {Answer{Tier: base.TierRedis}, false},
			"a handoff":            {Answer{Tier: base.TierRedis, handedOff: true}, true},
			"a stale value":        {Answer{Stale: true}, true},
		} {
			Equal(t, name, f.reader.tooOld(early, &test.answer, arrived), test.want)
			Equal(t, name+" with a live bus", f.reader.tooOld(early, &test.answer, arrival{at: 100, maxAge: anyAge}), false)
		}
		Equal(t, "a stale value with FallbackStale", fallback.reader.tooOld(early, &Answer{Stale: true}, arrived), false)
	})
}

func TestLaggedBefore_ComparesTheLimitWithTheArrival(t *testing.T) {
	arrived := arrival{at: 100}
	Equal(t, "no limit", (&Answer{}).laggedBefore(arrived), false)
	Equal(t, "a later limit", (&Answer{LagLimit: 100}).laggedBefore(arrived), false)
	Equal(t, "an earlier limit", (&Answer{LagLimit: 99}).laggedBefore(arrived), true)
	Equal(t, "a load that began later", (&Answer{LagLimit: 99, Loaded: 100}).laggedBefore(arrived), false)
}

func TestValidFor_ChecksWhatChangedBeforeTheCallerArrived(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		inner := newFixture(t, w)
		outer := inner.builtFrom("k")
		before := outer.reader.arrive()
		a := *outer.get("p")
		stale := a
		stale.Stale = true
		Equal(t, "an unchanged entry", a.validFor(outer.reader.arrive()), true)

		w.Sleep(NegativeTTL)
		Equal(t, "an expired inner entry", a.validFor(outer.reader.arrive()), false)
		Equal(t, "that for a stale answer", stale.validFor(outer.reader.arrive()), true)
		inner.Invalidate("k")
		Equal(t, "an invalidated inner entry", stale.validFor(outer.reader.arrive()), false)
		Equal(t, "that for an earlier caller", a.validFor(before), true)
		Equal(t, "unknown tags after an invalidation of any", (&Answer{}).validFor(arrival{tagSequence: 1}), false)
	})
}

func TestMustRepeat_CallerAfterAnInvalidationGetsAnotherLoad(t *testing.T) {
	Case(t, "of a tag", func(t *testing.T, w *World) {
		f := newFixture(t, w, Tagged, withoutLeaseWait)
		w.Write("k", "old|red")
		defer f.holdFill()()
		f.get("k")
		w.Write("k", "new|red")
		Is(t, f.Process.InvalidateTag("red"), nil)
		f.is(f.start("k").Result(), "new|red from loader, wait")
	})
	Case(t, "of an inner key", func(t *testing.T, w *World) {
		inner := newFixture(t, w)
		outer := inner.builtFrom("k")
		release := outer.holdFill()
		outer.get("p")
		inner.Invalidate("k")
		later := outer.start("p")
		release()
		outer.is(later.Result(), "page from loader, miss")
		Equal(t, "waits for a lease", outer.Counters.LeaseWaits.Load(), 0)
	})
}

func TestMustRepeat_LateCallerOfATimedOutLoadGetsItsOwn(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w)
		w.Write("k", "v")
		first, _ := f.startHeld("k")
		early := f.start("k")
		w.Sleep(LoadTimeout / 2)
		late := Start(t, func() *Op { return f.read(t.Context(), f.plan(), "k")[0] })
		w.Sleep(LoadTimeout/2 + maxPoll)

		Is(t, first.Result().Err, context.DeadlineExceeded)
		Is(t, early.Result().Err, context.DeadlineExceeded)
		op := late.Result()
		f.is(op.Result, "v from loader, miss")
		Equal(t, "its second round has reused the first flight or group", op.awaited == &op.own || op.awaited.group == &op.group, false)
		Equal(t, "it is marked", op.pinned && op.need.repeated, true)
	})
}

func TestMustRepeat_LoadWithoutAContextIsOnlyForItsLike(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		inner := newFixture(t, w, Stale)
		outer := inner.builtFrom("k", Refreshing)
		inner.expire("k", "old")
		release := w.HoldLoad()
		outer.refresh("a")
		outer.refresh("b")
		release()
		Equal(t, "loads for two refreshes", w.Loads(), 1)
		Equal(t, "the old entry is kept", inner.Lookup("k").Stale, true)

		release = w.HoldLoad()
		outer.refresh("c")
		caller := inner.start("k")
		w.Write("k", "v")
		release()
		w.Sleep(maxPoll)
		inner.is(caller.Result(), "v from loader, miss")
	})
}

func TestSuitsOnlyItsLoader_CycleMattersOnlyInsideAnotherLoad(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w)
		cyclic := &Answer{Reads: tracking.NewRecorder(f.Cache.Cache)}
		cyclic.Reads.RecordFailedLookup("index", false, true)
		begun := func(ctx context.Context) *flight {
			g := new(group)
			g.Begin(ctx, nil)
			g.Values.Release()
			return &flight{group: g}
		}
		Equal(t, "the start of the cycle", begun(t.Context()).suitsOnlyItsLoader(t.Context(), cyclic), false)
		f.around(func(ctx context.Context) {
			Equal(t, "a load inside it", begun(ctx).suitsOnlyItsLoader(t.Context(), cyclic), true)
			Equal(t, "another nested load", begun(ctx).suitsOnlyItsLoader(t.Context(), &Answer{}), false)
		}).get("p")
		synctest.Wait()
	})
}

func TestMarkLoading_TrackedLeaseProvesNothing(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		start := func(f *fixture, key string, need freshness) loadStart {
			leased := &flight{Item: *f.Lease(store.LeaseToRead, key), need: need}
			f.reader.resolver.recordStart([]*flight{leased}, 5)
			Equal(t, "the flight is loading", leased.loading.Load(), true)
			if leased.start.lease == leased.Granted.Token {
				leased.start.lease = frame.Token{1}
			}
			return leased.start
		}
		tracked := newFixture(t, w, Tracked)
		Equal(t, "an untracked cache", start(newFixture(t, w), "a", freshness{}), loadStart{at: 5, lease: frame.Token{1}})
		Equal(t, "a tracked cache", start(tracked, "b", freshness{}), loadStart{})
		Equal(t, "a strict read of it", start(tracked, "c", freshness{since: servertime.Client(time.Second)}), loadStart{at: 5})
	})
}

func TestWorthJoining_StrictReadSkipsAFlightThatCannotSatisfyIt(t *testing.T) {
	loading := func(at servertime.Client, need freshness) *flight {
		f := &flight{start: loadStart{at: at}, need: need}
		f.loading.Store(true)
		return f
	}
	strict, repeated := freshness{since: 10}, freshness{since: 10, repeated: true}
	for name, test := range map[string]struct {
		flight *flight
		need   freshness
		want   bool
	}{
		"a repeated ordinary read":       {loading(9, freshness{}), freshness{repeated: true}, true},
		"a flight that has yet to load":  {&flight{}, strict, true},
		"an earlier load":                {loading(9, strict), strict, false},
		"a later load":                   {loading(10, freshness{}), strict, true},
		"that after a useless answer":    {loading(10, freshness{}), repeated, false},
		"a strict one after such":        {loading(10, strict), repeated, true},
		"an earlier load, without Redis": {loading(9, strict), freshness{since: 10, unverified: true}, true},
	} {
		Equal(t, name, test.flight.worthJoining(&test.need), test.want)
	}
}

func TestMustRepeat_CallerOfARefusedFlightLoadsItself(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		var f *fixture
		f = newFixture(t, w, Loading(func(ctx context.Context, key string) (string, error) {
			if w.Loads() == 0 { // its read of its own key starts a flight that is refused after a second
				f.Invalidate(key)
				f.Spy().Before("Read", func() { time.Sleep(time.Second) })
				w.Load(ctx, key)
				f.read(ctx, f.plan(), key)
			}
			return "v", nil
		}))
		f.start("k")
		caller := f.start("k")
		w.Sleep(time.Second + maxPoll)
		f.is(caller.Result(), "v from loader, miss")
		Equal(t, "its load is stored", f.Stored("k"), "v")
	})
}
