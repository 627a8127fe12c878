package writing

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/entry"
	"github.com/go-nearside/nearside/cache/internal/engine/tiers"
	. "github.com/go-nearside/nearside/cache/internal/enginetest"
)

// duringWrites runs a test for each way to write. Its write function writes "v" to "k", and calls event before the store's last reply.
func duringWrites(t *testing.T, test func(t *testing.T, f *fixture, write func(event func()))) {
	for method, write := range map[string]func(*fixture) error{
		"Set":    func(f *fixture) error { return f.set("k", "v") },
		"Update": func(f *fixture) error { return f.update(f.t.Context(), "k", "v", nil) },
		"a batch": func(f *fixture) error {
			return errors.Join(f.writer.Set(f.t.Context(), []*base.Row{NewRow("first", "v"), NewRow("k", "v")})...)
		},
	} {
		Case(t, method, func(t *testing.T, w *World) {
			f := newFixture(t, w, LocalOnly, WithoutLoader)
			test(t, f, func(event func()) {
				spy := f.Spy()
				spy.After("Fill", event)
				Is(t, write(f), nil)
				Equal(t, "attempts", spy.Calls("Lease"), 1)
			})
		})
	}
}

func TestWrites_OriginalSurvivesAReplay(t *testing.T) {
	duringWrites(t, func(t *testing.T, f *fixture, write func(func())) {
		f.Invalidate("k")
		f.w.Sleep(time.Second) // so that the write is later than the cutoff
		write(func() {
			f.Pending.Replay(0)
			Equal(t, "replays left", f.Pending.Flush(t.Context(), 0), 0)
			Equal(t, "replays sent", f.Pending.Retried.Load(), 1)
		})
		Equal(t, "the object", Text(f.LocalRow("k")), "v")
	})
}

func TestWrites_OriginalSurvivesTheEvictionOfAKeyWithTheSameGeneration(t *testing.T) {
	duringWrites(t, func(t *testing.T, f *fixture, write func(func())) {
		write(func() { f.Evict(f.Address("k").Hash ^ 1) }) // the high bits select the generation
		Equal(t, "the object", Text(f.LocalRow("k")), "v")
	})
}

func TestWrites_InvalidationStopsAnOriginal(t *testing.T) {
	for name, invalidate := range map[string]func(*fixture){
		"Invalidate":    func(f *fixture) { f.Invalidate("k") },
		"InvalidateAll": func(f *fixture) { Is(f.t, f.Invalidator.InvalidateAll(f.t.Context()), nil) },
	} {
		t.Run(name, func(t *testing.T) {
			duringWrites(t, func(t *testing.T, f *fixture, write func(func())) {
				write(func() { invalidate(f) })
				Equal(t, "the object", f.LocalRow("k"), nil)
			})
		})
	}
}

// The first attempt has stored only a placeholder, so success would hide that the object is lost.
func TestSet_ReportsAnOriginalThatItCannotWriteAgain(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w, LocalOnly, WithoutLoader)
		ctx, cancel := context.WithCancel(t.Context())
		f.Spy().After("Fill", func() {
			Is(t, f.set("k", "inner"), nil)
			cancel()
		})
		Is(t, f.setRow(ctx, NewRow("k", "outer")), context.Canceled)
		Equal(t, "the object", f.LocalRow("k"), nil)
	})
}

func TestSet_OverlappingWritesLeaveAnOriginal(t *testing.T) {
	for name, overlap := range map[string]func(*Spy, func()){
		"before the lease": func(s *Spy, other func()) { s.Before("Lease", other) },
		"before the fill":  func(s *Spy, other func()) { s.Before("Fill", other) },
		"after the fill":   func(s *Spy, other func()) { s.After("Fill", other) },
	} {
		t.Run(name, func(t *testing.T) {
			Run(t, func(t *testing.T, w *World) {
				f := newFixture(t, w, LocalOnly, WithoutLoader)
				overlap(f.Spy(), func() { Is(t, f.set("k", "inner"), nil) })
				Is(t, f.set("k", "outer"), nil)

				row := f.LocalRow("k")
				if row == nil {
					t.Fatal("no object is left")
				}
				Equal(t, "the digest", row.Digest, entry.PlaceholderDigest(f.Lookup("k").Origin(), row))
			})
		})
	}
}

func TestSet_SupersededWriteKeepsTheLaterOriginal(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w, LocalOnly, WithoutLoader)
		spy := f.race("Fill", func() {
			w.Sleep(time.Millisecond) // so that it begins later
			Is(t, f.set("k", "later"), nil)
		})
		Is(t, f.set("k", "earlier"), nil)
		Equal(t, "the object", Text(f.LocalRow("k")), "later")
		Equal(t, "fills", spy.Calls("Fill"), 2)
	})
}

// What the read finds may belong to the deleted placeholder, and so validate outdated entries that depend on it.
func TestUpdate_OfAnOriginalLetsAnInvalidationStopReads(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w, LocalOnly, WithoutLoader)
		_, err := f.writer.Update(t.Context(), NewRow("k", "v"), func(context.Context) error {
			var read *tiers.Item
			f.Spy().Before("Delete", func() { read = f.Item("k") })
			f.Invalidate("k")
			Equal(t, "a read during the delete is superseded", f.Superseded(read), true)
			return nil
		})
		Is(t, err, nil)
	})
}
