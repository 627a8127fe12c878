package write

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

func TestInTx_Scopes(t *testing.T) {
	InBothModes(t, func(t *testing.T, w *World, open Opener) {
		i := open()
		w.Put("k", V0)
		i.MustGet(t, "k", V0)
		canceled, cancel := context.WithCancel(t.Context())
		outer, finish := cache.InTx(canceled)
		func() {
			defer func() { recover() }()
			inner, finish := cache.InTx(outer)
			defer finish()
			w.Put("k", V1)
			(<-i.StartGet(inner, "k")).Must(t, V1)
			cancel()
			MustDo(t, i.Set(inner, "k", "uncommitted"))
			i.MustGet(t, "k", V0)
			panic("in the transaction")
		}()
		i.MustGet(t, "k", V1)
		w.Put("k", V2) // the inner scope was a savepoint
		MustDo(t, finish())
		i.MustGet(t, "k", V2)

		w.Put("k", V3)
		MustDo(t, finish())
		after := context.WithoutCancel(outer)
		(<-i.StartGet(after, "k")).Must(t, V2)
		MustDo(t, i.Invalidate(after, "k"))
		i.MustGet(t, "k", V3)
	})
}

func TestInTx_OneBatchWithBoundedMemory(t *testing.T) {
	w := NewWorld(t)
	i := w.Instance(t)
	Remember(i.Cache, 100)
	w.WarmUp(t, i)
	MustDo(t, i.InvalidateAll(t.Context())) // loads the script
	ProbeShards(t, i.Cache)
	for keys, want := range map[int]error{100: nil, 101: cache.ErrNotCached} {
		MustDo(t, i.Set(t.Context(), "other", V1))
		trips := i.Client.Stats().RoundTrips
		ctx, finish := cache.InTx(t.Context())
		for n := range 2 * keys {
			MustDo(t, i.Invalidate(ctx, fmt.Sprint(n%keys)))
		}
		MustDo(t, finish())
		if n := i.Client.Stats().RoundTrips - trips; n != 1 {
			t.Errorf("%d keys took %d round trips", keys, n)
		}
		_, err := i.GetCached(t.Context(), "other")
		MustBe(t, err, want)
	}
}

// Tags are sent last, so the outer entry can be rebuilt while the tagged inner entry is still valid.
func TestInTx_NestedCachesInAnyOrder(t *testing.T) {
	OnBothTransports(t, func(t *testing.T, valved func(*Setup)) {
		w := NewWorld(t)
		writer, reader := w.Instance(t, valved, Tagged), w.Instance(t, Tagged)
		lists, ctx := nest(t, reader), cache.Consistent(t.Context())
		w.Put("k", OldRow)
		reader.MustGet(t, "k", OldRow)
		w.Put("k", NewRow)
		tx, finish := cache.InTx(t.Context())
		MustDo(t, errors.Join(nest(t, writer).Invalidate(tx, "k"), writer.Client.InvalidateTags(tx, "red")))
		tags := writer.Valve.Before(t, func(_ context.Context, cmd redis.Cmder) bool { return Holds(cmd, TagsKey(writer.Client)) })
		finished := Start(func() (string, error) { return "", finish() })
		tags.Await(t, "the tags")
		(<-lists.StartGet(ctx, "k")).Must(t, OldRow)
		tags.Open()
		(<-finished).Must(t, "")
		(<-lists.StartGet(ctx, "k")).Must(t, NewRow)
	})
}

// More than 500 tags need several commands, so an outer entry can be rebuilt between that of its tag and that of the
// inner entry's.
func TestInTx_RepeatsTagsThatNeedSeveralCommands(t *testing.T) {
	InFakeWorld(t, testRepeatedTags)
}

func testRepeatedTags(t *testing.T, w *World) {
	i := w.LiveInstance(t, Tagged)
	MustDo(t, i.Client.InvalidateTags(t.Context(), "warm-up"))
	for tags, rounds := range map[int]uint64{1: 1, 500: 1, 502: 4, 2000: 4} {
		synctest.Wait() // for the round trips of background work
		before := i.Client.Stats().RoundTrips
		tx, finish := cache.InTx(t.Context())
		MustDo(t, errors.Join(i.Client.InvalidateTags(tx, Bulk("tag", tags)...), finish()))
		if trips, want := i.Client.Stats().RoundTrips-before, rounds*uint64((tags+499)/500); trips != want {
			t.Errorf("%d tags took %d round trips, want %d", tags, trips, want)
		}
	}
}
