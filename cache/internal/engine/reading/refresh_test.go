package reading

import (
	"context"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	. "github.com/go-nearside/nearside/cache/internal/enginetest"
)

// age stores a value in both tiers, and waits until its refresh is due.
func (f *fixture) age(key, text string) *base.Row {
	row := f.Copy(key, text)
	f.w.Sleep(TTL * 3 / 4)
	return row
}

func TestRefresh_BeginsWithAHitInRedisOnAnOldValue(t *testing.T) {
	for name, with := range map[string]func(context.Context) context.Context{"ordinary": context.WithoutCancel, "consistent": Consistent} {
		Case(t, name, func(t *testing.T, w *World) {
			f := newFixture(t, w, Refreshing, Tagged)
			f.Put("k", "old")
			spy := f.Spy()
			w.Write("k", "new")
			f.getWith(with(t.Context()), f.plan(), "k")
			Equal(t, "lease requests for a young value", spy.Calls("Lease"), 0)

			w.Sleep(TTL * 3 / 4)
			release := w.HoldLoad()
			f.is(f.getWith(with(t.Context()), f.plan(), "k"), "old from redis, hit")
			Equal(t, "running refreshes", f.reader.Refresher.Running(), 1)
			release()
			Equal(t, "the copy", Text(f.LocalRow("k")), "new")
			Equal(t, "refreshes", f.Counters.Refreshes.Load(), 1)
			Equal(t, "running refreshes afterwards", f.reader.Refresher.Running(), 0)
		})
	}
}

func TestRefresh_TakesANewerValueFromRedis(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w, Refreshing, Tagged)
		f.age("k", "old")
		f.Put("k", "new")
		f.refresh("k")
		Equal(t, "the copy", Text(f.LocalRow("k")), "new")
		Equal(t, "loads", w.Loads(), 0)
	})
}

func TestRefresh_ReadsAnEpochThatIsNotCached(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w, Refreshing)
		f.age("k", "old")
		w.Write("k", "new")
		f.Validity.Epochs.SetUnverified()
		f.refresh("k")
		Equal(t, "the entry", f.Stored("k"), "new")
	})
}

func TestClaim_IsLimitedInTimeAndNumber(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w, Refreshing)
		row, r := f.age("k", "v"), f.reader.Refresher
		Equal(t, "the first claim", r.Claim(row, 1), true)
		Equal(t, "the second", r.Claim(row, 1), false)
		w.Sleep(RetryAfter)
		r.running.Store(maxRefreshes)
		Equal(t, "one at the limit", r.Claim(row, 1), false)
		r.running.Store(0)
		Equal(t, "a later one", r.Claim(row, 1), true)
	})
}

func TestRefresh_FreesItsSlotWhateverHappens(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w, Refreshing)
		f.refresh("k")
		Equal(t, "the log", f.Process.Logs.String(), "")
		f.Spy().Before("Lease", func() { panic("step") })
		f.refresh("k")
		Equal(t, "warnings", f.Process.Logs.Count("background refresh failed"), 1)
		f.Client.Work.Close(0)
		f.refresh("k")
		Equal(t, "slots in use", f.Client.Limiter.Running(), 0)
	})
}

func TestRefresh_FetchRunsWithItsCallerExceptInAnAudit(t *testing.T) {
	type tenant struct{}
	Run(t, func(t *testing.T, w *World) {
		f, own := newFixture(t, w, Refreshing, WithoutLoader), newFixture(t, w, Refreshing)
		fetch := Func(func(ctx context.Context, _ string) (string, error) {
			time.Sleep(time.Second)
			return "of " + ctx.Value(tenant{}).(string), nil
		})
		f.Client.ContextKeys.Add(tenant{})
		rows := []*base.Row{f.age("k", "old")}
		ctx := context.WithValue(t.Context(), tenant{}, "a caller")

		f.inAudit(func(ctx context.Context) { f.reader.Refresher.Refresh(ctx, fetch, rows) })
		Equal(t, "refreshes in an audit", f.Counters.Refreshes.Load(), 0)
		own.inAudit(func(ctx context.Context) { own.reader.Refresher.Refresh(ctx, nil, []*base.Row{NewRow("other", "")}) })
		f.reader.Refresher.Refresh(ctx, fetch, rows)
		Equal(t, "the value after the call", f.Stored("k"), "of a caller")
		Equal(t, "refreshes with the cache's loader in an audit", own.Counters.Refreshes.Load(), 1)
	})
}

func TestRefresh_EmptyResultIsStoredOnlyIfItIsCredible(t *testing.T) {
	withContext := func(s *Setup) {
		s.Values.BackgroundContext = func(ctx context.Context, _ base.Key) context.Context { return ctx }
	}
	for name, test := range map[string]struct {
		option      Option
		old, loaded []string
		noCopy      bool
		stored      bool
	}{
		"a value":                {option: Stale, old: []string{"a"}, loaded: []string{"b"}, stored: true},
		"a suddenly empty one":   {option: Stale, old: []string{"a"}},
		"one that was empty":     {option: Stale, stored: true},
		"one without a copy":     {option: Stale, old: []string{"a"}, noCopy: true, stored: true},
		"one with its context":   {option: withContext, old: []string{"a"}, stored: true},
		"one from a Fetch's own": {option: WithoutLoader, old: []string{"a"}, stored: true},
	} {
		Case(t, name, func(t *testing.T, w *World) {
			value := test.old
			loader := Func(func(context.Context, string) ([]string, error) { return value, nil })
			f := newFixture(t, w, Holding[[]string](), func(s *Setup) { s.Loader = loader }, Refreshing, test.option)
			f.Loader = loader
			a := f.get("k")
			if test.noCopy {
				f.Local.Drop(f.Address("k").Hash, a.stamp)
			}
			w.Sleep(TTL * 3 / 4)
			value = test.loaded
			f.refresh("k")
			Equal(t, "the key is in Redis", f.inRedis("k"), test.stored)
		})
	}
}

func TestRefresh_WarnsIfACallerFindsTheRowThatItMissed(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w, Refreshing)
		warnings := func() int { return f.Process.Logs.Count("a background refresh found nothing") }
		f.age("k", "old")
		f.refresh("k")
		f.get("k")
		Equal(t, "if the caller finds nothing either", warnings(), 0)

		f.Lose("k")
		w.Write("k", "v")
		f.get("k")
		Equal(t, "if it finds the row", warnings(), 1)
	})
}

func TestEmptyRefreshes_ConcernOneHashUntilItIsInvalidated(t *testing.T) {
	var d emptyRefreshes
	d.record(1, 5)
	Equal(t, "another hash in its slot", d.contradicted(1+uint64(len(d.slots)), 5), false)
	Equal(t, "a later generation", d.contradicted(1, 6), false)
	Equal(t, "the same generation", d.contradicted(1, 5), true)
	Equal(t, "a second time", d.contradicted(1, 5), false)
}

func TestFoundNothing_IncludesEmptyValues(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		filler := newFixture(t, w, Holding[[]string]()).reader.resolver.filler
		Equal(t, "an empty slice", filler.foundNothing(&Answer{Row: NewRow("k", []string{})}), true)
		Equal(t, "one with an element", filler.foundNothing(&Answer{Row: NewRow("k", []string{""})}), false)
	})
}
