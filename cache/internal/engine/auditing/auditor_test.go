package auditing

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/reading"
	"github.com/go-nearside/nearside/cache/internal/engine/tracking"
	. "github.com/go-nearside/nearside/cache/internal/enginetest"
	"github.com/go-nearside/nearside/cache/internal/store"
)

// fixture is a cache with its Auditor.
type fixture struct {
	*Cache
	t       *testing.T
	w       *World
	auditor *Auditor
}

func newFixture(t *testing.T, w *World, options ...Option) *fixture {
	c := w.Cache(options...)
	finder := reading.NewReader(c.Tiers, c.Entries, c.Verifier, c.Runner, nil).Finder
	auditor := NewAuditor(c.Tiers, c.Entries, c.Runner, finder, c.Invalidator, NewSlots(c.Client.Limiter, MaxLoads))
	return &fixture{Cache: c, t: t, w: w, auditor: auditor}
}

// audit audits hits, and waits for their first load.
func (f *fixture) audit(rows ...*base.Row) {
	f.auditor.Audit(f.Process.Traced(), rows...)
	synctest.Wait()
}

// outcomes are the counts of base.AuditCounters.
type outcomes struct{ matches, mismatches, inconclusive, skipped uint64 }

// counted checks the audits that have ended since the last check.
func (f *fixture) counted(what string, want outcomes) {
	f.t.Helper()
	c := &f.Counters.Audits
	Equal(f.t, what, outcomes{c.Matches.Swap(0), c.Mismatches.Swap(0), c.Inconclusive.Swap(0), c.Skipped.Swap(0)}, want)
}

func (f *fixture) failures() int64 {
	n, _ := f.auditor.Failures()
	return n
}

func withBackgroundContext(s *Setup) {
	s.Values.BackgroundContext = func(ctx context.Context, _ base.Key) context.Context { return ctx }
}

func TestAudit_ReportsADifferenceThatLastsForTheDelay(t *testing.T) {
	for kind, texts := range map[MismatchKind][2]string{MismatchChanged: {"old", "new"}, MismatchInserted: {"", "new"}, MismatchDeleted: {"old", ""}} {
		Case(t, string(kind), func(t *testing.T, w *World) {
			f := newFixture(t, w, withBackgroundContext)
			w.Write("same", "v")
			w.Write("k", texts[1])
			row := f.Copy("k", texts[0])
			f.audit(f.Copy("same", "v"), row)
			f.counted("after the first load", outcomes{matches: 1})
			f.audit(row)
			f.counted("a second audit of the key", outcomes{skipped: 1})

			w.Sleep(AuditDelay)
			f.counted("after the delay", outcomes{mismatches: 1})
			Equal(t, "the kind", f.auditor.Mismatches()[0].Kind, kind)
			Equal(t, "warnings", f.Process.Logs.Count("differs from its source"), 1)
			Equal(t, "the entry", f.Lookup("k").State, store.StateMiss)
			Equal(t, "failures", f.failures(), 0)
			Equal(t, "the spans", f.Process.Spans(), "cache.audit{cache.name=c keys=2 why=audit} cache.audit{cache.name=c keys=1 why=audit}")

			f.audit(f.Copy("k", texts[1]))
			f.counted("a later audit of the key", outcomes{matches: 1})
		})
	}
}

func TestAudit_EndsAsSoonAsItsEntryIsGone(t *testing.T) {
	for name, change := range map[string]func(*fixture, *base.Row){
		"deleted":  func(f *fixture, _ *base.Row) { f.Lose("k") },
		"reloaded": func(f *fixture, _ *base.Row) { f.Put("k", "old") },
		"refreshed": func(f *fixture, old *base.Row) { // a refresh keeps the origin
			f.Lose("k")
			leased := f.Lease(store.LeaseToRead, "k")
			fill, _ := f.Entries.Encode(NewRow("k", "other"))
			fill.Request, fill.TTL, fill.Entry.Origin = &leased.Request, TTL, old.Origin
			f.Store.Fill(f.t.Context(), []*store.Fill{&fill}, func(int, int) {})
		},
	} {
		Case(t, name, func(t *testing.T, w *World) {
			f := newFixture(t, w)
			w.Write("k", "new")
			w.Write("other", "new")
			row := f.Copy("k", "old")
			f.audit(row, f.Copy("other", "old"))
			change(f, row)
			w.Sleep(AuditDelay / polls)
			f.counted("after one poll", outcomes{inconclusive: 1})
			w.Sleep(AuditDelay)
			f.counted("the rest of its batch", outcomes{mismatches: 1})
		})
	}
}

