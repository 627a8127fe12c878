package tracking_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/tracking"
	. "github.com/go-nearside/nearside/cache/internal/enginetest"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/cache/internal/validity"
)

var (
	ordinary   = tracking.Options{}
	consistent = tracking.Options{Consistent: true}
	stale      = tracking.Options{Stale: true}
)

// forget removes the local copy of an inner key, so that the store decides.
func (f *fixture) forget(key string) { f.inner.Evict(f.inner.Address(key).Hash) }

func TestVerify_JudgesAnInnerEntryInTheStore(t *testing.T) {
	const valid, invalid, unknown = validity.Valid, validity.Invalid, validity.Unknown
	type verdicts struct{ ordinary, stale validity.Verdict }

	for name, test := range map[string]struct {
		change func(*fixture)
		want   verdicts
	}{
		"unchanged":         {func(*fixture) {}, verdicts{valid, valid}},
		"reloaded":          {func(f *fixture) { f.inner.Put("k", "v|red") }, verdicts{valid, valid}},
		"changed":           {func(f *fixture) { f.inner.Put("k", "new|red") }, verdicts{invalid, invalid}},
		"deleted":           {func(f *fixture) { f.inner.Lose("k") }, verdicts{invalid, invalid}},
		"expired":           {func(f *fixture) { f.Sleep(TTL + time.Second) }, verdicts{invalid, valid}},
		"an invalid tag":    {func(f *fixture) { f.inner.Process.InvalidateTag("red") }, verdicts{invalid, invalid}},
		"a pending delete":  {func(f *fixture) { f.inner.LeavePending("k") }, verdicts{invalid, invalid}},
		"a closed cache":    {func(f *fixture) { f.inner.SetStopped() }, verdicts{invalid, invalid}},
		"no longer tagged":  {func(f *fixture) { f.inner = f.inner.Process.Cache("inner") }, verdicts{invalid, invalid}},
		"Redis is down":     {func(f *fixture) { f.Down() }, verdicts{unknown, unknown}},
		"tags are not read": {func(f *fixture) { f.inner.Process.BreakTags() }, verdicts{unknown, unknown}},
		"changed, and tags are not read": {func(f *fixture) {
			f.inner.Put("k", "new|red")
			f.inner.Process.BreakTags()
		}, verdicts{invalid, invalid}},
		"an invalid tag, and tags are not read": {func(f *fixture) {
			f.inner.Process.InvalidateTag("red")
			f.inner.Process.BreakTags()
		}, verdicts{invalid, invalid}},
		"another tag in a gap": {func(f *fixture) {
			f.Cache(Tagged).Process.InvalidateTag("blue")
			f.inner.Process.SkipTagChanges()
		}, verdicts{valid, valid}},
		"its tag in a gap": {func(f *fixture) {
			f.Cache(Tagged).Process.InvalidateTag("red")
			f.inner.Process.SkipTagChanges()
		}, verdicts{invalid, invalid}},
	} {
		Case(t, name, func(t *testing.T, w *World) {
			f := newFixture(t, w, Tagged, Stale)
			entry := f.built(f.hit("k", "v|red"))
			f.forget("k")
			test.change(f)
			Equal(t, "the verdicts", verdicts{f.verify(entry, ordinary).Verdict, f.verify(entry, stale).Verdict}, test.want)
		})
	}
}

func TestVerify_AbsenceHoldsUntilAFreshEntryIsStored(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w, Tagged, Stale)
		entry := f.built(f.noEntry("k"))
		result := f.verify(entry, ordinary)
		Equal(t, "without an entry", result.Verdict, validity.Valid)
		f.inner.Near("the expiry", result.List.Until(), TTL)

		f.inner.Put("k", "v")
		Equal(t, "with an entry", f.verify(entry, ordinary).Verdict, validity.Invalid)
		w.Sleep(TTL + time.Second)
		Equal(t, "with an expired entry", f.verify(entry, stale).Verdict, validity.Valid)
	})
}

func TestVerify_ByOriginRejectsAnEqualValue(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w)
		entry := f.built(byOrigin(f.hit("k", "v")))
		Equal(t, "the same entry", f.verify(entry, consistent).Verdict, validity.Valid)
		f.inner.Put("k", "v")
		Equal(t, "an equal one", f.verify(entry, consistent).Verdict, validity.Invalid)
	})
}

