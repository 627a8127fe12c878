package data

import (
	"context"
	"maps"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

// box is a value that can be modified through a pointer, a slice and a map.
type box struct {
	Number int
	Slice  []int
	Map    map[string]int
}

func newBox() *box {
	return &box{1, []int{1, 2, 3}, map[string]int{"a": 1}}
}

func (b *box) clone() *box {
	return &box{b.Number, slices.Clone(b.Slice), maps.Clone(b.Map)}
}

func (b *box) scribble() {
	b.Number++
	b.Slice[0]++
	b.Slice = append(b.Slice, 4)
	b.Map["b"]++
}

// A caller that modifies a returned object could change it for all other callers. Values are therefore
// read-only, or copied by Hooks.Clone.
func TestValues_MutationDoesNotAffectTheCache(t *testing.T) {
	t.Run("Clone/pointer", ownCopies(newBox, (*box).clone, (*box).scribble))
	t.Run("Clone/bytes", ownCopies(
		func() []byte { return []byte("abc")[:3:3] },
		slices.Clone[[]byte],
		func(b []byte) { b[0]++; _ = append(b[:1], 'z') },
	))
	t.Run("Clone/map", ownCopies(
		func() map[string]any { return map[string]any{"a": "x"} },
		maps.Clone[map[string]any],
		func(m map[string]any) { m["a"], m["b"] = "y", "z" },
	))
	t.Run("CloneGetsValuesOnly", caseCloneGetsValuesOnly)

	// Without Clone, returned values are shared and read-only. Values passed to the cache still belong to the
	// caller.
	t.Run("TakenIn/pointer", takenIn(newBox, (*box).scribble))
	t.Run("TakenIn/bytes", takenIn(func() []byte { return []byte("abc") }, func(b []byte) { b[0]++ }))
	t.Run("TakenIn/map", takenIn(func() map[string]any { return map[string]any{"a": "x"} }, func(m map[string]any) { m["a"] = "y" }))
}

// ownCopies checks that with Clone, callers can concurrently modify values from any tier. It relies on the
// race detector.
func ownCopies[V any](fresh func() V, clone func(V) V, scribble func(V)) func(*testing.T) {
	return func(t *testing.T) {
		namespace, hooks := NewNamespace(t), cache.Hooks[string, V]{Clone: clone}
		in := OpenPeer(t, namespace)
		letGo := make(chan struct{})
		rows := NewCache(t, in, cache.Single(func(ctx context.Context, _ string) (V, error) {
			select {
			case <-letGo:
			case <-ctx.Done():
			}
			return fresh(), nil
		}), cache.Policy{TTL: time.Minute}, hooks)
		check := func(what string, got V, err error) {
			t.Helper()
			if err != nil || !reflect.DeepEqual(got, fresh()) {
				t.Errorf("%s: %v, %v; want %v", what, got, err, fresh())
			}
		}
		get := func() (V, error) { return rows.Get(t.Context(), "k") }

		first, second := Start(get), Start(get)
		Eventually(t, "two callers share a flight", func() bool { return rows.Stats().Joined == 1 })
		close(letGo)
		a, b := Receive(t, "a call returns", first), Receive(t, "a call returns", second)
		check("the first caller", a.Value, a.Err)
		scribble(a.Value)
		check("the second caller of the flight", b.Value, b.Err)
		scribble(b.Value)
		AwaitIdle(t, in.Client)

		var all sync.WaitGroup
		for i := range 8 {
			all.Go(func() {
				for n := range 50 {
					var v V
					var err error
					switch n % 3 {
					case 0:
						v, err = rows.Get(t.Context(), "k")
					case 1:
						var r cache.Result[V]
						r, err = rows.GetResult(t.Context(), "k")
						v = r.Value
					case 2:
						var m map[string]V
						m, err = rows.GetMany(t.Context(), []string{"k"})
						v = m["k"]
					}
					check("a hit", v, err)
					if i%2 == 0 {
						scribble(v)
					}
				}
			})
		}
		all.Wait()

		written, err := rows.Update(t.Context(), "k", func(context.Context) (V, error) { return fresh(), nil })
		check("Update", written, err)
		scribble(written)
		v, err := rows.Get(t.Context(), "k")
		check("after Update", v, err)
		DropLocal(in.Client)
		for _, what := range []string{"from Redis", "after that"} {
			v, err := rows.Get(t.Context(), "k")
			check(what, v, err)
			scribble(v)
		}
	}
}

// takenIn checks that objects from a loader, Set or Update can be modified afterward.
func takenIn[V any](fresh func() V, scribble func(V)) func(*testing.T) {
	return func(t *testing.T) {
		in, loaded := OpenPeer(t, NewNamespace(t)), fresh()
		rows := NewCache(t, in, cache.Single(func(context.Context, string) (V, error) { return loaded, nil }), cache.Policy{TTL: time.Minute})
		given := map[string]V{"loaded": loaded, "set": fresh(), "updated": fresh()}
		early, err := rows.Get(t.Context(), "loaded")
		if err != nil {
			t.Fatal(err)
		}
		if err := rows.Set(t.Context(), "set", given["set"]); err != nil {
			t.Fatal(err)
		}
		if _, err := rows.Update(t.Context(), "updated", func(context.Context) (V, error) { return given["updated"], nil }); err != nil {
			t.Fatal(err)
		}
		for _, v := range given {
			scribble(v)
		}
		AwaitIdle(t, in.Client)
		if !reflect.DeepEqual(early, fresh()) {
			t.Errorf("the first Get's value changed to %v, want %v", early, fresh())
		}
		for key := range given {
			if r, err := rows.GetResult(t.Context(), key); err != nil || r.Tier != cache.TierLocal || !reflect.DeepEqual(r.Value, fresh()) {
				t.Errorf("%s: %+v, %v; want %v from the local tier", key, r, err, fresh())
			}
		}
	}
}

// caseCloneGetsValuesOnly checks that Clone is not called when there is no value.
func caseCloneGetsValuesOnly(t *testing.T) {
	in := OpenPeer(t, NewNamespace(t))
	var calledWithNil atomic.Int32
	rows := NewCache(t, in, cache.Single(func(ctx context.Context, key string) (*box, error) {
		if key == "absent" {
			return nil, cache.ErrNotFound
		}
		return nil, context.DeadlineExceeded
	}), cache.Policy{TTL: time.Minute}, cache.Hooks[string, *box]{Clone: func(b *box) *box {
		if b == nil {
			calledWithNil.Add(1)
			return nil // a typical Clone would panic here
		}
		return b.clone()
	}})
	check := func(what string) {
		t.Helper()
		if n := calledWithNil.Swap(0); n > 0 {
			t.Errorf("%s: Clone was called %d times without a value", what, n)
		}
	}
	_, _ = rows.Get(t.Context(), "absent")
	check("Get of an absent row")
	AwaitIdle(t, in.Client)
	_, _ = rows.Get(t.Context(), "absent")
	check("Get of an absent row, a local hit")
	_, _ = rows.GetResult(t.Context(), "absent")
	check("GetResult of an absent row")
	_, _ = rows.Fetch(t.Context(), "absent", func(context.Context) (*box, error) { return nil, cache.ErrNotFound })
	check("Fetch of an absent row")
	_, _ = rows.Get(t.Context(), "failing")
	check("Get that fails")
	_, _ = rows.Get(t.Context(), "")
	check("Get of a bad key")
	_, _ = rows.GetMany(t.Context(), []string{"absent", "failing"})
	check("GetMany")
	_, _ = rows.Update(t.Context(), "failing", func(context.Context) (*box, error) { return nil, context.DeadlineExceeded })
	check("Update that fails")
}
