package topology

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/go-nearside/nearside/cache/internal/suite"
)

// These tests check that the repair after a failover spares the values that cannot be reloaded.

func TestRepair_SetValuesStayReadableWhileItIsPending(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		writer, reader := w.LiveInstance(t, WithoutLoader), w.LiveInstance(t, WithoutLoader)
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
}

func TestReplay_OverflowOfTagsSparesSetValues(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		i := w.LiveInstance(t, Tagged, WithoutLoader)
		RememberRecentTags(i.Client, 50)
		for n := range 100 {
			time.Sleep(time.Millisecond)
			MustDo(t, i.Client.InvalidateTags(t.Context(), fmt.Sprint("tag", n)))
		}
		MustDo(t, i.Set(t.Context(), "k", NewRow))
		w.FakeFailover()
		w.Instance(t, Tagged, WithoutLoader).MustGet(t, "k", NewRow)
	})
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
