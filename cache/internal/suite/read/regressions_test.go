package read

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// The message is the same each time, and states how many errors it omits.
func TestErrors_KeyErrorsMessageIsDeterministic(t *testing.T) {
	failed := &cache.KeyErrors[int]{ByKey: map[int]error{}}
	for key := range 5 {
		failed.ByKey[key] = errors.New("locked")
	}
	for range 20 {
		if got, want := failed.Error(), "5 keys failed; 0: locked; 1: locked; 2: locked; and 2 more"; got != want {
			t.Fatalf("%q, want %q", got, want)
		}
	}
}

// A loader that forwards the error of another cache's GetMany has no result for any of its own keys.
func TestGetMany_WrappedKeyErrorsFailsAllKeys(t *testing.T) {
	client := Open(t, redistest.Shared(t).Client(t), Patient(cache.Config{Namespace: NewNamespace(t)}))
	users := MustNew(t, client, "user", func(_ context.Context, keys []string) (map[string]string, error) {
		return map[string]string{"a": "row"}, &cache.KeyErrors[string]{ByKey: map[string]error{"b": ErrDatabase}}
	}, cache.Policy{TTL: time.Minute})
	profiles := MustNew(t, client, "profile", func(ctx context.Context, keys []string) (map[string]string, error) {
		rows, err := users.GetMany(ctx, keys)
		if err != nil {
			return nil, err
		}
		return rows, nil
	}, cache.Policy{TTL: time.Minute})
	var failed *cache.KeyErrors[string]
	if rows, err := profiles.GetMany(t.Context(), []string{"a", "b"}); len(rows) != 0 || !errors.As(err, &failed) || len(failed.ByKey) != 2 {
		t.Errorf("got %v, %v; want the error for both keys", rows, err)
	}
	AwaitIdle(t, client)
	if v, err := profiles.Get(t.Context(), "a"); !errors.Is(err, ErrDatabase) && v != "row" {
		t.Errorf("a row that exists gives %q, %v after its loader failed", v, err)
	}
}

// A panic is an error even if its value wraps ErrNotFound.
func TestNotFound_NotInferredFromAPanic(t *testing.T) {
	client := Open(t, redistest.Shared(t).Client(t), Patient(cache.Config{Namespace: NewNamespace(t)}))
	boom := func() { panic(fmt.Errorf("must: %w", cache.ErrNotFound)) }
	many := MustNew(t, client, "many", func(context.Context, []int) (map[int]string, error) { boom(); return nil, nil },
		cache.Policy{TTL: time.Minute})
	single := MustNew(t, client, "single", cache.Single(func(context.Context, int) (string, error) { boom(); return "", nil }),
		cache.Policy{TTL: time.Minute})
	for _, users := range []*cache.Cache[int, string]{many, single} {
		var panicked *cache.PanicError
		if _, err := users.Get(t.Context(), 1); !errors.As(err, &panicked) {
			t.Errorf("%s: Get: %v, want a *PanicError", users.Name(), err)
		}
		if _, err := users.GetMany(t.Context(), []int{1, 2}); !errors.As(err, &panicked) {
			t.Errorf("%s: GetMany: %v, want a *PanicError", users.Name(), err)
		}
	}
}

// An Update commits 1. The row then changes to 2, and that invalidation's delete is lost. The Update's late
// fill must not confirm the delete.
func TestUpdate_DoesNotSettleANewerDelete(t *testing.T) {
	server := redistest.Shared(t)
	proxy := redistest.NewProxy(t, server.Addr())
	rdb := server.Client(t, func(o *redis.Options) { o.Addr = proxy.Addr() })
	client := Open(t, rdb, cache.Config{Namespace: NewNamespace(t), ReadBudget: 2 * time.Second, WriteBudget: 500 * time.Millisecond})
	var source atomic.Int64
	rows := MustNew(t, client, "row", func(_ context.Context, keys []string) (map[string]int64, error) {
		return map[string]int64{keys[0]: source.Load()}, nil
	}, cache.Policy{TTL: time.Minute})
	committed, resume := make(chan struct{}), make(chan struct{})
	updated := Start(func() (int64, error) {
		return rows.Update(t.Context(), "k", func(context.Context) (int64, error) {
			source.Store(1)
			close(committed)
			<-resume
			return 1, nil
		})
	})
	<-committed
	source.Store(2)
	proxy.DelayMatching(DeleteDigest(), 20*time.Second)
	if err := rows.Invalidate(t.Context(), "k"); !errors.Is(err, cache.ErrUnconfirmed) {
		t.Fatalf("Invalidate: %v, want ErrUnconfirmed", err)
	}
	close(resume)
	if a := Receive(t, "a call returns", updated); a.Value != 1 || a.Err != nil {
		t.Errorf("Update: %+v", a)
	}
	for _, tier := range []string{"with", "without"} {
		if r, err := rows.GetResult(t.Context(), "k"); r.Value != 2 || err != nil {
			t.Errorf("%s a local tier: %+v, %v; want 2", tier, r, err)
		}
		DropLocal(client)
	}
	proxy.DelayMatching(DeleteDigest(), 0)
}

