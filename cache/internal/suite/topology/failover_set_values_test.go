package topology

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

// These tests check that the repair after a failover spares the values that cannot be reloaded.

func withStubLoader(s *Setup) {
	s.Loader = cache.Single(func(context.Context, string) (string, error) { return "", cache.ErrNotFound })
}

var withoutReload = map[string]func(*Setup){"no loader": WithoutLoader, "stub": withStubLoader}

func TestRepair_SetValuesStayReadableWhileItIsPending(t *testing.T) {
	for name, kind := range withoutReload {
		t.Run(name, func(t *testing.T) {
			InFakeWorld(t, func(t *testing.T, w *World) {
				writer, reader := w.LiveInstance(t, kind), w.LiveInstance(t, kind)
				fallback := func(context.Context) (string, error) { return V0, nil }
				_, err := reader.Fetch(t.Context(), "other", fallback)
				MustDo(t, err)
				MustDo(t, writer.SetMany(t.Context(), map[string]string{"get": V1, "fetch": V1}))
				MustDo(t, writer.Client.Close())
				synctest.Wait()
				w.Fake.Mute()
				time.Sleep(2 * time.Second)
				w.Fake.Unmute()
				pending := false
				for n := 0; n < 300 && !t.Failed(); n++ {
					time.Sleep(10 * time.Millisecond)
					pending = pending || reader.Stats().UnconfirmedKeys > 0
					reader.MustGet(t, "get", V1)
					if v, err := reader.Fetch(t.Context(), "fetch", fallback); v != V1 || err != nil {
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
	InFakeWorld(t, func(t *testing.T, w *World) {
		open := func() *cache.Cache[string, V] {
			stub := cache.Single(func(context.Context, string) (V, error) { return empty, nil })
			return MustNew(t, w.LiveInstance(t).Client, "carts", stub, cache.Policy{TTL: time.Hour})
		}
		writer, reader := open(), open()
		_, err := reader.Get(t.Context(), "missing")
		MustDo(t, err)
		MustDo(t, writer.Set(t.Context(), "k", value))
		synctest.Wait()
		w.FakeFailover()
		if r, err := open().GetResult(t.Context(), "k"); r.Tier != cache.TierRedis {
			t.Errorf("the value was deleted: %+v, %v", r.Value, err)
		}
	})
}

func TestReplay_OverflowOfTagsSparesSetValues(t *testing.T) {
	for name, kind := range withoutReload {
		t.Run(name, func(t *testing.T) {
			InFakeWorld(t, func(t *testing.T, w *World) {
				i := w.LiveInstance(t, Tagged, kind)
				RememberRecentTags(i.Client, 50)
				for n := range 100 {
					time.Sleep(time.Millisecond)
					MustDo(t, i.Client.InvalidateTags(t.Context(), fmt.Sprint("tag", n)))
				}
				MustDo(t, i.Set(t.Context(), "k", NewRow))
				w.FakeFailover()
				w.Instance(t, Tagged, kind).MustGet(t, "k", NewRow)
			})
		})
	}
}

// A Set that yields to a concurrent one has still replaced the previous value, even if the other writer is gone. Its
// replay must remove that value, and spare the later one. That writer has no bus, because its message would be replayed too.
func TestReplay_CoversASupersededSet(t *testing.T) {
	for _, lost := range []bool{true, false} {
		InFakeWorld(t, func(t *testing.T, w *World) {
			a, b, ctx := w.LiveInstance(t, WithoutLoader, Valved), w.Instance(t, WithoutLoader), t.Context()
			MustDo(t, b.Set(ctx, "k", V0))
			key := a.PhysicalKey(t, "k")
			previous := Must(a.RDB.Get(ctx, key).Result())
			time.Sleep(time.Second)
			fill := a.Valve.Before(t, AFill(V1))
			superseded := Start(func() (string, error) { return V1, a.Set(ctx, "k", V1) })
			fill.Await(t, "the fill of the first Set")
			time.Sleep(time.Millisecond)
			MustDo(t, errors.Join(b.Set(ctx, "k", V2), b.Client.Close()))
			fill.Open()
			(<-superseded).Must(t, V1)
			if lost {
				MustDo(t, a.RDB.Set(ctx, key, previous, time.Hour).Err())
			}
			if w.FakeFailover(); lost {
				a.MustMiss(t, "k")
			} else {
				a.MustGet(t, "k", V2)
			}
		})
	}
}
