package data

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// counting returns a loader with one value for all keys, and its call counter.
func counting[V any](v V) (cache.Loader[string, V], *atomic.Int32) {
	calls := &atomic.Int32{}
	return func(_ context.Context, keys []string) (map[string]V, error) {
		calls.Add(1)
		all := make(map[string]V, len(keys))
		for _, key := range keys {
			all[key] = v
		}
		return all, nil
	}, calls
}

// sameValue loads a value once, and checks that every tier of every instance returns it.
func sameValue[V any](want V) func(*testing.T) {
	return func(t *testing.T) {
		namespace, policy := NewNamespace(t), cache.Policy{TTL: time.Minute}
		load, calls := counting(want)
		inA, inB := OpenPeer(t, namespace), OpenPeer(t, namespace)
		a, b := NewCache(t, inA, load, policy), NewCache(t, inB, load, policy)
		check := func(what string, c *cache.Cache[string, V], key string, tier cache.Tier) {
			t.Helper()
			r, err := c.GetResult(t.Context(), key)
			if err != nil || r.Tier != tier || !reflect.DeepEqual(r.Value, want) {
				t.Errorf("%s: %#v from %v, %v; want %#v from %v", what, r.Value, r.Tier, err, want, tier)
			}
		}
		check("loaded", a, "k", cache.TierLoader)
		AwaitIdle(t, inA.Client)
		check("on A", a, "k", cache.TierLocal)
		check("on B", b, "k", cache.TierRedis)
		check("on B", b, "k", cache.TierLocal)
		DropLocal(inA.Client)
		check("on A without its local tier", a, "k", cache.TierRedis)
		for what, c := range map[string]*cache.Cache[string, V]{"A": a, "B": b} {
			all, err := c.GetMany(t.Context(), []string{"k"})
			if got, ok := all["k"]; err != nil || !ok || !reflect.DeepEqual(got, want) {
				t.Errorf("a batch on %s: %#v, %v; want %#v", what, all, err, want)
			}
		}
		if n := calls.Load(); n != 1 {
			t.Errorf("%d loads, want 1", n)
		}

		if err := a.Set(t.Context(), "set", want); err != nil {
			t.Fatal(err)
		}
		check("set", a, "set", cache.TierLocal)
		check("set, on B", b, "set", cache.TierRedis)
		if got, err := a.Update(t.Context(), "updated", func(context.Context) (V, error) { return want, nil }); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("updated: %#v, %v; want %#v", got, err, want)
		}
		check("updated", a, "updated", cache.TierLocal)
		check("updated, on B", b, "updated", cache.TierRedis)
		if n := calls.Load(); n != 1 {
			t.Errorf("%d loads after Set and Update, want 1", n)
		}
	}
}

// An empty string, nil or zero must not be mistaken for a miss in either tier. Each type takes seconds to
// compile, so one type represents all that share a code path.
func TestValues_EmptyValuesAreCached_Long(t *testing.T) {
	redistest.Slow(t)
	t.Run("string", sameValue(""))
	t.Run("int", sameValue(int64(0)))
	t.Run("struct{}", sameValue(struct{}{}))
	t.Run("nil pointer", sameValue[*Record](nil))
	t.Run("empty slice", sameValue([]string{}))
	t.Run("nil slice", sameValue[[]string](nil))
	t.Run("empty bytes", sameValue([]byte{}))
	t.Run("nil bytes", sameValue[[]byte](nil))
	t.Run("empty map", sameValue(map[string]any{}))
	t.Run("nil map", sameValue[map[string]any](nil))
	t.Run("nil interface", sameValue[any](nil))
	t.Run("empty string in an interface", sameValue[any](""))
	t.Run("zero time", sameValue(time.Time{}))
	t.Run("expiring under a reader", caseExpiring)
}

// caseExpiring checks that a value that expires during a read is a hit or a miss, and never empty.
func caseExpiring(t *testing.T) {
	const rounds = 1500
	namespace := NewNamespace(t)
	policy := cache.Policy{TTL: time.Millisecond, NegativeTTL: cache.Off}
	nothing := cache.Single(func(context.Context, string) (string, error) { return "", cache.ErrNotFound })
	a, b := NewCache(t, OpenPeer(t, namespace), nothing, policy), NewCache(t, OpenPeer(t, namespace), nothing, policy)

	var over atomic.Bool
	var hits, misses atomic.Int32
	read := func(c *cache.Cache[string, string]) (struct{}, error) {
		for !over.Load() {
			switch v, err := c.Get(t.Context(), "k"); {
			case err == nil && v == "value":
				hits.Add(1)
			case err == cache.ErrNotFound && v == "":
				misses.Add(1)
			default:
				return struct{}{}, fmt.Errorf("got %q, %w", v, err)
			}
		}
		return struct{}{}, nil
	}
	readers := []<-chan Answer[struct{}]{
		Start(func() (struct{}, error) { return read(a) }), Start(func() (struct{}, error) { return read(b) }),
	}
	physical := PhysicalKey(t, a, "k")
	for round := range rounds {
		if err := a.Set(t.Context(), "k", "value"); err != nil {
			t.Errorf("round %d: %v", round, err)
			break
		}
		if round%10 == 0 {
			before := misses.Load()
			Eventually(t, "the value expires", func() bool { return misses.Load() > before || Existing(t, physical) == 0 })
		}
	}
	over.Store(true)
	for _, reader := range readers {
		if a := Receive(t, "a call returns", reader); a.Err != nil {
			t.Error(a.Err)
		}
	}
	if hits.Load() == 0 || misses.Load() == 0 {
		t.Errorf("%d hits, %d misses: want some of each", hits.Load(), misses.Load())
	}
}