// A loader that ignores its context keeps Close waiting in the meantime.
func TestInvalidate_TakesEffectDuringClose(t *testing.T) {
	redistest.Slow(t)
	client, err := cache.Open(redistest.Shared(t).Client(t), cache.Config{Namespace: NewNamespace(t)})
	if err != nil {
		t.Fatal(err)
	}
	var source atomic.Int64
	source.Store(1)
	stuck := make(chan struct{})
	rows := MustNew(t, client, "row", func(_ context.Context, keys []string) (map[string]int64, error) {
		if keys[0] == "stuck" {
			<-stuck
		}
		return map[string]int64{keys[0]: source.Load()}, nil
	}, cache.Policy{TTL: time.Minute})
	if v, err := rows.Get(t.Context(), "k"); v != 1 || err != nil {
		t.Fatal(v, err)
	}
	AwaitIdle(t, client)
	waiting := Start(func() (int64, error) { return rows.Get(t.Context(), "stuck") })
	Eventually(t, "the loader is stuck", func() bool { return rows.Stats().LoaderCalls == 2 })
	closed := Start(func() (struct{}, error) { return struct{}{}, client.Close() })
	Receive(t, "a call returns", waiting) // Close has begun
	source.Store(2)
	if err := rows.Invalidate(t.Context(), "k"); err != nil && !errors.Is(err, cache.ErrClosed) {
		t.Errorf("Invalidate: %v", err)
	}
	if v, err := rows.Get(t.Context(), "k"); err == nil && v == 1 {
		t.Error("a Get after Invalidate returned gives the old value")
	}
	if a := Receive(t, "a call returns", closed); a.Err == nil {
		t.Error("Close did not report the running loader")
	}
	close(stuck)
}

