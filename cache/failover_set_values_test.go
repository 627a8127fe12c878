package cache_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache"
)

// These tests check that the repair after a failover spares the values that cannot be reloaded.

func withStubLoader(s *setup) {
	s.loader = cache.Single(func(context.Context, string) (string, error) { return "", cache.ErrNotFound })
}

var withoutReload = map[string]func(*setup){"no loader": withoutLoader, "stub": withStubLoader}

func TestRepair_SetValuesStayReadableWhileItIsPending(t *testing.T) {
	for name, kind := range withoutReload {
		t.Run(name, func(t *testing.T) {
			inFakeWorld(t, func(t *testing.T, w *world) {
				writer, reader := w.liveInstance(t, kind), w.liveInstance(t, kind)
				fallback := func(context.Context) (string, error) { return v0, nil }
				_, err := reader.Fetch(t.Context(), "other", fallback)
				mustDo(t, err)
				mustDo(t, writer.SetMany(t.Context(), map[string]string{"get": v1, "fetch": v1}))
				mustDo(t, writer.client.Close())
				synctest.Wait()
				w.fake.Mute()
				time.Sleep(2 * time.Second)
				w.fake.Unmute()
				pending := false
				for n := 0; n < 300 && !t.Failed(); n++ {
					time.Sleep(10 * time.Millisecond)
					pending = pending || reader.Stats().UnconfirmedKeys > 0
					reader.mustGet(t, "get", v1)
					if v, err := reader.Fetch(t.Context(), "fetch", fallback); v != v1 || err != nil {
						t.Errorf("Fetch = %q, %v; want the value that was set", v, err)
					}
				}
				if !pending {
					t.Error("no repair was pending")
				}
			})
		})
	}
}

func TestRepair_StubMayReturnAnEmptyValue(t *testing.T) {
	type cart struct {
		Items []string
		Attrs map[string]string
	}
	full := cart{Items: []string{"a"}}
	t.Run("zero struct", func(t *testing.T) { expectSpared(t, cart{}, full) })
	t.Run("pointer to a zero struct", func(t *testing.T) { expectSpared(t, &cart{}, &full) })
	t.Run("empty collections", func(t *testing.T) { expectSpared(t, cart{[]string{}, map[string]string{}}, full) })
}

func expectSpared[V any](t *testing.T, empty, value V) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		open := func() *cache.Cache[string, V] {
			stub := cache.Single(func(context.Context, string) (V, error) { return empty, nil })
			return mustNew(t, w.liveInstance(t).client, "carts", stub, cache.Policy{TTL: time.Hour})
		}
		writer, reader := open(), open()
		_, err := reader.Get(t.Context(), "missing")
		mustDo(t, err)
		mustDo(t, writer.Set(t.Context(), "k", value))
		synctest.Wait()
		w.fakeFailover()
		if r, err := open().GetResult(t.Context(), "k"); r.Tier != cache.TierRedis {
			t.Errorf("the value was deleted: %+v, %v", r.Value, err)
		}
	})
}

func TestReplay_OverflowOfTagsSparesSetValues(t *testing.T) {
	for name, kind := range withoutReload {
		t.Run(name, func(t *testing.T) {
			inFakeWorld(t, func(t *testing.T, w *world) {
				i := w.liveInstance(t, tagged, kind)
				i.client.RememberRecentTags(50)
				for n := range 100 {
					time.Sleep(time.Millisecond)
					mustDo(t, i.client.InvalidateTags(t.Context(), fmt.Sprint("tag", n)))
				}
				mustDo(t, i.Set(t.Context(), "k", newRow))
				w.fakeFailover()
				w.instance(t, tagged, kind).mustGet(t, "k", newRow)
			})
		})
	}
}

// A Set that yields to a concurrent one has still replaced the previous value, even if the other writer is gone. Its
// replay must remove that value, and spare the later one.
func TestReplay_CoversASupersededSet(t *testing.T) {
	for _, lost := range []bool{true, false} {
		inFakeWorld(t, func(t *testing.T, w *world) {
			a, b, ctx := w.liveInstance(t, withoutLoader, valved), w.liveInstance(t, withoutLoader), t.Context()
			mustDo(t, b.Set(ctx, "k", v0))
			key := a.PhysicalKey(t, "k")
			previous := must(a.rdb.Get(ctx, key).Result())
			time.Sleep(time.Second)
			fill := a.valve.before(t, aFill(v1))
			superseded := start(func() (string, error) { return v1, a.Set(ctx, "k", v1) })
			fill.await(t, "the fill of the first Set")
			time.Sleep(time.Millisecond)
			mustDo(t, errors.Join(b.Set(ctx, "k", v2), b.client.Close()))
			fill.open()
			(<-superseded).must(t, v1)
			if lost {
				mustDo(t, a.rdb.Set(ctx, key, previous, time.Hour).Err())
			}
			if w.fakeFailover(); lost {
				a.mustMiss(t, "k")
			} else {
				a.mustGet(t, "k", v2)
			}
		})
	}
}
