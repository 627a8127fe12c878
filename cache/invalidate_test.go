package cache_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// These instances have no bus, so local entries outlive another process's invalidation until LocalTTL.
// Readers that must see it sooner have a short LocalTTL or no local tier.

// readers are the calls that load through the tiers.
var readers = map[string]func(context.Context, *instance, string) (string, error){
	"Get": func(ctx context.Context, i *instance, key string) (string, error) { return i.Get(ctx, key) },
	"GetMany": func(ctx context.Context, i *instance, key string) (string, error) {
		values, err := i.GetMany(ctx, []string{key, "another"})
		return values[key], err
	},
}

// A load that began before Invalidate must not restore the old value. Its waiters may receive that value, but
// neither tier stores it.
func TestInvalidate_OvertakenLoadIsNotCached(t *testing.T) {
	for name, read := range readers {
		for _, between := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, invalidated here, read between %v", name, between), func(t *testing.T) {
				w := newWorld(t)
				a, b := w.instance(t), w.instance(t)
				w.put("k", v1)
				gate := w.hold(t)
				first := start(func() (string, error) { return read(t.Context(), a, "k") })
				gate.await(t, "the first load")
				w.put("k", v2)
				mustDo(t, a.Invalidate(t.Context(), "k"))
				if between {
					a.mustGet(t, "k", v2) // the first load is still running
				}
				gate.open()
				receive(t, "the first caller", first).oneOf(t, v1, v2)
				a.client.Idle(t)
				w.lacks(t, a, "k", v1)
				a.mustGet(t, "k", v2)
				b.mustGet(t, "k", v2)
				a.client.Idle(t)
				w.holds(t, a, "k", v2)
				a.mustGetFrom(t, "k", v2, cache.TierLocal)
			})
		}
		t.Run(name+", invalidated by another process", func(t *testing.T) {
			w := newWorld(t)
			a, b := w.instance(t), w.instance(t)
			w.put("k", v1)
			gate := w.hold(t)
			first := start(func() (string, error) { return read(t.Context(), a, "k") })
			gate.await(t, "the first load")
			w.put("k", v2)
			mustDo(t, b.Invalidate(t.Context(), "k"))
			gate.open()
			receive(t, "the first caller", first).oneOf(t, v1, v2)
			a.client.Idle(t)
			w.lacks(t, a, "k", v1)
			a.mustGet(t, "k", v2) // a fill that Redis rejected is not cached locally either
			b.mustGet(t, "k", v2)
			a.client.Idle(t)
			w.holds(t, a, "k", v2)
		})
	}
	t.Run("Fetch, invalidated here", func(t *testing.T) {
		w := newWorld(t)
		a := w.instance(t)
		w.put("k", v2)
		gate := newGate(t)
		first := start(func() (string, error) {
			return a.Fetch(t.Context(), "k", func(ctx context.Context) (string, error) { return v1, gate.pass(ctx) })
		})
		gate.await(t, "the first load")
		mustDo(t, a.Invalidate(t.Context(), "k"))
		gate.open()
		receive(t, "the first caller", first).oneOf(t, v1, v2)
		a.client.Idle(t)
		w.lacks(t, a, "k", v1)
		a.mustGet(t, "k", v2)
	})
}

// If Invalidate runs after a value was read from Redis but before it is stored locally, the local tier must
// not serve that value.
func TestInvalidate_BetweenRedisReadAndLocalFill(t *testing.T) {
	onBothTransports(t, func(t *testing.T, valved func(*setup)) {
		t.Run("the reply is in transit", func(t *testing.T) {
			w := newWorld(t)
			a, b := w.instance(t, valved), w.instance(t)
			mustDo(t, b.Set(t.Context(), "k", v1))
			reply := a.valve.after(t, aRead)
			first := a.startGet(t.Context(), "k")
			reply.await(t, "the reply of Redis")
			w.put("k", v2)
			mustDo(t, a.Invalidate(t.Context(), "k"))
			reply.open()
			receive(t, "the first caller", first).oneOf(t, v1, v2)
			a.client.Idle(t)
			a.mustGet(t, "k", v2)
		})
		t.Run("read while the delete is in transit", func(t *testing.T) {
			w := newWorld(t)
			a := w.instance(t, valved)
			mustDo(t, a.Set(t.Context(), "k", v1))
			w.put("k", v2)
			request := a.valve.before(t, a.deleteOf(t, "k"))
			invalidated := a.startInvalidate(t.Context(), "k")
			request.await(t, "the delete")
			a.mustGet(t, "k", v1) // from Redis, since the delete has not arrived
			request.open()
			mustDo(t, receive(t, "Invalidate", invalidated).err)
			a.mustGet(t, "k", v2)
		})
		t.Run("the reply is in transit to another process", func(t *testing.T) {
			w := newWorld(t)
			a, b := w.instance(t), w.instance(t, valved, localTTL(100*time.Millisecond))
			mustDo(t, a.Set(t.Context(), "k", v1))
			reply := b.valve.after(t, aRead)
			first := b.startGet(t.Context(), "k")
			reply.await(t, "the reply of Redis")
			w.put("k", v2)
			mustDo(t, a.Invalidate(t.Context(), "k"))
			reply.open()
			receive(t, "the first caller", first).oneOf(t, v1, v2)
			a.mustGet(t, "k", v2)
			if !redistest.Within(2*time.Second, func() bool { v, err := b.Get(t.Context(), "k"); return v == v2 && err == nil }) {
				t.Error("B serves an invalidated value far beyond its LocalTTL")
			}
			b.mustGet(t, "k", v2)
		})
	})
}

// A caller that arrives after Invalidate must not join the earlier load. It starts a new one, which later
// callers share.
func TestInvalidate_LaterCallersShareANewLoad(t *testing.T) {
	w := newWorld(t)
	a := w.instance(t)
	w.put("k", v1)
	gate1, gate2 := w.hold(t), w.hold(t)
	caller1 := a.startGet(t.Context(), "k")
	gate1.await(t, "the first load")
	w.put("k", v2)
	mustDo(t, a.Invalidate(t.Context(), "k"))

	caller2 := a.startGet(t.Context(), "k")
	gate2.await(t, "a new load for callers after Invalidate")
	caller3 := a.startGet(t.Context(), "k")
	eventually(t, "the third caller joins", func() bool { return a.Stats().Joined == 1 })

	gate1.open()
	receive(t, "the first caller", caller1).must(t, v1)
	eventually(t, "the first load is discarded", func() bool { return a.Stats().FillsRefused == 1 })
	if n := a.Stats().InFlight; n != 1 {
		t.Errorf("%d flights, want the second one alone", n)
	}
	caller4 := a.startGet(t.Context(), "k") // finishing the first flight must not unregister the second
	eventually(t, "the fourth caller joins", func() bool { return a.Stats().Joined == 2 })

	gate2.open()
	for _, caller := range []<-chan answer[string]{caller2, caller3, caller4} {
		receive(t, "a caller after Invalidate", caller).must(t, v2)
	}
	a.client.Idle(t)
	w.holds(t, a, "k", v2)
	a.mustGetFrom(t, "k", v2, cache.TierLocal)
	if n := w.loads(); n != 2 {
		t.Errorf("%d loads, want 2", n)
	}
}