// Encoding can alter a value, for example by rounding a 64-bit ID. Every read must return what the loader has.
func TestValues_RoundTripUnchanged(t *testing.T) {
	const id = 4244637855813302974 // float64 would make it 4244637855813303296
	type user struct {
		ID     int64
		Any    any
		Secret string `json:"-"`
	}
	zoned := time.Date(2026, 3, 29, 1, 59, 59, 123456789, time.FixedZone("", 5*3600+45*60))

	t.Run("int64", sameValue(int64(id)))
	t.Run("any of a number", sameValue[any](json.Number("18446744073709551615")))
	t.Run("JSON column", sameValue(map[string]any{"price": 19.0, "in": []any{"text", true, nil, 0.1}}))
	t.Run("pointer to a struct with any", sameValue(&user{ID: id, Any: 1.5}))
	t.Run("time", sameValue(zoned))
	t.Run("bytes", sameValue([]byte("\x00\xff\xfe {\"id\":1}")))
	t.Run("string that is not UTF-8", sameValue("caf\xe9\x00"))
	t.Run("string with replacement character", sameValue([]string{"\ufffd", `\ufffd`, `\\ufffd`, "<&>\u2028"}))

	t.Run("hidden field", localValue(&user{ID: id, Secret: "hash"}))
	t.Run("any of int64", localValue[any](int64(id)))
	t.Run("any of a struct", localValue[any](user{ID: id, Any: "x"}))
	t.Run("any of a time", localValue[any](zoned))
	t.Run("any of bytes", localValue[any]([]byte("\xff")))
	t.Run("infinity in any", localValue[any](math.Inf(1)))
	t.Run("not UTF-8 in a slice", localValue([]string{"caf\xe9"}))
	t.Run("not UTF-8 in a map's key", localValue(map[string]any{"\xff": 1}))
	t.Run("channel in any", refusedValue[any](make(chan int), func(v any) bool { return v != nil }))
}

// localValue checks that each instance loads a value which the codec would change, and keeps it until it is invalidated.
func localValue[V any](value V) func(*testing.T) {
	return func(t *testing.T) {
		namespace, policy := NewNamespace(t), cache.Policy{TTL: time.Minute}
		load, _ := counting(value)
		inA, inB := OpenPeer(t, namespace), OpenPeer(t, namespace)
		a, b := NewCache(t, inA, load, policy), NewCache(t, inB, load, policy)
		check := func(ctx context.Context, c *cache.Cache[string, V], key string, tier cache.Tier) {
			t.Helper()
			r, err := c.GetResult(ctx, key)
			if err != nil || r.Tier != tier || !reflect.DeepEqual(r.Value, value) {
				t.Errorf("%#v from %v, %v; want %#v from %v", r.Value, r.Tier, err, value, tier)
			}
			AwaitIdle(t, c.Client())
		}
		ctx, consistent := t.Context(), cache.Consistent(t.Context())
		check(ctx, a, "k", cache.TierLoader)
		check(ctx, b, "k", cache.TierLoader)
		for _, c := range []*cache.Cache[string, V]{a, b} {
			check(ctx, c, "k", cache.TierLocal)
			check(consistent, c, "k", cache.TierLocal)
		}
		MustDo(t, a.Invalidate(ctx, "k"))
		check(consistent, b, "k", cache.TierLoader)

		MustDo(t, a.Set(ctx, "set", value))
		check(consistent, a, "set", cache.TierLocal)
		check(ctx, b, "set", cache.TierLoader)
		if found := inA.Client.Check(ctx); len(slices.DeleteFunc(found, func(f cache.Finding) bool { return !strings.Contains(f.What, "cannot store") })) != 1 {
			t.Errorf("want one finding, got %v", found)
		}
	}
}

// refusedValue checks that a value which can be neither encoded nor copied is returned as loaded and not cached.
func refusedValue[V any](value V, same func(V) bool) func(*testing.T) {
	return func(t *testing.T) {
		namespace := NewNamespace(t)
		load, calls := counting(value)
		in := OpenPeer(t, namespace)
		rows := NewCache(t, in, load, cache.Policy{TTL: time.Minute})
		for call := int32(1); call <= 2; call++ {
			if r, err := rows.GetResult(t.Context(), "k"); err != nil || !same(r.Value) || r.Tier != cache.TierLoader || calls.Load() != call {
				t.Errorf("call %d: %+v, %v, %d loads; want the loader's value", call, r, err, calls.Load())
			}
			AwaitIdle(t, in.Client)
			if Existing(t, PhysicalKey(t, rows, "k")) != 0 {
				t.Error("an entry remains in Redis")
			}
		}
		if s := rows.Stats(); s.EncodeErrors != 2 || s.LeaseWaits != 0 {
			t.Errorf("after two loads: %+v", s)
		}

		var good V
		if err := rows.Set(t.Context(), "k", good); err != nil {
			t.Fatal(err)
		}
		if err := rows.Set(t.Context(), "k", value); !errors.Is(err, cache.ErrCodec) {
			t.Errorf("Set: %v, want ErrCodec", err)
		}
		if r, err := rows.GetResult(t.Context(), "k"); err != nil || !same(r.Value) || r.Tier != cache.TierLoader {
			t.Errorf("after Set was refused: %+v, %v; the old value should be gone", r, err)
		}
		if got, err := rows.Update(t.Context(), "k", func(context.Context) (V, error) { return value, nil }); !errors.Is(err, cache.ErrCodec) || !same(got) {
			t.Errorf("Update: %v, %v; want the value with ErrCodec", got, err)
		}
	}
}
