package load

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

// A slow reader must not write an old value to Redis. A fill requires a lease, which any write or delete
// revokes.
func TestLease_RedisRejectsTheFillOfAnOvertakenLoad(t *testing.T) {
	overtake := func(t *testing.T, w *World, change func(writer *Instance)) {
		r, writer := w.Instance(t), w.Instance(t)
		w.Put("k", V1)
		gate, first := w.StartHeld(t, r, "k")
		change(writer)
		gate.Open()
		Receive(t, "the reader", first).OneOf(t, V1, V2)
		AwaitIdle(t, r.Client)
		w.Lacks(t, r, "k", V1)
		if s := r.Stats(); s.Fills != 0 || s.FillsRefused != 1 {
			t.Errorf("%d fills and %d refused, want 0 and 1", s.Fills, s.FillsRefused)
		}
		r.MustGet(t, "k", V2)
		writer.MustGet(t, "k", V2)
		AwaitIdle(t, r.Client)
		w.Holds(t, r, "k", V2)
	}
	for name, change := range Changes {
		t.Run(name, func(t *testing.T) {
			w := NewWorld(t)
			overtake(t, w, func(writer *Instance) { MustDo(t, change(t.Context(), w, writer, "k", V2)) })
		})
	}
	t.Run("a foreign DEL", func(t *testing.T) {
		w := NewWorld(t)
		overtake(t, w, func(writer *Instance) {
			w.Put("k", V2)
			MustDo(t, w.Server.Admin().Del(t.Context(), writer.PhysicalKey(t, "k")).Err())
		})
	})
}

// Two loads in one process must not be mistaken for each other, so each attempt has its own token.
func TestLease_TokensDifferWithinAProcess(t *testing.T) {
	// check runs two loads of one key under separate leases. The first finishes first.
	check := func(t *testing.T, w *World, a, b *Instance, forget func()) {
		w.Put("k", V1)
		gate1, gate2 := w.Hold(t), w.Hold(t)
		first := a.StartGet(t.Context(), "k")
		gate1.Await(t, "the first load")
		w.Put("k", V2)
		forget()
		second := b.StartGet(t.Context(), "k")
		gate2.Await(t, "the second load")
		gate1.Open()
		Receive(t, "the first caller", first).OneOf(t, V1, V2)
		Eventually(t, "the first fill is refused, and counted", func() bool { return a.Stats().FillsRefused == 1 })
		w.Lacks(t, a, "k", V1)
		gate2.Open()
		Receive(t, "the second caller", second).Must(t, V2)
		AwaitIdle(t, b.Client)
		w.Holds(t, b, "k", V2)
		if s := b.Stats(); s.Fills != 1 {
			t.Errorf("%d fills, want the second one", s.Fills)
		}
		a.MustGet(t, "k", V2)
		b.MustGet(t, "k", V2)
	}
	t.Run("one cache", func(t *testing.T) {
		w := NewWorld(t)
		a := w.Instance(t)
		check(t, w, a, a, func() { MustDo(t, a.Invalidate(t.Context(), "k")) })
	})
	t.Run("two clients of one process", func(t *testing.T) {
		w := NewWorld(t)
		a, b := w.Instance(t), w.Instance(t)
		check(t, w, a, b, func() { MustDo(t, w.Server.Admin().Del(t.Context(), a.PhysicalKey(t, "k")).Err()) })
	})
}

// A value that was read before an invalidation must not be stored after it. The generation is taken before
// the read and compared before the local fill.
func TestInvalidate_EarlierReadsAreNotCached(t *testing.T) {
	OnBothTransports(t, func(t *testing.T, valved func(*Setup)) {
		// The key changes while the reply with its old value is in transit to the local tier.
		for name, change := range Changes {
			t.Run(name+" during a read", func(t *testing.T) {
				w := NewWorld(t)
				a, b := w.Instance(t), w.Instance(t, valved)
				w.Put("k", V1)
				MustDo(t, a.Set(t.Context(), "k", V1))
				reply := b.Valve.After(t, ARead)
				first := b.StartGet(t.Context(), "k")
				reply.Await(t, "the reply with the old value")
				MustDo(t, change(t.Context(), w, b, "k", V2))
				reply.Open()
				Receive(t, "the first caller", first).OneOf(t, V1, V2)
				AwaitIdle(t, b.Client)
				b.MustGet(t, "k", V2)
			})
			t.Run(name+" during a fill", func(t *testing.T) {
				w := NewWorld(t)
				b := w.Instance(t, valved)
				w.WarmUp(t, b)
				w.Put("k", V1)
				gate, first := w.StartHeld(t, b, "k")
				reply := b.Valve.After(t, AScript)
				gate.Open()
				reply.Await(t, "the reply to the fill")
				w.Holds(t, b, "k", V1) // Redis accepted the fill, so only the local fill is pending
				Receive(t, "the first caller", first).Must(t, V1)
				MustDo(t, change(t.Context(), w, b, "k", V2))
				b.MustGet(t, "k", V2)
				reply.Open()
				AwaitIdle(t, b.Client)
				b.MustGet(t, "k", V2)
				w.Lacks(t, b, "k", V1)
			})
		}
	})
}