func TestAudit_SkipsHitsThatMayDifferOrCannotRun(t *testing.T) {
	for name, prepare := range map[string]func(*fixture) *base.Row{
		"a stale value": func(*fixture) *base.Row {
			row := NewRow("k", "v")
			row.StaleReason = 1
			return row
		},
		"a lagging one": func(*fixture) *base.Row {
			row := NewRow("k", "v")
			row.Lagging = true
			return row
		},
		"a recent one": func(f *fixture) *base.Row { return f.Copy("k", "v") },
		"a bad key":    func(*fixture) *base.Row { return NewRow(BadKey, "v") },
		"a closed cache": func(f *fixture) *base.Row {
			f.SetStopped()
			return NewRow("k", "v")
		},
		"a cache that is off": func(f *fixture) *base.Row {
			f.RecordRollout(base.RolloutOff)
			return NewRow("k", "v")
		},
	} {
		Case(t, name, func(t *testing.T, w *World) {
			f := newFixture(t, w, Lagging)
			w.Sleep(2 * Lag)
			f.audit(prepare(f))
			f.counted("the audit", outcomes{skipped: 1})
			Equal(t, "loads", w.Loads(), 0)
		})
	}
}

func TestAudit_EndsWhateverHappens(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w)
		w.Write("k", "new")
		row := f.Copy("k", "old")
		f.Spy().Before("Read", func() { panic("step") })
		f.audit(row)
		f.counted("after a panic", outcomes{inconclusive: 1})
		Equal(t, "warnings", f.Process.Logs.Count("an audit failed"), 1)

		f.Client.Work.Close(0)
		f.audit(row)
		f.counted("while the client closes", outcomes{inconclusive: 1})
		Equal(t, "slots in use", f.Client.Limiter.Running(), 0)
	})
}

func TestAudit_CountsConsecutiveFailuresOfItsOwnLoads(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w)
		w.Sleep(time.Hour)
		present, missing := f.Copy("present", "v"), f.Copy("missing", "")

		f.audit(present) // it finds nothing, which may be due to the missing context
		f.counted("an unproven loader", outcomes{inconclusive: 1})
		w.Sleep(time.Second)
		n, age := f.auditor.Failures()
		Equal(t, "failures", n, 1)
		Equal(t, "the age of the last", age, time.Second)

		f.auditor.AuditLoaded(t.Context(), present, &reading.Answer{Err: ErrInjected})
		synctest.Wait()
		Equal(t, "failures after that of a caller's load", f.failures(), 1)
		w.FailLoads(ErrInjected)
		f.audit(present)
		Equal(t, "failures after an error", f.failures(), 2)

		w.FailLoads(nil)
		f.auditor.proven.Store(true)
		f.audit(missing)
		Equal(t, "failures after a missing row has matched", f.failures(), 2)
		w.Write("present", "v")
		f.audit(present)
		Equal(t, "failures after a value has", f.failures(), 0)

		live := newFixture(t, w, LocalOnly) // it has no Hooks.Equal
		row := live.Copy("present", "v")
		live.auditor.AuditLoaded(t.Context(), row, &reading.Answer{Row: NewRow("present", "v")})
		synctest.Wait()
		Equal(t, "failures to compare a caller's load", live.failures(), 1)
	})
}

