package reading

import (
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/tracking"
	. "github.com/go-nearside/nearside/cache/internal/enginetest"
	"github.com/go-nearside/nearside/cache/internal/store"
)

func TestFill_AnswerDescribesTheStoredEntry(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w, Tagged, func(s *Setup) { s.Values.TTLFor = func(*base.Row) time.Duration { return TTL / 2 } })
		w.Sleep(time.Second) // so that the times differ from zero
		f.Invalidate("k")
		Is(t, f.Process.InvalidateTag("red"), nil)
		w.Write("k", "v|red")
		call, release := f.startHeld("k")
		w.Sleep(time.Second)
		release()

		a, row := call.Result(), f.LocalRow("k")
		Equal(t, "the caller has the decoded copy", a.Row == row && a.Source != row, true)
		Equal(t, "the origin", [2]uint64{a.Origin, row.Origin}, [2]uint64{f.Lookup("k").Origin(), a.Origin})
		Equal(t, "the stamp", a.stamp, f.Item("k").Stamp)
		Equal(t, "the tags", a.Tags, row.Tags)
		Equal(t, "their sequence", a.tagSequence, f.Validity.TagStamp().Sequence)
		Equal(t, "the ticket", a.ticket, f.Verifier.LastTicket())
		Equal(t, "it has a cost", f.Local.Bytes() > 1, true)
		f.Near("the load", row.Loaded, -time.Second)
		f.Near("the expiry", row.Expires, TTL/2)
		f.Near("the end of sharing", a.shareUntil, TTL/2)
		f.Near("the limit for dependent entries", a.localExpiry, TTL/2-time.Second)

		other := newFixture(t, w, Tagged)
		other.is(other.get("k"), "v|red from redis, hit")
	})
}

func TestFill_OriginSurvivesOnlyAReloadWithoutInvalidation(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		keeps := func(key string, options ...Option) bool {
			f := newFixture(t, w, append(options, Stale)...)
			w.Write(key, "v")
			before := f.expire(key, "v").Origin
			return f.get(key).Origin == before
		}
		Equal(t, "a plain cache", keeps("a"), true)
		Equal(t, "a tagged cache", keeps("b", Tagged), false)

		for _, f := range []*fixture{newFixture(t, w), fixtureOf(t, w, w.LocalCache())} {
			f.Put("a", "other")
			p := &Plan{Loader: f.Loader, Origin: 7}
			Equal(t, "the origin that the plan requires", f.is(f.getWith(t.Context(), p, "a"), "v from loader, miss").Origin, 7)
			Equal(t, "the next read", f.getWith(t.Context(), p, "a").Why, base.WhyHit)
		}
	})
}

// An answer that is not stored still shows that the expired value is outdated. A failure does not.
func TestFill_ResultThatIsNotStoredDecidesOnTheOldEntry(t *testing.T) {
	for name, test := range map[string]struct {
		text    string
		err     error
		cleared bool
	}{
		"too large":             {text: TooLarge, cleared: true},
		"a failing tag hook":    {text: "v|", cleared: true},
		"a possibly absent row": {err: base.PossiblyAbsent(ErrInjected), cleared: true},
		"a failure":             {err: ErrInjected},
	} {
		Case(t, name, func(t *testing.T, w *World) {
			f := newFixture(t, w, Stale, Tagged)
			old := f.expire("k", "old")
			w.Write("k", test.text)
			w.FailLoads(test.err)

			a := f.get("k")
			Equal(t, "the entry is in Redis", f.inRedis("k"), !test.cleared)
			Equal(t, "a value can be served stale", f.Local.Stale(f.Address("k").Hash, f.Keys.Of(old), false) != nil, !test.cleared)
			if test.cleared {
				Equal(t, "its digest and origin", a.Row.Digest+a.Origin, 0)
				Equal(t, "reads from before the release are superseded", f.Item("k").Stamp != a.stamp, true)
			}
		})
	}
}

func TestFill_ValueThatCannotBeEncodedStaysLocal(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w, FailingEncode)
		w.Write("k", "v")
		f.is(f.get("k"), "v from loader, miss")
		Equal(t, "Redis has a placeholder", f.Lookup("k").IsPlaceholder(), true)
		Equal(t, "warnings", f.Process.Logs.Count("kept only in the local tier"), 1)
	})
}

func TestFill_FailureWithoutAStaleAnswerKeepsTheOldEntry(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w, Stale, WithoutLocal)
		f.expire("k", "old")
		w.FailLoads(ErrInjected)
		Is(t, f.getWith(t.Context(), f.planFor(Trial), "k").Err, ErrInjected)
		f.is(f.get("k"), "stale old from redis, failed")
	})
}

