package writing

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/entry"
	. "github.com/go-nearside/nearside/cache/internal/enginetest"
	"github.com/go-nearside/nearside/cache/internal/frame"
	"github.com/go-nearside/nearside/cache/internal/keys"
	"github.com/go-nearside/nearside/cache/internal/mode"
	"github.com/go-nearside/nearside/cache/internal/pending"
	"github.com/go-nearside/nearside/cache/internal/store"
)

func TestSet_CopyDescribesTheStoredEntry(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w, Tagged)
		f.Invalidate("k")
		spy := f.Spy()
		w.Sleep(time.Second) // so that the times differ from zero
		Is(t, f.set("k", "v"), nil)

		row, stored := f.LocalRow("k"), f.Lookup("k")
		payload, _, _ := stored.Payload()
		Equal(t, "the copy", Text(row), "v")
		Equal(t, "its origin", row.Origin, stored.Origin())
		Equal(t, "it is not zero", row.Origin != 0, true)
		Equal(t, "its digest", row.Digest, stored.Digest(payload))
		Equal(t, "it has a cost", f.Local.Bytes() > 1, true)
		f.Near("its write", row.Loaded, 0)
		Equal(t, "inspections", spy.Calls("Inspect"), 0)
		f.staysIdle()
	})
}

func TestSet_LiveObjectBelongsToItsPlaceholder(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w, LocalOnly)
		Is(t, f.set("k", "v"), nil)
		row := f.LocalRow("k")
		Equal(t, "the digest", row.Digest, entry.PlaceholderDigest(f.Lookup("k").Origin(), row))
	})
}

func TestWrites_ExtendTheSessionAndWaitForTheStartup(t *testing.T) {
	for name, write := range map[string]func(*fixture, context.Context){
		"Set":    func(f *fixture, ctx context.Context) { f.setRow(ctx, NewRow("k", "v")) },
		"Update": func(f *fixture, ctx context.Context) { f.update(ctx, "k", "v", nil) },
		"Add":    func(f *fixture, ctx context.Context) { f.changeRow(ctx, Add, NewRow("k", "v")) },
	} {
		Case(t, name, func(t *testing.T, w *World) {
			f := newFixture(t, w, WithoutLoader)
			ctx, session := InSession(t.Context())
			finish := f.Process.BeginStartup()
			call := Start(t, func() bool {
				write(f, ctx)
				return session.Until() != 0
			})
			Equal(t, "it has returned during the startup", call.Done(), false)
			finish()
			Equal(t, "the session was extended", call.Result(), true)
			Equal(t, "the entry", f.Stored("k"), "v")
		})
	}
}

func TestSet_ReportsEachRowSeparately(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w)
		f.Put("distant", "old")
		f.Put("passed", "old")
		errs := f.writer.Set(t.Context(), []*base.Row{NewRow(BadKey, "v"), f.until(2*TTL, "distant", "v"), f.until(-time.Second, "passed", "v"), NewRow("k", "v")})

		Is(t, errs[0], keys.ErrBadKey)
		Equal(t, "a distant deadline is refused", errs[1] != nil, true)
		Is(t, errors.Join(errs[2:]...), nil)
		Equal(t, "the entries", f.Stored("distant")+" "+f.Stored("passed")+" "+f.Stored("k"), "old "+None+" v")
	})
}

func TestSet_InvalidatesWhatItMustNotStore(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f, tracked, authoritative := newFixture(t, w), newFixture(t, w, Tracked), newFixture(t, w, Authoritative)
		set := func(f *fixture, ctx context.Context, want error) string {
			t.Helper()
			f.Put("k", "old")
			Is(t, f.setRow(ctx, NewRow("k", "new")), want)
			return f.Stored("k")
		}
		Equal(t, "under Bypass", set(f, Bypass(t.Context()), nil), None)
		Equal(t, "with tracked dependencies", set(tracked, t.Context(), base.ErrNotKept), None)
		Equal(t, "an authoritative value", set(authoritative, InTx(t.Context()), nil), "new")

		w.Down()
		Is(t, tracked.set("other", "v"), pending.ErrUnconfirmed)
		w.Up()
		f.SetStopped()
		Equal(t, "in a closed cache", set(f, Bypass(t.Context()), base.ErrClosed), "old")
	})
}

func TestSet_LostRaceIsRepeatedOnlyForTheOnlyCopy(t *testing.T) {
	for name, lose := range map[string]func(*fixture){
		"a delete": func(f *fixture) { f.Lose("k") },
		"a tag":    func(f *fixture) { f.Process.InvalidateTag("red") },
	} {
		Case(t, name, func(t *testing.T, w *World) {
			attempts := func(f *fixture, want error) int {
				t.Helper()
				spy := f.Spy()
				spy.After("Lease", func() { lose(f) })
				Is(t, f.set("k", "v|red"), want)
				return spy.Calls("Lease")
			}
			Equal(t, "with a loader", attempts(newFixture(t, w, Tagged), base.ErrNotKept), 1)
			Equal(t, "without one", attempts(newFixture(t, w, Tagged, WithoutLoader), nil), 2)
		})
	}
}