// A reader can refill the local tier while a delete or write is in flight, so the generation advances both
// before and after it.
func TestInvalidate_DiscardsAConcurrentLocalRefill(t *testing.T) {
	OnBothTransports(t, func(t *testing.T, valved func(*Setup)) {
		for name, commands := range map[string]int{"Invalidate": 1, "Update": 2, "Set": 2} {
			t.Run(name, func(t *testing.T) {
				w := NewWorld(t)
				n := w.Instance(t, valved)
				w.Put("k", V1)
				MustDo(t, n.Set(t.Context(), "k", V1))
				n.MustGetFrom(t, "k", V1, cache.TierLocal)
				write := n.ScriptOn(t, "k")
				var last *CommandGate
				for range commands { // only the last command is held
					if last != nil {
						last.Open()
					}
					last = n.Valve.Before(t, write)
				}
				written := Start(func() (string, error) { return "", Changes[name](t.Context(), w, n, "k", V2) })
				last.Await(t, "the last command of the write")
				n.MustGetFrom(t, "k", V1, cache.TierRedis) // the old value is refilled from Redis
				last.Open()
				MustDo(t, Receive(t, "the write", written).Err)
				n.MustGet(t, "k", V2)
				AwaitIdle(t, n.Client)
				n.MustGet(t, "k", V2)
				w.Lacks(t, n, "k", V1)
			})
		}
	})
}

// A read that joined a flight from before the invalidation would get the old value, so Invalidate detaches
// the flight.
func TestInvalidate_LaterReadDoesNotJoinAnOldFlight(t *testing.T) {
	late := map[string]func(context.Context, *Instance) (string, error){
		"Fetch": func(ctx context.Context, i *Instance) (string, error) {
			return i.Fetch(ctx, "k", func(context.Context) (string, error) { return V2, nil })
		},
		"GetResult": func(ctx context.Context, i *Instance) (string, error) {
			r, err := i.GetResult(ctx, "k")
			return r.Value, err
		},
	}
	for name, read := range Readers {
		late[name] = func(ctx context.Context, i *Instance) (string, error) { return read(ctx, i, "k") }
	}
	for name, read := range late {
		for change := range Changes {
			t.Run(name+" after "+change, func(t *testing.T) {
				w := NewWorld(t)
				a := w.Instance(t)
				w.Put("k", V1)
				gate, first := w.StartHeld(t, a, "k")
				MustDo(t, Changes[change](t.Context(), w, a, "k", V2))
				after := Start(func() (string, error) { return read(t.Context(), a) })
				Receive(t, "a caller after the change", after).Must(t, V2) // the first load is still held
				gate.Open()
				Receive(t, "the first caller", first).OneOf(t, V1, V2)
				AwaitIdle(t, a.Client)
				a.MustGet(t, "k", V2)
				w.Lacks(t, a, "k", V1)
			})
		}
	}
}

// A negative entry must not be stored after the row was created. It is subject to the same leases and
// generations as a value.
func TestNotFound_OvertakenResultIsNotCached(t *testing.T) {
	for name, change := range Changes {
		for _, here := range []bool{true, false} {
			t.Run(name+map[bool]string{true: " here", false: " elsewhere"}[here], func(t *testing.T) {
				w := NewWorld(t)
				a, b := w.Instance(t), w.Instance(t)
				gate, first := w.StartHeld(t, a, "k")
				writer := map[bool]*Instance{true: a, false: b}[here]
				MustDo(t, change(t.Context(), w, writer, "k", V1)) // INSERT
				gate.Open()
				if got := Receive(t, "the first caller", first); got.Err == nil && got.Value != V1 || got.Err != nil && !errors.Is(got.Err, cache.ErrNotFound) {
					t.Errorf("the first caller got %q, %v", got.Value, got.Err)
				}
				AwaitIdle(t, a.Client)
				a.MustGet(t, "k", V1)
				b.MustGet(t, "k", V1)
			})
		}
	}
	t.Run("without a change, it is cached", func(t *testing.T) {
		w := NewWorld(t)
		a, b := w.Instance(t), w.Instance(t)
		for _, i := range []*Instance{a, a, b} {
			if v, err := i.Get(t.Context(), "k"); !errors.Is(err, cache.ErrNotFound) || v != "" {
				t.Errorf("%q, %v", v, err)
			}
			AwaitIdle(t, i.Client)
		}
		if n := w.Loads(); n != 1 {
			t.Errorf("%d loads, want 1", n)
		}
	})
}

// A value that is read from Redis expires locally no later than in Redis, even if the reader's own TTL and
// LocalTTL are longer.
func TestTTL_LocalEntryNeverOutlivesRedis(t *testing.T) {
	const ttl = 600 * time.Millisecond
	for _, age := range []time.Duration{0, ttl / 2} {
		t.Run(fmt.Sprint("read after ", age), func(t *testing.T) {
			InFakeWorld(t, func(t *testing.T, w *World) {
				a := w.Instance(t, func(s *Setup) { s.Policy.TTL, s.Policy.Jitter = ttl, cache.Off })
				b := w.Instance(t, LocalTTL(time.Minute))
				MustDo(t, a.Set(t.Context(), "k", V1))
				time.Sleep(age)
				b.MustGetFrom(t, "k", V1, cache.TierRedis)
				w.Put("k", V2) // without an invalidation
				b.MustExpireWithRedis(t, "k", V1)
				b.MustGet(t, "k", V2)
			})
		})
	}
}
