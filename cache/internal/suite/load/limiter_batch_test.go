package load

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

// startGetMany calls GetMany in the background. The result is v1 if every key has that value.
func startGetMany(ctx context.Context, i *Instance, keys []string) <-chan Answer[string] {
	return Start(func() (string, error) {
		values, err := i.GetMany(ctx, keys)
		for _, key := range keys {
			if values[key] != V1 {
				return key + " lacks its value", err
			}
		}
		return V1, err
	})
}

func TestMaxLoads_SingleTakesOneSlotPerKey(t *testing.T) {
	for slots, most := range map[int]int{1: 1, 3: 3, 256: 16} {
		t.Run(fmt.Sprint(slots), func(t *testing.T) {
			w, loads := NewWorld(t), newGatedSource(t)
			a := w.Instance(t, loads.bounded(slots))
			first := startGetMany(t.Context(), a, Bulk("first", 100))
			loads.await(t, most)
			awaitLoads(t, a, most, 0)
			for range 50 {
				loads.releaseOne(t)
			}
			loads.await(t, most+50)
			if n := a.Client.Stats().LoadsRunning; n != most {
				t.Errorf("%d loads run, want %d", n, most)
			}
			loads.open()
			Receive(t, "the batch", first).Must(t, V1)
			if n := loads.peak(); n != most {
				t.Errorf("%d loads ran concurrently, want %d", n, most)
			}
			awaitLoads(t, a, 0, 0)
		})
		t.Run(fmt.Sprint(slots, " and two batches"), func(t *testing.T) {
			w, loads := NewWorld(t), newGatedSource(t)
			a := w.Instance(t, loads.bounded(slots))
			first := startGetMany(t.Context(), a, Bulk("first", 100))
			loads.await(t, most)
			second := startGetMany(t.Context(), a, Bulk("second", 100))
			if slots < 16 {
				awaitLoads(t, a, most, 1)
			} else {
				loads.await(t, 2*most)
			}
			loads.open()
			Receive(t, "the first batch", first).Must(t, V1)
			Receive(t, "the second batch", second).Must(t, V1)
			if n := loads.peak(); n > min(slots, 2*most) {
				t.Errorf("%d loads ran concurrently with %d slots", n, slots)
			}
			awaitLoads(t, a, 0, 0)
		})
	}
}

func TestMaxLoads_OverloadedClientServesCachedValues(t *testing.T) {
	w, loads := NewWorld(t), newGatedSource(t)
	a := w.Instance(t, loads.bounded(1))
	MustDo(t, a.Set(t.Context(), "here", V0))
	MustDo(t, w.Instance(t).Set(t.Context(), "in Redis", V2))
	answers := saturate(t, a)
	values, err := a.GetMany(t.Context(), []string{"here", "x", "in Redis", "y"})
	var failed *cache.KeyErrors[string]
	if !errors.As(err, &failed) || len(failed.ByKey) != 2 {
		t.Fatalf("GetMany: %v; want the errors of two keys", err)
	}
	isOverloaded(t, "x", failed.ByKey["x"])
	isOverloaded(t, "y", failed.ByKey["y"])
	if len(values) != 2 || values["here"] != V0 || values["in Redis"] != V2 {
		t.Errorf("GetMany = %v; want the cached values", values)
	}
	_, err = a.Fetch(t.Context(), "z", func(context.Context) (string, error) {
		t.Error("a loader of Fetch was called without a slot")
		return V1, nil
	})
	isOverloaded(t, "Fetch", err)
	if s := a.Client.Stats(); s.Overloaded != 2 || s.LoadsRunning != 1 || s.LoadsWaiting != 4 {
		t.Errorf("%+v; want two refused calls, and the others as they were", s)
	}
	if n := a.Stats().LoadErrors; n != 3 {
		t.Errorf("%d keys failed, want 3", n)
	}
	loads.open()
	for _, got := range answers {
		Receive(t, "the queued callers", got).Must(t, V1)
	}
	a.MustGet(t, "z", V1)
}

func TestMaxLoads_FetchTakesASlot(t *testing.T) {
	w, loads := NewWorld(t), newGatedSource(t)
	a := w.Instance(t, loads.bounded(1))
	gate := NewGate(t)
	fetched := Start(func() (string, error) {
		return a.Fetch(t.Context(), "k", func(ctx context.Context) (string, error) { return V2, gate.Pass(ctx) })
	})
	gate.Await(t, "the load")
	got := a.StartGet(t.Context(), "other")
	awaitLoads(t, a, 1, 1)
	gate.Open()
	Receive(t, "Fetch", fetched).Must(t, V2)
	loads.releaseOne(t)
	Receive(t, "the other", got).Must(t, V1)
}

// A slot is released only when the loader has returned, whether normally or not.
func TestRule12_SlotIsHeldUntilTheLoaderReturns(t *testing.T) {
	w, gate := NewWorld(t), NewGate(t)
	a := w.Instance(t, func(s *Setup) {
		s.Config.MaxLoads, s.Policy.LoadTimeout = 1, 100*time.Millisecond
		s.Loader = cache.Single(func(_ context.Context, key string) (string, error) {
			if key != "hung" {
				return V1, nil
			}
			return V1, gate.Pass(context.Background())
		})
	})
	if _, err := a.Get(t.Context(), "hung"); !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, cache.ErrOverloaded) {
		t.Errorf("a load that hangs: %v", err)
	}
	gate.Await(t, "the load")
	for range 3 {
		_, err := a.Get(t.Context(), "other")
		isOverloaded(t, "during a hung load", err)
	}
	awaitLoads(t, a, 1, 0)
	gate.Open()
	awaitLoads(t, a, 0, 0)
	a.MustGet(t, "other", V1)
}

func TestMaxLoads_AbortedLoaderReleasesItsSlot(t *testing.T) {
	loader := cache.Single(func(_ context.Context, key string) (string, error) {
		switch key[0] {
		case 'p':
			panic("of the loader")
		case 'e':
			runtime.Goexit()
		}
		return V1, nil
	})
	for _, slots := range []int{1, 3} {
		w := NewWorld(t)
		a := w.Instance(t, func(s *Setup) { s.Config.MaxLoads, s.Loader = slots, loader })
		var panicked *cache.PanicError
		for n := range 4 { // more than there are slots
			for _, key := range []string{"panic", "exit"} {
				if _, err := a.Get(t.Context(), key); !errors.As(err, &panicked) {
					t.Errorf("round %d, %s: %v; want a PanicError", n, key, err)
				}
			}
			keys := append(append(Bulk("panic", 3), Bulk("exit", 3)...), Bulk(fmt.Sprint("good-", n), 3)...)
			values, err := a.GetMany(t.Context(), keys)
			var failed *cache.KeyErrors[string]
			if !errors.As(err, &failed) || len(failed.ByKey) != 6 || len(values) != 3 {
				t.Errorf("round %d: %v, %v; want three values, and a PanicError for each other key", n, values, err)
			}
			a.MustGet(t, fmt.Sprint("single-", n), V1)
		}
		awaitLoads(t, a, 0, 0)
	}
}