func TestSet_GivesUpUnderContentionAndAfterAHookFails(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w, WithoutLoader)
		spy := f.race("Fill", func() { f.Lose("k") })
		Is(t, f.set("k", "v"), base.ErrNotKept)
		Equal(t, "attempts under contention", spy.Calls("Fill"), maxSetAttempts)

		f = newFixture(t, w, WithoutLoader, Tagged)
		spy = f.Spy()
		Is(t, f.set("k", "v|"), base.ErrNotKept)
		Equal(t, "attempts with a failing hook", spy.Calls("Lease"), 1)
	})
}

func TestSet_OnlyCopyIsStoredUnderTheLeaseOfALaterWriter(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		other := w.Cache()
		stored := func(f *fixture, key string) string {
			spy := f.Spy()
			spy.Before("Fill", func() { other.Lease(store.LeaseToWrite, key) })
			f.set(key, "v")
			Equal(t, "attempts", spy.Calls("Lease"), 1)
			return f.Stored(key)
		}
		Equal(t, "with a loader", stored(newFixture(t, w), "a"), None)
		Equal(t, "without one", stored(newFixture(t, w, WithoutLoader), "b"), "v")
	})
}

func TestSet_OnlyCopyFollowsAnInvalidateAllWhoseMessageIsLate(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f, other := newFixture(t, w, WithoutLoader), newFixture(t, w, WithoutLoader)
		spy := f.Spy()
		spy.Before("Lease", func() {
			Is(t, other.Invalidator.InvalidateAll(t.Context()), nil)
			Is(t, other.set("k", "other"), nil)
		})
		Is(t, f.set("k", "v"), nil)
		Equal(t, "the entry", other.Stored("k"), "v")
		Equal(t, "fills", spy.Calls("Fill"), 1)

		commands := func(f *fixture) int {
			before := w.Commands()
			Is(t, f.set("k", "v"), nil)
			return w.Commands() - before
		}
		Equal(t, "the commands of an undisturbed write, with the read of its epoch", commands(f), 3)
	})
}

func TestSet_LowerVersionReplacesOnlyAnInvalidatedOne(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f, untagged := newFixture(t, w, Versioned, Tagged), newFixture(t, w, Versioned)
		Is(t, f.set("k", "v@2|red"), nil)
		spy := untagged.Spy()
		Is(t, untagged.set("k", "v@1"), base.ErrNotKept)
		Equal(t, "inspections without tags", spy.Calls("Inspect"), 0)
		Is(t, f.set("k", "v@1|red"), base.ErrNotKept)
		Is(t, f.update(t.Context(), "k", "v@1|red", nil), nil)
		synctest.Wait()
		Equal(t, "the entry", f.Stored("k"), "v@2|red")
		Equal(t, "a lease is left", f.Lookup("k").Holder() != frame.Token{}, false)

		Is(t, w.Cache(Tagged).Process.InvalidateTag("red"), nil)
		f.Process.SkipTagChanges()
		Is(t, f.set("k", "v@1|red"), nil)
		Equal(t, "the entry after an invalidation", f.Stored("k"), "v@1|red")
	})
}

func TestSet_ConfirmsThePendingDeleteOnlyIfItReplacesTheEntry(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w, Versioned)
		f.Put("k", "v@2")
		f.LeavePending("k")
		pending := func() bool { return f.Pending.Has(f.Address("k").Physical) }
		Is(t, f.set("k", "v@1"), base.ErrNotKept)
		Equal(t, "after a refused write", pending(), true)
		Is(t, f.set("k", "v@3"), nil)
		Equal(t, "after a stored one", pending(), false)

		local := fixtureOf(t, w, w.LocalCache())
		Is(t, local.set("k", "v"), nil)
		local.Pending.Replay(0)
		Equal(t, "the replays of a write without Redis", local.Pending.Replayed.Load(), 0)
	})
}

func TestSet_KeepsNoCopyIfAnotherCallIntervenes(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w)
		f.Spy().After("Fill", func() { f.Invalidate("k") })
		Is(t, f.set("k", "v"), nil)
		Equal(t, "the copy", f.LocalRow("k"), nil)
	})
}

func TestUpdate_CommitsConsistentlyAndReportsAnUnconfirmedDelete(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w)
		row, err := f.writer.Update(t.Context(), NewRow("k", "v"), func(ctx context.Context) error {
			Equal(t, "the reads of the commit are consistent", mode.Of(ctx).Consistent, true)
			return nil
		})
		Is(t, err, nil)
		Equal(t, "the result", row, f.LocalRow("k"))
		f.staysIdle()

		w.Down()
		Is(t, f.update(t.Context(), "k", "new", nil), pending.ErrUnconfirmed)
		Equal(t, "the error of a failed commit", f.update(t.Context(), "k", "new", ErrInjected), ErrInjected)
	})
}
