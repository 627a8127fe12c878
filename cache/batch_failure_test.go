package cache_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
)

// An error for one key must not fail the whole batch. The error names that key, and the other values are
// returned and cached.
func TestGetMany_ErrorAffectsOnlyItsKey(t *testing.T) {
	namespace, ctx, policy := newNamespace(t), t.Context(), cache.Policy{TTL: time.Minute}
	keys := batchNames(1, 10)
	five, rest := keys[4], slices.Delete(slices.Clone(keys), 4, 5)
	source := newRecords(keys...)
	in, fails := openPeer(t, namespace), true
	rows := newCache(t, in, func(ctx context.Context, keys []string) (map[string]record, error) {
		if fails {
			return batchFails(source, five)(ctx, keys)
		}
		return source.load(ctx, keys)
	}, policy)
	open := source.hold(t)
	many := start(func() (map[string]record, error) { return rows.GetMany(ctx, keys) })
	eventually(t, "the load begins", func() bool { return source.calls() == 1 })
	bad, good := start(func() (record, error) { return rows.Get(ctx, five) }), start(func() (record, error) { return rows.Get(ctx, keys[5]) })
	batchJoined(t, rows, 2)
	open()
	a := receive(t, "a call returns", many)
	batchWants(t, "the batch", a.value, a.err, 1, rest, five)
	if a := receive(t, "a call returns", bad); !errors.Is(a.err, errDatabase) {
		t.Errorf("the waiter for the failing key got %v", a)
	}
	if a := receive(t, "a call returns", good); a.err != nil || a.value != (record{keys[5], 1}) {
		t.Errorf("the waiter for another key got %v", a)
	}
	in.Idle(t)
	calls := source.calls()
	got, err := rows.GetMany(ctx, rest)
	batchWants(t, "the others from this process", got, err, 1, rest)
	elsewhere := newCache(t, openPeer(t, namespace), newRecords().load, policy)
	got, err = elsewhere.GetMany(ctx, rest)
	batchWants(t, "the others from Redis", got, err, 1, rest)
	if n := source.calls(); n != calls {
		t.Error("a successful key was not cached")
	}
	if n := existing(t, rows.PhysicalKey(t, five)); n != 0 {
		t.Error("Redis has an entry for the failed key")
	}
	fails = false
	if row, err := rows.Get(ctx, five); err != nil || row.Version != 1 {
		t.Errorf("the failed key after recovery: %v, %v", row, err)
	}

	// If the whole load fails, cached values are returned with the error.
	in.Idle(t)
	down := newCache(t, openPeer(t, namespace), func(context.Context, []string) (map[string]record, error) {
		return map[string]record{"cold": {"cold", 1}}, errDatabase
	}, policy)
	if _, err := down.Get(ctx, keys[0]); err != nil { // fills the local tier
		t.Fatal(err)
	}
	for range 2 {
		got, err = down.GetMany(ctx, []string{"cold", keys[0], "cold too", keys[1]})
		batchWants(t, "a database that is down", got, err, 1, keys[:2], "cold", "cold too")
		if !errors.Is(err, errDatabase) || !strings.Contains(err.Error(), "cold too") {
			t.Errorf("the error is %v", err)
		}
	}
	eventually(t, "nothing is stored in Redis", func() bool {
		return existing(t, down.PhysicalKey(t, "cold"), down.PhysicalKey(t, "cold too")) == 0
	})
}

