package tracking_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/tracking"
	. "github.com/go-nearside/nearside/cache/internal/enginetest"
	"github.com/go-nearside/nearside/internal/servertime"
)

func TestRecorder_ExplainsWhyAResultIsNotStored(t *testing.T) {
	const transient = "" // it is not logged
	for name, test := range map[string]struct {
		change func(*fixture, *tracking.Read)
		logged string
	}{
		"a failed read":          {func(_ *fixture, r *tracking.Read) { r.Unreliable = true }, transient},
		"a bad key":              {func(_ *fixture, r *tracking.Read) { r.Key = &BadKey }, transient},
		"no origin":              {func(_ *fixture, r *tracking.Read) { r.ByOrigin, r.Origin = true, 0 }, transient},
		"a second value":         {func(f *fixture, r *tracking.Read) { *r = f.hit("first", "changed") }, transient},
		"an untrackable row":     {func(f *fixture, r *tracking.Read) { f.record(tracking.Read{Inner: f.inner.Tiers}).List().Attach(r.Row) }, transient},
		"another client":         {func(f *fixture, r *tracking.Read) { r.Inner = f.Cache().Tiers }, `the cache \"c\" belongs to another client`},
		"Bypass":                 {func(_ *fixture, r *tracking.Read) { r.Bypassed = true }, `the cache \"inner\" was read under Bypass`},
		"no row":                 {func(_ *fixture, r *tracking.Read) { r.Row = nil }, "does not store what was read"},
		"a row that is not kept": {func(_ *fixture, r *tracking.Read) { r.Row = NewRow("k", "v") }, "does not store what was read"},
	} {
		Case(t, name, func(t *testing.T, w *World) {
			f := newFixture(t, w)
			first, second := f.hit("first", "v"), f.hit("k", "v")
			test.change(f, &second)
			r := f.record(first, second, first)

			Equal(t, "admitted", r.Admit(), false)
			Equal(t, "counted", f.outer.Counters.Untrackable.Load(), 1)
			Equal(t, "degraded", r.Degraded(), test.logged == transient)
			Equal(t, "in a cycle", r.InCycle(), false)
			Equal(t, "the list is unchanged", r.List().Unchanged(), false)
			Equal(t, "its expiry", r.List().Until(), 0)

			logs := f.outer.Process.Logs
			if test.logged == transient {
				Equal(t, "the log", logs.String(), "")
			} else {
				Equal(t, "warnings", logs.Count(test.logged), 1)
			}
		})
	}
}

func TestRecorder_EqualLoadsHaveEqualLists(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w)
		a, b := f.hit("a", "v"), f.hit("b", "v")
		inOrder, repeated := f.record(a, b), f.record(b, a, b, a)
		Equal(t, "admitted", repeated.Admit(), true)
		Equal(t, "the list", repeated.List().Encoded(), inOrder.List().Encoded())
		Equal(t, "items of a key that was also read by its origin", len(f.list(a, byOrigin(a)).Statuses()), 2)
	})
}

func TestRecorder_IgnoresReadsAfterTheLoad(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w)
		r := f.record(f.hit("a", "v"))
		r.Record(f.hit("b", "v"))
		r.RecordFailedLookup("index", false, true)
		Equal(t, "items", len(r.List().Statuses()), 1)
		Equal(t, "admitted", r.Admit(), true)
		Equal(t, "in a cycle", r.InCycle(), false)
	})
}

func TestRecorder_NotesAFailedLookup(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w)
		failed, missing := tracking.NewRecorder(f.outer.Cache), tracking.NewRecorder(f.outer.Cache)
		failed.RecordFailedLookup("by-email", false, true)
		missing.RecordFailedLookup("by-email", true, false)

		Equal(t, "a failure is degraded and in a cycle", failed.Degraded() && failed.InCycle(), true)
		Equal(t, "a missing row is admitted", missing.Admit(), false)
		Equal(t, "warnings", f.outer.Process.Logs.Count(`the index \"by-email\" has no row`), 1)
	})
}

func TestRecorder_InheritsIndirectDependencies(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w)
		middle := f.outer.Copy("part", "v")
		f.record(f.hit("k", "v")).List().Attach(middle)

		list := f.list(readOf(f.outer, middle))
		Equal(t, "the items", fmt.Sprint(list.Statuses()), "[{inner k true} {outer part true}]")
		f.inner.Invalidate("k")
		Equal(t, "the list is unchanged", list.Unchanged(), false)
	})
}

func TestRecorder_LimitsTheDependencies(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w)
		var reads []tracking.Read
		for n := range tracking.MaxDependencies + 1 {
			reads = append(reads, f.noEntry(fmt.Sprint(n)))
		}
		Equal(t, "the most are admitted", f.record(reads[1:]...).Admit(), true)
		Equal(t, "one more is admitted", f.record(reads...).Admit(), false)
	})
}

func TestRecorder_KeepsEachInnerFillOnce(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w)
		a, b := f.hit("a", "v"), f.hit("b", "v")
		a.Filled = make(chan struct{})
		b.Filled = a.Filled
		Equal(t, "fills", len(f.record(a, b, f.hit("c", "v")).InnerFills()), 1)
	})
}

func TestUnverifiableUntil_CoversWhatTheStoreCannotCheck(t *testing.T) {
	type limit struct {
		until   servertime.Client
		limited bool
	}
	// limitOf records reads whose local copies expire after 2, 1 and 3 seconds.
	limitOf := func(f *fixture) (l limit) {
		var reads []tracking.Read
		for _, seconds := range []time.Duration{2, 1, 3} {
			read := f.hit(seconds.String(), "v")
			read.LocalExpiry = servertime.Client(seconds * time.Second)
			reads = append(reads, read)
		}
		l.until, l.limited = f.record(reads...).UnverifiableUntil()
		return l
	}

	Run(t, func(t *testing.T, w *World) {
		Equal(t, "entries in Redis", limitOf(newFixture(t, w)), limit{})
		Equal(t, "live objects", limitOf(newFixture(t, w, LocalOnly)), limit{servertime.Client(time.Second), true})

		p := w.Process(WithoutRedis)
		local := &fixture{World: w, t: t, outer: p.Cache("outer", Tracked), inner: p.Cache("inner")}
		Equal(t, "without Redis", limitOf(local), limit{servertime.Client(time.Second), true})
		_, limited := local.record().UnverifiableUntil()
		Equal(t, "without any reads", limited, false)
	})
}