func TestJudge_DistrustsAnUnprovenLoader(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w)
		missing := f.Copy("missing", "")
		judge := func(loaded sample) difference {
			return f.auditor.judge(&audit{cached: missing, loaded: &loaded}, false)
		}
		Equal(t, "an absence that matches is known", judge(sample{err: base.ErrNotFound}).known, false)
		Equal(t, "a row that it has found", judge(sample{row: NewRow("missing", "")}).kind, MismatchInserted)
		Equal(t, "that from a lagging replica is known", judge(sample{row: NewRow("missing", ""), lagging: true}).known, false)
		hooked := newFixture(t, w, withBackgroundContext)
		Equal(t, "a loader with its context is trusted", hooked.auditor.trustsLoader(false), true)
		f.auditor.proven.Store(true)
		Equal(t, "a match from a lagging replica", judge(sample{err: base.ErrNotFound, lagging: true}).matches(), true)
		Equal(t, "failures", f.failures(), 0)
	})
}

func TestExplainsDifference_NeedsALagOrOtherInnerEntries(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w)
		builtFrom := func(text string) *tracking.Recorder {
			r := tracking.NewRecorder(f.Cache.Cache)
			r.Record(tracking.Read{Inner: f.Tiers, Key: new("inner"), Row: f.Put("inner", text), Unreliable: text == "unreliable"})
			r.Finish()
			return r
		}
		cached := NewRow("k", "v")
		Equal(t, "an entry without dependencies", (&sample{reads: builtFrom("a")}).explainsDifference(cached), false)

		builtFrom("a").List().Attach(cached)
		Equal(t, "a load without any", (&sample{}).explainsDifference(cached), false)
		Equal(t, "the same inner entry", (&sample{reads: builtFrom("a")}).explainsDifference(cached), false)
		Equal(t, "another one", (&sample{reads: builtFrom("b")}).explainsDifference(cached), true)
		Equal(t, "a failed read", (&sample{reads: builtFrom("unreliable")}).explainsDifference(cached), true)
	})
}

func TestCompare_NeedsEqualOnlyForLiveObjects(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		c := w.Cache()
		cached := NewRow("k", "v")
		Equal(t, "an equal value", compare(c.Entries, cached, &sample{row: NewRow("k", "v")}).matches(), true)
		Equal(t, "another value", compare(c.Entries, cached, &sample{row: NewRow("k", "new")}).kind, MismatchChanged)
		Equal(t, "rows without digests are identical", (&sample{row: NewRow("k", "new")}).identicalTo(cached), false)
		Equal(t, "the log", c.Process.Logs.String(), "")

		live := w.Cache(LocalOnly)
		Equal(t, "live objects without Hooks.Equal", compare(live.Entries, cached, &sample{row: cached}).known, false)
		Equal(t, "warnings", live.Process.Logs.Count("requires Hooks.Equal"), 1)
		live.Values.Equal = func(a, b *base.Row) bool { return Text(a) == Text(b) }
		Equal(t, "with it", compare(live.Entries, cached, &sample{row: cached}).matches(), true)
	})
}

func TestAuditResults_SamplesOnlyHits(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w, func(s *Setup) { s.Policy.AuditRate = 0.25 })
		var ops []*reading.Op
		for n := range 200 {
			why := []base.Why{base.WhyHit, base.WhyMiss}[n/100]
			ops = append(ops, &reading.Op{Result: &reading.Answer{Why: why, Row: NewRow(fmt.Sprint(n), "v")}})
		}
		f.auditor.AuditResults(t.Context(), ops)
		synctest.Wait()
		if n := w.Loads(); n < 22 || n > 28 {
			t.Errorf("%d of 100 hits were audited", n)
		}
		first, second := f.auditor.FirstSerial(), f.auditor.FirstSerial()
		Equal(t, "batches begin at different serial numbers", first != second, true)
	})
}

func TestMismatches_KeepTheLatestOfTheMostRecentKeys(t *testing.T) {
	var log mismatchLog
	for n := range 2 * maxMismatches {
		log.add(Mismatch{Key: fmt.Sprint(n)})
	}
	log.add(Mismatch{Key: "30", Kind: MismatchDeleted})
	all := log.all()
	Equal(t, "keys", len(all), maxMismatches)
	Equal(t, "the first and the last", all[0].Key+" "+string(all[0].Kind)+" "+all[len(all)-1].Key, "30 deleted 20")
}
