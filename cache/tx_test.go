package cache_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
)

func TestInTx_Scopes(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world, open opener) {
		i := open()
		w.put("k", v0)
		i.mustGet(t, "k", v0)
		canceled, cancel := context.WithCancel(t.Context())
		outer, finish := cache.InTx(canceled)
		func() {
			defer func() { recover() }()
			inner, finish := cache.InTx(outer)
			defer finish()
			w.put("k", v1)
			(<-i.startGet(inner, "k")).must(t, v1)
			cancel()
			mustDo(t, i.Set(inner, "k", "uncommitted"))
			i.mustGet(t, "k", v0)
			panic("in the transaction")
		}()
		i.mustGet(t, "k", v1)
		w.put("k", v2) // the inner scope was a savepoint
		mustDo(t, finish())
		i.mustGet(t, "k", v2)

		w.put("k", v3)
		mustDo(t, finish())
		after := context.WithoutCancel(outer)
		(<-i.startGet(after, "k")).must(t, v2)
		mustDo(t, i.Invalidate(after, "k"))
		i.mustGet(t, "k", v3)
	})
}

func TestInTx_OneBatchWithBoundedMemory(t *testing.T) {
	w := newWorld(t)
	i := w.instance(t)
	i.Remember(100)
	w.warmUp(t, i)
	mustDo(t, i.InvalidateAll(t.Context())) // loads the script
	i.ProbeShards(t)
	for keys, want := range map[int]error{100: nil, 101: cache.ErrNotCached} {
		mustDo(t, i.Set(t.Context(), "other", v1))
		trips := i.client.Stats().RoundTrips
		ctx, finish := cache.InTx(t.Context())
		for n := range 2 * keys {
			mustDo(t, i.Invalidate(ctx, fmt.Sprint(n%keys)))
		}
		mustDo(t, finish())
		if n := i.client.Stats().RoundTrips - trips; n != 1 {
			t.Errorf("%d keys took %d round trips", keys, n)
		}
		_, err := i.GetCached(t.Context(), "other")
		mustBe(t, err, want)
	}
}

// Tags are sent last, so the outer entry can be rebuilt while the tagged inner entry is still valid.
func TestInTx_NestedCachesInAnyOrder(t *testing.T) {
	onBothTransports(t, func(t *testing.T, valved func(*setup)) {
		w := newWorld(t)
		writer, reader := w.instance(t, valved, tagged), w.instance(t, tagged)
		lists, ctx := nest(t, reader), cache.Consistent(t.Context())
		w.put("k", oldRow)
		reader.mustGet(t, "k", oldRow)
		w.put("k", newRow)
		tx, finish := cache.InTx(t.Context())
		mustDo(t, errors.Join(nest(t, writer).Invalidate(tx, "k"), writer.client.InvalidateTags(tx, "red")))
		tags := writer.valve.before(t, func(_ context.Context, cmd redis.Cmder) bool { return holds(cmd, writer.client.TagsKey()) })
		finished := start(func() (string, error) { return "", finish() })
		tags.await(t, "the tags")
		(<-lists.startGet(ctx, "k")).must(t, oldRow)
		tags.open()
		(<-finished).must(t, "")
		(<-lists.startGet(ctx, "k")).must(t, newRow)
	})
}

// More than 500 tags need several commands, so an outer entry can be rebuilt between that of its tag and that of the
// inner entry's.
func TestInTx_RepeatsTagsThatNeedSeveralCommands(t *testing.T) {
	inFakeWorld(t, testRepeatedTags)
}

func testRepeatedTags(t *testing.T, w *world) {
	i := w.liveInstance(t, tagged)
	mustDo(t, i.client.InvalidateTags(t.Context(), "warm-up"))
	for tags, rounds := range map[int]uint64{1: 1, 500: 1, 502: 4, 2000: 4} {
		synctest.Wait() // for the round trips of background work
		before := i.client.Stats().RoundTrips
		tx, finish := cache.InTx(t.Context())
		mustDo(t, errors.Join(i.client.InvalidateTags(tx, bulk("tag", tags)...), finish()))
		if trips, want := i.client.Stats().RoundTrips-before, rounds*uint64((tags+499)/500); trips != want {
			t.Errorf("%d tags took %d round trips, want %d", tags, trips, want)
		}
	}
}