func TestFill_ValueBuiltFromAFailedReadKeepsTheOldEntry(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		inner := newFixture(t, w)
		outer := inner.builtFrom("k", Stale)
		spy := outer.Spy()
		w.Write("k", "v")
		outer.get("p")
		w.Sleep(TTL + time.Second)
		w.FailLoads(ErrInjected)

		outer.is(outer.get("p"), "page from loader, miss")
		Equal(t, "the old entry is in Redis", outer.Lookup("p").Stale, true)
		Equal(t, "the lease was released before the answer", spy.Calls("Release"), 1)
		Equal(t, "waiting for other loads is futile", outer.reader.resolver.churn.active(outer.Address("p").Hash, outer.Now()), true)
	})
}

func TestFill_InvalidationDuringTheLoadHandsTheResultOff(t *testing.T) {
	for name, test := range map[string]struct {
		invalidate      func(*Cache, string)
		option          Option
		fills, handOffs int
	}{
		"in this process":    {(*Cache).Invalidate, Stale, 0, 1},
		"in another process": {(*Cache).Lose, Stale, 1, 1},
		"without LeaseWait":  {(*Cache).Invalidate, withoutLeaseWait, 0, 0},
	} {
		Case(t, name, func(t *testing.T, w *World) {
			f := newFixture(t, w, test.option)
			spy := f.Spy()
			w.Write("k", "old")
			call, release := f.startHeld("k")
			test.invalidate(f.Cache, "k")
			release()

			a := f.is(call.Result(), "old from loader, miss")
			Equal(t, "it has an origin", a.Origin != 0, test.fills > 0)
			Equal(t, "fills", spy.Calls("Fill"), test.fills)
			Equal(t, "handoffs", spy.Calls("HandOff"), test.handOffs)
			Equal(t, "releases", spy.Calls("Abandon"), 1-test.fills)
			Equal(t, "refused fills", f.Counters.FillsRefused.Load(), 1)
			Equal(t, "the copy", f.LocalRow("k"), nil)
		})
	}
}

func TestFill_InvalidatedTagStopsTheWaitForLeases(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f, other := newFixture(t, w, Tagged), w.Cache(Tagged)
		spy := f.Spy()
		w.Write("large", TooLarge+"|blue")
		f.get("large")
		Equal(t, "immediate releases of a valid result", spy.Calls("Release"), 0)

		w.Write("k", "v|red")
		_, release := f.startHeld("k")
		Is(t, f.Process.InvalidateTag("red"), nil)
		release()
		Equal(t, "immediate releases", spy.Calls("Release"), 1)

		other.Lease(store.LeaseToRead, "k")
		f.is(f.start("k").Result(), "v|red from loader, wait")
		w.Sleep(time.Second)
		Equal(t, "a later read has returned", f.start("k").Done(), false)
	})
}

func TestFill_LowerVersionReplacesOnlyAnInvalidatedOne(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w, Versioned, Tagged, Stale)
		f.expire("k", "v@2|red")
		w.Write("k", "v@1|red")
		f.get("k")
		Equal(t, "the key is neither filled nor leased", f.Lookup("k").State, store.StateMiss)

		Is(t, f.Process.InvalidateTag("red"), nil)
		f.get("k")
		Equal(t, "after an invalidation", f.Stored("k"), "v@1|red")
	})
}

func TestFill_ValueThatRedisLacksIsKeptBriefly(t *testing.T) {
	Case(t, "the fill fails", func(t *testing.T, w *World) {
		f := newFixture(t, w)
		f.Process.SetBus(store.BusDown)
		spy := f.Spy()
		spy.Before("Fill", w.Down)
		spy.After("Fill", w.Up)
		w.Write("k", "v")
		f.get("k")
		f.Near("the expiry", f.LocalRow("k").Expires, DegradedTTL)
		Equal(t, "the lease is in Redis", f.inRedis("k"), false)
	})
	Case(t, "the read fails", func(t *testing.T, w *World) {
		f := newFixture(t, w)
		w.Write("k", "v")
		w.Down()
		f.Near("the limit for dependent entries", f.get("k").localExpiry, DegradedTTL)
		f.Near("the expiry", f.LocalRow("k").Expires, DegradedTTL)
	})
}

