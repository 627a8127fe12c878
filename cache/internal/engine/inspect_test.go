package engine

import (
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/reading"
	"github.com/go-nearside/nearside/cache/internal/engine/tracking"
	. "github.com/go-nearside/nearside/cache/internal/enginetest"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/cacheerr"
)

func (f *fixture) inspect(key string) KeyState {
	return f.engine.Inspector.Inspect(f.t.Context(), key, key)
}

func TestInspect_DescribesAnEntryInBothTiers(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w, Tagged, Versioned, Stale)
		f.Copy("k", "v@7|red,round")
		w.Sleep(TTL / 4)
		state := f.inspect("k")

		for _, entry := range []EntryState{state.Local, state.Store} {
			Equal(t, "what it is", entry.What, "an entry")
			Equal(t, "it is usable and timed", entry.Usable && entry.Timed, true)
			Equal(t, "the value", entry.Value, "v@7|red,round")
			Equal(t, "the version", entry.Version, 7)
			Equal(t, "tags", entry.Tags, 2)
			f.Near("the age", f.Now().Add(entry.Age), TTL/4)
			f.Near("its freshness", f.Now().Add(entry.FreshFor), TTL*3/4)
			f.Near("its stale period", f.Now().Add(entry.StaleFor), TTL*3/4+StaleTTL)
		}
	})
}

func TestInspect_DescribesUnusualLocalEntries(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w, Colliding, Stale, func(s *Setup) { s.Values.Version = func(*base.Row) uint64 { return 7 } })
		f.Copy("missing", "")
		local := f.inspect("missing").Local
		Equal(t, "a missing row", local.NotFound && local.Value == nil && local.Version == 0, true)
		Equal(t, "a key with the same hash", f.inspect("k").Local.What, "")

		f.Copy("k", "old")
		w.Sleep(TTL + time.Second)
		w.FailLoads(ErrInjected)
		f.get(t.Context(), "k")
		Equal(t, "a value that is served stale", f.inspect("k").Local.What, "a stale entry (failed)")
	})
}

func TestInspect_ShowsTheWorkOnAKey(t *testing.T) {
	type work struct{ inFlight, loading, writing bool }
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w)
		workOn := func(key string) work {
			state := f.inspect(key)
			return work{state.InFlight, state.Loading, state.Writing}
		}
		defer w.HoldLoad()()
		Start(t, func() *reading.Answer { return f.read(t.Context(), &reading.Plan{Loader: f.Loader}, "loaded") })
		f.Lease(store.LeaseToWrite, "written")

		Equal(t, "a load", workOn("loaded"), work{inFlight: true, loading: true})
		Equal(t, "a write", workOn("written"), work{writing: true})
		Equal(t, "another key", workOn("k"), work{})
	})
}

func TestInspect_AppliesTheChecksOfARead(t *testing.T) {
	// dependent stores an entry that is built from one of an inner cache.
	dependent := func(f *fixture) (inner *fixture) {
		inner = f.sibling("inner", Stale)
		reads := tracking.NewRecorder(f.engine.Cache)
		reads.Record(tracking.Read{Inner: inner.Tiers, Key: new("k"), Row: inner.Put("k", "v", func(fill *store.Fill) { fill.TTL = TTL / 2 })})
		reads.Finish()
		f.Put("k", "v", func(fill *store.Fill) { fill.Dependencies = reads.List().Encoded() })
		return inner
	}
	afterGap := func(tag string) func(*fixture) {
		return func(f *fixture) {
			f.Put("k", "v|red")
			f.w.Cache(Tagged).Process.InvalidateTag(tag)
			f.Process.SkipTagChanges()
		}
	}
	unparsable := func(f *fixture) {
		f.Put("k", "v")
		decode := f.Keys.Decode
		f.Keys.Decode = func(text string) (base.Key, bool) {
			key, _ := decode(text)
			return key, false
		}
	}

	for name, test := range map[string]struct {
		option  Option
		prepare func(*fixture)
		want    string // the end of the description
	}{
		"another tag in a gap":     {Tagged, afterGap("blue"), "an entry"},
		"its tag in a gap":         {Tagged, afterGap("red"), "by InvalidateTags"},
		"a key that is not parsed": {Stale, unparsable, "an entry"},
		"that with tags":           {Tagged, unparsable, "cannot be parsed from text"},
		"no dependencies":          {Tracked, func(f *fixture) { f.Put("k", "v") }, "were not tracked"},
		"a deleted dependency":     {Tracked, func(f *fixture) { dependent(f).Lose("k") }, "has changed or is gone"},
		"an expired dependency": {Stale, func(f *fixture) {
			dependent(f)
			f.w.Sleep(TTL * 3 / 4)
		}, "has changed or is gone"},
		"that of an expired entry": {Stale, func(f *fixture) {
			dependent(f)
			f.w.Sleep(2 * TTL)
		}, "an entry"},
	} {
		Case(t, name, func(t *testing.T, w *World) {
			f := newFixture(t, w, test.option)
			test.prepare(f)
			if what := f.inspect("k").Store.What; !strings.HasSuffix(what, test.want) {
				t.Errorf("got %q", what)
			}
		})
	}
}

func TestInspect_NeedsTheEpoch(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w)
		f.Validity.Epochs.SetUnverified()
		w.Down()
		Equal(t, "the error of an outage", f.inspect("k").Err.Error(), "ERR down")
		f.Spy().Before("Inspect", w.Up)
		Is(t, f.inspect("k").Err, cacheerr.ErrNoEpoch)
	})
}
