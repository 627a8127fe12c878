package read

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
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

// An error for one key must not fail the whole batch. The error names that key, and the other values are
// returned and cached.
func TestGetMany_ErrorAffectsOnlyItsKey(t *testing.T) {
	namespace, ctx, policy := NewNamespace(t), t.Context(), cache.Policy{TTL: time.Minute}
	keys := BatchNames(1, 10)
	five, rest := keys[4], slices.Delete(slices.Clone(keys), 4, 5)
	source := NewRecords(keys...)
	in, fails := OpenPeer(t, namespace), true
	rows := NewCache(t, in, func(ctx context.Context, keys []string) (map[string]Record, error) {
		if fails {
			return batchFails(source, five)(ctx, keys)
		}
		return source.Load(ctx, keys)
	}, policy)
	open := source.Hold(t)
	many := Start(func() (map[string]Record, error) { return rows.GetMany(ctx, keys) })
	Eventually(t, "the load begins", func() bool { return source.Calls() == 1 })
	bad, good := Start(func() (Record, error) { return rows.Get(ctx, five) }), Start(func() (Record, error) { return rows.Get(ctx, keys[5]) })
	batchJoined(t, rows, 2)
	open()
	a := Receive(t, "a call returns", many)
	batchWants(t, "the batch", a.Value, a.Err, 1, rest, five)
	if a := Receive(t, "a call returns", bad); !errors.Is(a.Err, ErrDatabase) {
		t.Errorf("the waiter for the failing key got %v", a)
	}
	if a := Receive(t, "a call returns", good); a.Err != nil || a.Value != (Record{Key: keys[5], Version: 1}) {
		t.Errorf("the waiter for another key got %v", a)
	}
	AwaitIdle(t, in.Client)
	calls := source.Calls()
	got, err := rows.GetMany(ctx, rest)
	batchWants(t, "the others from this process", got, err, 1, rest)
	elsewhere := NewCache(t, OpenPeer(t, namespace), NewRecords().Load, policy)
	got, err = elsewhere.GetMany(ctx, rest)
	batchWants(t, "the others from Redis", got, err, 1, rest)
	if n := source.Calls(); n != calls {
		t.Error("a successful key was not cached")
	}
	if n := Existing(t, PhysicalKey(t, rows, five)); n != 0 {
		t.Error("Redis has an entry for the failed key")
	}
	fails = false
	if row, err := rows.Get(ctx, five); err != nil || row.Version != 1 {
		t.Errorf("the failed key after recovery: %v, %v", row, err)
	}

	// If the whole load fails, cached values are returned with the error.
	AwaitIdle(t, in.Client)
	down := NewCache(t, OpenPeer(t, namespace), func(context.Context, []string) (map[string]Record, error) {
		return map[string]Record{"cold": {Key: "cold", Version: 1}}, ErrDatabase
	}, policy)
	if _, err := down.Get(ctx, keys[0]); err != nil { // fills the local tier
		t.Fatal(err)
	}
	for range 2 {
		got, err = down.GetMany(ctx, []string{"cold", keys[0], "cold too", keys[1]})
		batchWants(t, "a database that is down", got, err, 1, keys[:2], "cold", "cold too")
		if !errors.Is(err, ErrDatabase) || !strings.Contains(err.Error(), "cold too") {
			t.Errorf("the error is %v", err)
		}
	}
	Eventually(t, "nothing is stored in Redis", func() bool {
		return Existing(t, PhysicalKey(t, down, "cold"), PhysicalKey(t, down, "cold too")) == 0
	})
}