func TestFill_HidesTheOldCopyOnceCallersHaveTheNewValue(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w, func(s *Setup) { s.Policy.RefreshAfter = 1e-9 })
		w.Write("k", "new")
		f.Copy("k", "old")
		w.Sleep(time.Second)
		release := f.holdFill()
		f.refresh("k")
		Equal(t, "during the fill of a refresh", Text(f.LocalRow("k")), "old")
		release()

		f.Copy("k", "old")
		f.Lose("k")
		release = f.holdFill()
		f.is(f.get("k"), "new from loader, miss")
		Equal(t, "during the fill of a read", f.LocalRow("k"), nil)
		Equal(t, "the key is being read", f.reader.IsReading(f.Address("k").Hash), false)
		release()
	})
}

func TestFill_BatchStaysJoinableUntilItIsStored(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w)
		w.Write("large", TooLarge)
		release := f.holdFill()
		f.read(t.Context(), &Plan{Loader: f.Loader, Batch: true}, "a", "large", "b")
		Equal(t, "flights", f.reader.InFlight(), 2)
		f.is(f.get("b"), "(none) from loader, miss")
		Equal(t, "loads", w.Loads(), 3)
		release()
		Equal(t, "flights afterwards", f.reader.InFlight(), 0)
	})
}

func TestFill_RowFromALaggingReplicaExpiresWithTheMarker(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w, Lagging, Stale)
		spy := f.Spy()
		w.Write("k", "v")
		f.Invalidate("k")
		a := f.get("k")
		f.Near("the lag limit", a.LagLimit, Lag)
		f.Near("the end of sharing", a.shareUntil, Lag)
		f.Near("the end of the copy", f.LocalRow("k").End(), Lag)
		f.Near("the limit of a local hit", LocalAnswer(f.LocalRow("k")).LagLimit, Lag)

		other := newFixture(t, w, Lagging, Stale)
		f.Near("the limit of a hit in Redis", other.get("k").LagLimit, Lag)
		f.Near("the limit of its copy", LocalAnswer(other.LocalRow("k")).LagLimit, Lag)

		f.Invalidate("k")
		_, release := f.startHeld("k")
		w.Sleep(Lag)
		release()
		Equal(t, "a slower load is in Redis", f.inRedis("k"), false)
		Equal(t, "immediate releases", spy.Calls("Release"), 1)

		f.Invalidate("k")
		w.FailLoads(ErrInjected)
		Equal(t, "the limit of a failure", f.get("k").LagLimit, 0)
	})
}

func TestFill_DependentEntryEndsWithItsInnerOne(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		inner := newFixture(t, w)
		outer := inner.builtFrom("missing")
		outer.Near("the limit for dependent entries", outer.get("p").localExpiry, NegativeTTL)
	})
}

func TestFill_LiveObjectIsConfirmedByItsPlaceholder(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w, LocalOnly, Tagged)
		get := func() *Answer { return f.getWith(Consistent(t.Context()), f.plan(), "k") }
		w.Write("k", "v|red")
		f.is(get(), "v|red from loader, miss")
		f.is(get(), "v|red from local, hit")
		Equal(t, "hits", f.Local.Hits(), 1)

		w.Cache(LocalOnly, Tagged).Put("k", "v|red")
		f.is(get(), "v|red from loader, miss")
		f.is(f.getWith(t.Context(), &Plan{Loader: f.Loader, Origin: 7}, "k"), "v|red from loader, miss")
		f.Process.BreakTags()
		Equal(t, "the tier while the tags are unknown", f.get("k").Tier, base.TierLoader)
	})
}

func TestFill_StoreWithoutRedisChecksTheStampOfTheLoad(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := fixtureOf(t, w, w.LocalCache())
		w.Write("k", "v")
		f.Invalidate("k")
		f.get("k")
		Equal(t, "the entry", f.Stored("k"), "v")
	})
}

func TestFill_ResultWithoutALeaseIsNotSentButDropsTheOldCopy(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w, Stale, withoutLeaseWait)
		old := f.expire("k", "old")
		w.Cache().Lease(store.LeaseToRead, "k")
		spy := f.Spy()
		w.Write("k", "new")
		f.is(f.get("k"), "new from loader, wait")
		Equal(t, "fills", spy.Calls("Fill"), 0)
		Equal(t, "the value for errors", f.Local.Stale(f.Address("k").Hash, f.Keys.Of(old), false), nil)
	})
}

func TestFill_MissingRowAfterAFailedReadRemovesTheOldEntry(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		failed := tracking.NewRecorder(w.Cache().Cache)
		failed.RecordFailedLookup("index", false, false)
		Equal(t, "it outdates the entries", (&Answer{Err: base.ErrNotFound, Reads: failed}).outdatesEntries(), true)
	})
}