// The keys of a batch must not fail one another, so each has its own flight and its own error.
func TestGetMany_KeysCompleteIndependently(t *testing.T) {
	t.Run("a database that is down fails the followers too", func(t *testing.T) {
		gate := newGate(t)
		rows := newCache(t, openPeer(t, newNamespace(t)), func(ctx context.Context, _ []string) (map[string]record, error) {
			return nil, errors.Join(gate.pass(ctx), errDatabase)
		}, cache.Policy{TTL: time.Minute})
		many := func() (map[string]record, error) { return rows.GetMany(t.Context(), []string{"a", "b"}) }
		first := start(many)
		gate.await(t, "the load")
		second := start(many)
		batchJoined(t, rows, 2)
		gate.open()
		for what, answers := range map[string]<-chan answer[map[string]record]{"the first": first, "the follower": second} {
			a := receive(t, "a call returns", answers)
			batchWants(t, what, a.value, a.err, 1, nil, "a", "b")
			if !errors.Is(a.err, errDatabase) {
				t.Errorf("%s got %v", what, a.err)
			}
		}
	})
	t.Run("similar key lists do not share a load", func(t *testing.T) {
		source := newRecords("a b", "a", "b", "[a b]", "a,b")
		rows := newCache(t, openPeer(t, newNamespace(t)), source.load, cache.Policy{TTL: time.Minute})
		open := source.hold(t)
		lists := [][]string{{"a b"}, {"a", "b"}, {"[a b]"}, {"a,b"}}
		var answers []<-chan answer[map[string]record]
		for _, keys := range lists {
			answers = append(answers, start(func() (map[string]record, error) { return rows.GetMany(t.Context(), keys) }))
		}
		eventually(t, "each is loaded by itself", func() bool { return source.calls() == len(lists) })
		open()
		for i, keys := range lists {
			a := receive(t, "a call returns", answers[i])
			batchWants(t, fmt.Sprintf("%q", keys), a.value, a.err, 1, keys)
		}
	})
	t.Run("an invalidated key does not block others", func(t *testing.T) {
		w := newWorld(t)
		a, b := w.instance(t), w.instance(t)
		keys := batchNames(1, 20)
		for _, key := range keys {
			w.put(key, v1)
		}
		gate := w.hold(t)
		batch := start(func() (map[string]string, error) { return a.GetMany(t.Context(), keys) })
		gate.await(t, "the load")
		w.change(t, a, keys[7], v2)
		gate.open()
		if got := receive(t, "a call returns", batch); got.err != nil || len(got.value) != len(keys) || got.value[keys[0]] != v1 {
			t.Errorf("the batch got %d rows, %v", len(got.value), got.err)
		}
		a.client.Idle(t)
		w.lacks(t, a, keys[7], v1)
		want := map[string]string{}
		for _, key := range keys {
			want[key] = v1
		}
		want[keys[7]] = v2
		for what, i := range map[string]*instance{"here": a, "elsewhere": b} {
			if got, err := i.GetMany(t.Context(), keys); err != nil || !maps.Equal(got, want) {
				t.Errorf("%s: %v, %v", what, got, err)
			}
			i.client.Idle(t) // wait for its fill before the other caller reads
		}
		if s := b.Stats(); s.LeaseWaits != 0 || s.RedisHits < 19 {
			t.Errorf("%+v: the others are not in Redis, or are locked", s)
		}
	})
}

func TestGetMany_UnexpectedLoaderResults(t *testing.T) {
	keys := []string{"a", "b", "c"}
	row := func(key string) record { return record{key, 1} }
	type answer = map[string]record
	for name, c := range map[string]struct {
		loader cache.Loader[string, record]
		found  []string
		failed []string
	}{
		"too few": {func(context.Context, []string) (answer, error) { return answer{"b": row("b")}, nil }, []string{"b"}, nil},
		"none":    {func(context.Context, []string) (answer, error) { return nil, nil }, nil, nil},
		"too many": {func(context.Context, []string) (answer, error) {
			return answer{"a": row("a"), "b": row("b"), "c": row("c"), "d": row("d")}, nil
		}, keys, nil},
		"unrequested keys": {func(context.Context, []string) (answer, error) {
			return answer{"x": row("a"), "y": row("b"), "z": row("c")}, nil
		}, nil, nil},
		"altered keys": {func(_ context.Context, keys []string) (answer, error) {
			slices.Reverse(keys)
			return answer{keys[0]: row(keys[0]), "b": row("b"), keys[2]: row(keys[2])}, nil
		}, keys, nil},
		"error for one key": {func(context.Context, []string) (answer, error) {
			return answer{"a": row("a"), "b": row("b"), "c": row("c")}, &cache.KeyErrors[string]{ByKey: map[string]error{"b": errDatabase}}
		}, []string{"a", "c"}, []string{"b"}},
		"error for another key": {func(context.Context, []string) (answer, error) {
			return answer{"a": row("a"), "b": row("b"), "c": row("c")}, &cache.KeyErrors[string]{ByKey: map[string]error{"x": errDatabase}}
		}, keys, nil},
		"errors and no rows": {func(context.Context, []string) (answer, error) {
			return nil, &cache.KeyErrors[string]{ByKey: map[string]error{"b": errDatabase}}
		}, nil, keys},
		"a panic": {func(context.Context, []string) (answer, error) { panic("boom") }, nil, keys},
	} {
		t.Run(name, func(t *testing.T) {
			in := openPeer(t, newNamespace(t))
			rows := newCache(t, in, c.loader, cache.Policy{TTL: time.Minute})
			mustDo(t, rows.Set(t.Context(), "set", row("set")))
			for _, why := range []string{"cold", "again"} {
				all, err := rows.GetMany(t.Context(), []string{"a", "set", "b", "a", "c"})
				batchWants(t, why, all, err, 1, append([]string{"set"}, c.found...), c.failed...)
				in.Idle(t)
			}
			for _, foreign := range []string{"d", "x", "y", "z"} {
				if existing(t, rows.PhysicalKey(t, foreign)) != 0 {
					t.Errorf("the unrequested row %s was cached", foreign)
				}
			}
			if name == "unrequested keys" { // the rows may belong to the requested keys, so those must not be cached as absent
				if n := existing(t, rows.PhysicalKey(t, "a"), rows.PhysicalKey(t, "b"), rows.PhysicalKey(t, "c")); n != 0 {
					t.Errorf("%d keys are cached as absent", n)
				}
			}
			if name == "too few" && rows.Stats().Loads != 3 {
				t.Errorf("%d loads: an absent key was loaded again", rows.Stats().Loads)
			}
		})
	}
}