// A reader of a key that is being written, inside the write or elsewhere, loads the value and does not cache
// it.
func TestUpdate_DoesNotBlockReaders(t *testing.T) {
	namespace := NewNamespace(t)
	rdb := redistest.Shared(t).Client(t)
	here := MustNew(t, Open(t, rdb, Patient(cache.Config{Namespace: namespace})), "row", LoadText[int], cache.Policy{TTL: time.Minute})
	there := MustNew(t, Open(t, rdb, Patient(cache.Config{Namespace: namespace})), "row", LoadText[int], cache.Policy{TTL: time.Minute})
	_, err := here.Update(t.Context(), 1, func(ctx context.Context) (string, error) {
		for _, c := range []*cache.Cache[int, string]{here, there} {
			if r, err := c.GetResult(ctx, 1); r.Value != "a row" || r.Why != cache.WhyWriting || err != nil {
				t.Errorf("while it is written: %+v, %v", r, err)
			}
		}
		return "new", nil
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []*cache.Cache[int, string]{here, there} {
		if v, err := c.Get(t.Context(), 1); v != "new" || err != nil {
			t.Errorf("after the write: %q, %v", v, err)
		}
	}
}

// Keys that another process is loading cost one command per key and poll, and no load.
func TestGetMany_PollsForeignLeasesTogether(t *testing.T) {
	const n = 2000
	namespace := NewNamespace(t)
	rdb := redistest.Shared(t).Client(t)
	patient := cache.Config{Namespace: namespace, ReadBudget: 10 * time.Second, WriteBudget: 10 * time.Second}
	gate := make(chan struct{})
	holder := MustNew(t, Open(t, rdb, patient), "row", func(ctx context.Context, keys []int) (map[int]string, error) {
		<-gate
		return LoadText(ctx, keys)
	}, cache.Policy{TTL: time.Minute, LeaseTTL: time.Minute})
	waiter := MustNew(t, Open(t, rdb, patient), "row", LoadText[int], cache.Policy{TTL: time.Minute, LoadTimeout: Patience, LeaseWait: Patience}) // never hedges
	keys := make([]int, n)
	for i := range keys {
		keys[i] = i
	}
	get := func(c *cache.Cache[int, string]) <-chan Answer[int] {
		return Start(func() (int, error) { rows, err := c.GetMany(t.Context(), keys); return len(rows), err })
	}
	first := get(holder)
	Eventually(t, "the load has begun", func() bool { return holder.Stats().LoaderCalls == 1 })
	second := get(waiter)
	Eventually(t, "the wait has begun", func() bool { return waiter.Stats().LeaseWaits == n })
	close(gate)
	for _, answer := range []<-chan Answer[int]{first, second} {
		if a := Receive(t, "a call returns", answer); a.Value != n || a.Err != nil {
			t.Errorf("%d rows, %v; want %d", a.Value, a.Err, n)
		}
	}
	if a, b := holder.Stats(), waiter.Stats(); a.LoaderCalls != 1 || b.LoaderCalls != 0 {
		t.Errorf("%d and %d loader calls, want 1 and 0", a.LoaderCalls, b.LoaderCalls)
	}
}

// A key that is not equal to itself could never be found in a map.
func TestKeys_NaNIsRejected(t *testing.T) {
	type point struct{ X float64 }
	client := Open(t, redistest.Shared(t).Client(t), Patient(cache.Config{Namespace: NewNamespace(t)}))
	points := MustNew(t, client, "point", LoadText[point], cache.Policy{TTL: time.Minute}, cache.Hooks[point, string]{
		Key: func(dst []byte, p point) ([]byte, error) { return fmt.Append(dst, p.X), nil },
	})
	if _, err := points.Get(t.Context(), point{math.NaN()}); !errors.Is(err, cache.ErrBadKey) {
		t.Errorf("a NaN: %v, want ErrBadKey", err)
	}
	if n := points.Stats().InFlight; n != 0 {
		t.Errorf("%d flights are left", n)
	}
}

// The value is served, but not stored locally.
func TestHooks_CostPanicDoesNotFailTheRead(t *testing.T) {
	client := Open(t, redistest.Shared(t).Client(t), Patient(cache.Config{Namespace: NewNamespace(t)}))
	rows := MustNew(t, client, "row", LoadText[int], cache.Policy{TTL: time.Minute}, cache.Hooks[int, string]{
		Cost: func(string) int64 { panic("boom") },
	})
	if m, err := rows.GetMany(t.Context(), []int{1, 2}); len(m) != 2 || err != nil {
		t.Errorf("got %v, %v", m, err)
	}
	AwaitIdle(t, client)
	if s := rows.Stats(); s.Fills != 2 || s.LocalRejected != 2 {
		t.Errorf("%+v; want two Redis fills and no local ones", s)
	}
}

// A frame from the future reveals the step, and the lease script supplies the new time.
func TestServerClock_ForwardStepIsDetected(t *testing.T) {
	namespace := NewNamespace(t)
	rdb := redistest.Shared(t).Client(t)
	filler, late := Open(t, rdb, Patient(cache.Config{Namespace: namespace})), Open(t, rdb, Patient(cache.Config{Namespace: namespace}))
	rows := MustNew(t, filler, "row", LoadText[int], cache.Policy{TTL: time.Hour})
	if _, err := rows.Get(t.Context(), 1); err != nil {
		t.Fatal(err)
	}
	AwaitIdle(t, filler)
	ShiftServerClock(late, -time.Hour) // simulates a forward step of the server's clock
	behind := MustNew(t, late, "row", LoadText[int], cache.Policy{TTL: time.Hour})
	if r, err := behind.GetResult(t.Context(), 1); r.Tier != cache.TierRedis || r.Age <= 0 || r.Age > time.Minute || err != nil {
		t.Fatalf("%+v, %v; want a Redis hit and its age", r, err)
	}
}

// Assigning to a NaN key adds an entry to a map.
func TestKeys_EachNaNInABatchFailsOnce(t *testing.T) {
	client := Must(cache.OpenLocal(cache.Config{}))
	defer client.Close()
	c := Must(cache.New[float64, int](client, "points", nil, cache.Policy{TTL: time.Hour}, cache.Hooks[float64, int]{
		Key: func(dst []byte, x float64) ([]byte, error) { return fmt.Append(dst, x), nil },
	}))
	_, err := c.GetMany(t.Context(), []float64{math.NaN(), 1, math.NaN()})
	if failed, ok := errors.AsType[*cache.KeyErrors[float64]](err); !ok || len(failed.ByKey) != 2 {
		t.Errorf("GetMany: %v; want two failed keys", err)
	}
}