func TestVerify_PlaceholderConfirmsALiveObject(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w, LocalOnly)
		list := f.list(f.hit("k", "v"))
		Equal(t, "with its placeholder", f.outer.Verifier.Confirms(t.Context(), list), true)
		f.inner.Put("k", "v")
		Equal(t, "with another one", f.outer.Verifier.Confirms(t.Context(), list), false)
	})
}

func TestVerify_RejectsAListThatItCannotUse(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w)
		encoded := f.record(f.hit("a", "v"), f.hit("b", "v")).List().Encoded()
		for name, list := range map[string]string{"no list": "", "a truncated list": encoded[:len(encoded)-1]} {
			result := f.verify(f.entry(list), ordinary)
			Equal(t, name, result.Verdict, validity.Invalid)
			Equal(t, "its items", len(result.List.Statuses()), 0)
		}

		f.outer = w.Process().Cache("outer") // it neither tracks dependencies nor has the inner cache
		Equal(t, "no list, untracked", f.verify(f.entry(""), ordinary).Verdict, validity.Valid)
		Equal(t, "an unknown cache", f.verify(f.entry(encoded), ordinary).Verdict, validity.Invalid)
	})
}

// The list of a verified entry must behave like that of a load, whichever tier has confirmed it.
func TestVerify_ReturnsAListForTheLocalCopy(t *testing.T) {
	for name, options := range map[string]tracking.Options{"from the copy": ordinary, "from the store": consistent} {
		Case(t, name, func(t *testing.T, w *World) {
			f := newFixture(t, w, Tagged)
			f.inner.Invalidate("k") // so that its stamp is not zero
			read := f.hit("k", "v|red")
			entry := f.built(read)
			w.Sleep(TTL / 4)

			var seen []tracking.Status
			options.Each = func(s tracking.Status) { seen = append(seen, s) }
			before := f.outer.Verifier.LastTicket()
			result := f.verify(entry, options)
			Equal(t, "the statuses", fmt.Sprint(seen), "[{inner k true}]")
			Equal(t, "the ticket", result.Ticket, before+1)
			Equal(t, "the encoding", result.List.Encoded(), entry.Dependencies())
			Equal(t, "the lag limit", result.LagLimit, 0)
			f.inner.Near("the expiry", result.List.Until(), TTL*3/4)

			second := f.verify(entry, options).List
			f.inner.Local.Drop(f.inner.Address("k").Hash, read.Stamp)
			Equal(t, "unchanged without the copy", result.List.Unchanged(), true)
			Is(t, f.inner.Process.InvalidateTag("red"), nil)
			Equal(t, "unchanged after an invalidation of the tag", second.Unchanged(), false)
		})
	}
}

func TestVerify_PassesOnTheLagLimit(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w, Lagging)
		entry := f.built(readOf(f.inner, f.inner.Copy("k", "v", func(fill *store.Fill) {
			fill.TTL = Lag / 2
			fill.Entry.Lagging = true
		})))
		f.inner.Near("from the copy", f.verify(entry, ordinary).LagLimit, Lag/2)
		f.inner.Near("from the store", f.verify(entry, consistent).LagLimit, Lag/2)
	})
}

func TestVerify_InvalidOutweighsUnknown(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w)
		entry := f.built(f.hit("a", "v"), f.hit("b", "v"), f.hit("c", "v"))
		f.forget("c")
		f.inner.LeavePending("a")
		w.Down()
		Equal(t, "the verdict", f.verify(entry, ordinary).Verdict, validity.Invalid)
	})
}

func TestVerify_ReadsEachInnerKeyOnce(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w)
		entry := f.built(f.hit("k", "v"))
		verify := func() (commands int) {
			before := w.Commands()
			f.outer.Verifier.Verify(t.Context(), ordinary, entry, entry, entry)
			return w.Commands() - before
		}
		Equal(t, "commands with a local copy", verify(), 0)
		f.forget("k")
		Equal(t, "commands without one", verify(), 1)

		w.Redis.Set(f.inner.Address("k").Physical, "damaged")
		verify()
		Equal(t, "reads of the key", f.inner.Counters.BadFrames.Load(), 1)
	})
}
