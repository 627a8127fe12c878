package tracking_test

import (
	"sync"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/tiers"
	"github.com/go-nearside/nearside/cache/internal/engine/tracking"
	. "github.com/go-nearside/nearside/cache/internal/enginetest"
	"github.com/go-nearside/nearside/cache/internal/store"
)

func TestList_NoticesWhatChangesAnInnerEntry(t *testing.T) {
	reload := func(text string, options ...func(*store.Fill)) func(*fixture) {
		return func(f *fixture) {
			f.inner.Invalidate("k")
			f.inner.Copy("k", text, options...)
		}
	}
	type unchanged struct{ byValue, byOrigin bool }

	for name, test := range map[string]struct {
		change func(*fixture)
		want   unchanged
	}{
		"another key":      {func(f *fixture) { f.inner.Invalidate("other") }, unchanged{true, true}},
		"another tag":      {func(f *fixture) { f.inner.Process.InvalidateTag("blue") }, unchanged{true, true}},
		"its key":          {func(f *fixture) { f.inner.Invalidate("k") }, unchanged{}},
		"its tag":          {func(f *fixture) { f.inner.Process.InvalidateTag("red") }, unchanged{}},
		"its cache":        {func(f *fixture) { f.inner.Invalidator.InvalidateAll(f.t.Context()) }, unchanged{}},
		"a gap":            {func(f *fixture) { f.inner.Validity.Epochs.SetUnverified() }, unchanged{}},
		"a refresh":        {func(f *fixture) { f.inner.Copy("k", "new|red") }, unchanged{}},
		"another value":    {reload("new|red"), unchanged{}},
		"an equal value":   {reload("v|red"), unchanged{byValue: true}},
		"a shorter life":   {reload("v|red", func(fill *store.Fill) { fill.TTL = time.Second }), unchanged{}},
		"a lagging source": {reload("v|red", func(fill *store.Fill) { fill.Entry.Lagging = true }), unchanged{}},
	} {
		Case(t, name, func(t *testing.T, w *World) {
			f := newFixture(t, w, Tagged)
			read := f.hit("k", "v|red")
			value, origin := f.list(read), f.list(byOrigin(read))
			Equal(t, "before", unchanged{value.Valid(), origin.Valid()}, unchanged{true, true})
			test.change(f)
			Equal(t, "after", unchanged{value.Valid(), origin.Valid()}, test.want)
		})
	}
}

// The copy may be evicted later, which says nothing about the entry.
func TestList_RemembersThatACopyHasConfirmedIt(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w)
		list := f.list(f.hit("k", "v"))
		f.inner.Invalidate("k")
		row := f.inner.Copy("k", "v")
		Equal(t, "unchanged with the copy", list.Unchanged(), true)

		f.inner.Local.Drop(f.inner.Address("k").Hash, row.Stamp)
		f.inner.Invalidate("other")
		Equal(t, "unchanged without it", list.Unchanged(), true)
	})
}

func TestList_InnerCacheWithoutLocalTierConfirmsNothing(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w, WithoutLocal)
		list := f.list(f.hit("k", "v"))
		f.inner.Invalidate("k")
		f.inner.Put("k", "v")
		Equal(t, "unchanged", list.Unchanged(), false)
	})
}

func TestList_KeepsTheOwnTagsOfItsRow(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w, Tagged)
		row := f.inner.Put("page", "v|red,round")
		own := tracking.OwnTags(row.Tags)
		list := f.record(f.hit("k", "v")).List()
		list.Attach(row)

		Equal(t, "the list", tracking.ListOf(row.Tags), list)
		Equal(t, "the own tags", tracking.OwnTags(row.Tags), own)
		Equal(t, "their number", row.Tags.Len(), 2)
		Equal(t, "the row is valid", row.Tags.Valid(), true)
		Is(t, f.inner.Process.InvalidateTag("red"), nil)
		Equal(t, "it is valid after an invalidation", row.Tags.Valid(), false)
		Equal(t, "its dependencies are unchanged", list.Unchanged(), true)
	})
}

func TestConflictsWith_ComparesOnlyCommonEntries(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w)
		a, b, c := f.hit("a", "1"), f.hit("b", "2"), f.hit("c", "3")
		list := f.list(a, b)
		Equal(t, "other keys", list.ConflictsWith(f.list(b, c)), false)
		Equal(t, "another value", list.ConflictsWith(f.list(a, f.hit("b", "changed"))), true)
	})
}

func TestList_SizeGrowsWithWhatItHolds(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w)
		sizeOf := func(inner *tiers.Tiers, read tracking.Read) int {
			read.Inner = inner
			return f.list(read).Bytes()
		}
		tagged := f.inner.Process.Cache("other", Tagged)
		empty, one := f.list().Bytes(), sizeOf(f.inner.Tiers, f.hit("k", "v"))

		Equal(t, "an item takes more than its encoding", one-empty > 100, true)
		Equal(t, "a longer key", sizeOf(f.inner.Tiers, f.hit("k0123456789", "v"))-one, 20)
		Equal(t, "tags take space", sizeOf(tagged.Tiers, readOf(tagged, tagged.Copy("k", "v"))) > one, true)
	})
}

// The race detector fails this test if a method copies a dependency while a read confirms it.
func TestList_IsSafeForConcurrentUse(t *testing.T) {
	for name, use := range map[string]func(*tracking.List){
		"EndsWithInner": func(l *tracking.List) { l.EndsWithInner() },
		"ConflictsWith": func(l *tracking.List) { l.ConflictsWith(l) },
		"Statuses":      func(l *tracking.List) { l.Statuses() },
	} {
		Case(t, name, func(t *testing.T, w *World) {
			f := newFixture(t, w)
			list := f.list(f.hit("k", "v"))
			f.inner.Invalidate("k")
			f.inner.Copy("k", "v")

			var users sync.WaitGroup
			users.Go(func() { use(list) })
			Equal(t, "unchanged", list.Unchanged(), true)
			users.Wait()
		})
	}
}