// The keys of a batch must not fail one another, so each has its own flight and its own error.
func TestGetMany_KeysCompleteIndependently(t *testing.T) {
	t.Run("a database that is down fails the followers too", func(t *testing.T) {
		gate := NewGate(t)
		rows := NewCache(t, OpenPeer(t, NewNamespace(t)), func(ctx context.Context, _ []string) (map[string]Record, error) {
			return nil, errors.Join(gate.Pass(ctx), ErrDatabase)
		}, cache.Policy{TTL: time.Minute})
		many := func() (map[string]Record, error) { return rows.GetMany(t.Context(), []string{"a", "b"}) }
		first := Start(many)
		gate.Await(t, "the load")
		second := Start(many)
		batchJoined(t, rows, 2)
		gate.Open()
		for what, answers := range map[string]<-chan Answer[map[string]Record]{"the first": first, "the follower": second} {
			a := Receive(t, "a call returns", answers)
			batchWants(t, what, a.Value, a.Err, 1, nil, "a", "b")
			if !errors.Is(a.Err, ErrDatabase) {
				t.Errorf("%s got %v", what, a.Err)
			}
		}
	})
	t.Run("similar key lists do not share a load", func(t *testing.T) {
		source := NewRecords("a b", "a", "b", "[a b]", "a,b")
		rows := NewCache(t, OpenPeer(t, NewNamespace(t)), source.Load, cache.Policy{TTL: time.Minute})
		open := source.Hold(t)
		lists := [][]string{{"a b"}, {"a", "b"}, {"[a b]"}, {"a,b"}}
		var answers []<-chan Answer[map[string]Record]
		for _, keys := range lists {
			answers = append(answers, Start(func() (map[string]Record, error) { return rows.GetMany(t.Context(), keys) }))
		}
		Eventually(t, "each is loaded by itself", func() bool { return source.Calls() == len(lists) })
		open()
		for i, keys := range lists {
			a := Receive(t, "a call returns", answers[i])
			batchWants(t, fmt.Sprintf("%q", keys), a.Value, a.Err, 1, keys)
		}
	})
	t.Run("an invalidated key does not block others", func(t *testing.T) {
		w := NewWorld(t)
		a, b := w.Instance(t), w.Instance(t)
		keys := BatchNames(1, 20)
		for _, key := range keys {
			w.Put(key, V1)
		}
		gate := w.Hold(t)
		batch := Start(func() (map[string]string, error) { return a.GetMany(t.Context(), keys) })
		gate.Await(t, "the load")
		w.Change(t, a, keys[7], V2)
		gate.Open()
		if got := Receive(t, "a call returns", batch); got.Err != nil || len(got.Value) != len(keys) || got.Value[keys[0]] != V1 {
			t.Errorf("the batch got %d rows, %v", len(got.Value), got.Err)
		}
		AwaitIdle(t, a.Client)
		w.Lacks(t, a, keys[7], V1)
		want := map[string]string{}
		for _, key := range keys {
			want[key] = V1
		}
		want[keys[7]] = V2
		for what, i := range map[string]*Instance{"here": a, "elsewhere": b} {
			if got, err := i.GetMany(t.Context(), keys); err != nil || !maps.Equal(got, want) {
				t.Errorf("%s: %v, %v", what, got, err)
			}
			AwaitIdle(t, i.Client) // wait for its fill before the other caller reads
		}
		if s := b.Stats(); s.LeaseWaits != 0 || s.RedisHits < 19 {
			t.Errorf("%+v: the others are not in Redis, or are locked", s)
		}
	})
}

func TestGetMany_UnexpectedLoaderResults(t *testing.T) {
	keys := []string{"a", "b", "c"}
	row := func(key string) Record { return Record{Key: key, Version: 1} }
	type answer = map[string]Record
	for name, c := range map[string]struct {
		loader cache.Loader[string, Record]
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
			return answer{"a": row("a"), "b": row("b"), "c": row("c")}, &cache.KeyErrors[string]{ByKey: map[string]error{"b": ErrDatabase}}
		}, []string{"a", "c"}, []string{"b"}},
		"error for another key": {func(context.Context, []string) (answer, error) {
			return answer{"a": row("a"), "b": row("b"), "c": row("c")}, &cache.KeyErrors[string]{ByKey: map[string]error{"x": ErrDatabase}}
		}, keys, nil},
		"errors and no rows": {func(context.Context, []string) (answer, error) {
			return nil, &cache.KeyErrors[string]{ByKey: map[string]error{"b": ErrDatabase}}
		}, nil, keys},
		"a panic": {func(context.Context, []string) (answer, error) { panic("boom") }, nil, keys},
	} {
		t.Run(name, func(t *testing.T) {
			in := OpenPeer(t, NewNamespace(t))
			rows := NewCache(t, in, c.loader, cache.Policy{TTL: time.Minute})
			MustDo(t, rows.Set(t.Context(), "set", row("set")))
			for _, why := range []string{"cold", "again"} {
				all, err := rows.GetMany(t.Context(), []string{"a", "set", "b", "a", "c"})
				batchWants(t, why, all, err, 1, append([]string{"set"}, c.found...), c.failed...)
				AwaitIdle(t, in.Client)
			}
			for _, foreign := range []string{"d", "x", "y", "z"} {
				if Existing(t, PhysicalKey(t, rows, foreign)) != 0 {
					t.Errorf("the unrequested row %s was cached", foreign)
				}
			}
			if name == "unrequested keys" { // the rows may belong to the requested keys, so those must not be cached as absent
				if n := Existing(t, PhysicalKey(t, rows, "a"), PhysicalKey(t, rows, "b"), PhysicalKey(t, rows, "c")); n != 0 {
					t.Errorf("%d keys are cached as absent", n)
				}
			}
			if name == "too few" && rows.Stats().Loads != 3 {
				t.Errorf("%d loads: an absent key was loaded again", rows.Stats().Loads)
			}
		})
	}
}
