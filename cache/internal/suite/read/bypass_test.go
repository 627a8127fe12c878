package read

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

type txKey struct{}

// A loader that takes the transaction from its context sees its uncommitted writes, and other callers do not.
func TestBypass_TransactionReadsAreIsolated(t *testing.T) {
	w := NewWorld(t)
	var concurrent, most atomic.Int32
	i := w.Instance(t, func(s *Setup) {
		s.Loader = cache.Single(func(ctx context.Context, key string) (string, error) {
			most.Store(max(most.Load(), concurrent.Add(1)))
			defer concurrent.Add(-1)
			if tx, ok := ctx.Value(txKey{}).(map[string]string); ok {
				if v, ok := tx[key]; ok {
					return v, nil
				}
				return "", cache.ErrNotFound
			}
			return V1, nil
		})
	})
	i.MustGet(t, "a", V1)
	AwaitIdle(t, i.Client)
	tx := cache.Bypass(context.WithValue(t.Context(), txKey{}, map[string]string{"a": V2, "new": V2}))
	for _, key := range []string{"a", "new"} {
		if r, err := i.GetResult(tx, key); r.Value != V2 || err != nil || r.Tier != cache.TierLoader {
			t.Errorf("%s inside the transaction: %+v, %v", key, r, err)
		}
	}
	if _, err := i.Get(tx, "missing"); err != cache.ErrNotFound {
		t.Errorf("a missing row inside the transaction: %v", err)
	}
	keys := []string{"a", "new", "missing", "a"}
	for n := range 20 {
		keys = append(keys, fmt.Sprint(n))
	}
	most.Store(0)
	found, err := i.GetMany(tx, keys)
	if len(found) != 2 || found["a"] != V2 || err != nil || most.Load() != 1 {
		t.Errorf("a batch inside the transaction: %q, %v, %d concurrent loads; a transaction has one connection", found, err, most.Load())
	}
	if v, err := i.Fetch(tx, "a", func(context.Context) (string, error) { return "v3", nil }); v != "v3" || err != nil {
		t.Errorf("Fetch inside the transaction: %q, %v", v, err)
	}
	if _, err := i.GetCached(tx, "a"); err != cache.ErrNotCached {
		t.Errorf("GetCached inside the transaction: %v", err)
	}
	i.MustGetFrom(t, "a", V1, cache.TierLocal)
	for _, key := range []string{"new", "missing"} {
		if _, err := i.GetCached(t.Context(), key); err != cache.ErrNotCached {
			t.Errorf("%s was kept: %v", key, err)
		}
	}
}

func TestBypass_ReturnsLoaderErrorsAndPanics(t *testing.T) {
	w := NewWorld(t)
	refused := errors.New("refused")
	i := w.Instance(t, func(s *Setup) {
		s.Loader = cache.Single(func(ctx context.Context, key string) (string, error) {
			if key == "panics" {
				panic("no")
			}
			return "", refused
		})
	})
	tx := cache.Bypass(t.Context())
	if _, err := i.Get(tx, "a"); !errors.Is(err, refused) {
		t.Errorf("%v, want the loader's error", err)
	}
	var panicked *cache.PanicError
	if _, err := i.Get(tx, "panics"); !errors.As(err, &panicked) {
		t.Errorf("%v, want a PanicError", err)
	}
	var byKey *cache.KeyErrors[string]
	if _, err := i.GetMany(tx, []string{"a", "b"}); !errors.As(err, &byKey) || len(byKey.ByKey) != 2 {
		t.Errorf("%v, want the errors of both keys", err)
	}
}

func TestGetCached_NeverLoads(t *testing.T) {
	w := NewWorld(t)
	w.Put("a", V1)
	first, second := w.Instance(t), w.Instance(t)
	if _, err := first.GetCached(t.Context(), "a"); err != cache.ErrNotCached {
		t.Errorf("before anything was loaded: %v", err)
	}
	first.MustGet(t, "a", V1)
	_, _ = first.Get(t.Context(), "missing")
	AwaitIdle(t, first.Client) // Get returns before its value is stored
	for range 2 {              // from Redis, then from the local tier
		if v, err := second.GetCached(t.Context(), "a"); v != V1 || err != nil {
			t.Errorf("a value that another process has loaded: %q, %v", v, err)
		}
		if _, err := second.GetCached(t.Context(), "missing"); err != cache.ErrNotFound {
			t.Errorf("a row that is known to be missing: %v", err)
		}
	}
	if n := w.Loads(); n != 2 {
		t.Errorf("%d loads, want those of the two Gets", n)
	}
	held, load := w.StartHeld(t, first, "slow")
	if _, err := first.GetCached(t.Context(), "slow"); err != cache.ErrNotCached { // it must not wait for the load
		t.Errorf("while the key is being loaded: %v", err)
	}
	held.Open()
	Receive(t, "the load", load)
	if _, err := first.GetCached(t.Context(), ""); !errors.Is(err, cache.ErrBadKey) {
		t.Errorf("without a key: %v", err)
	}
}

func TestBypass_LoaderReadingItsOwnKeyGetsErrNested(t *testing.T) {
	w := NewWorld(t)
	var i *Instance
	i = w.Instance(t, func(s *Setup) {
		s.Loader = cache.Single(func(ctx context.Context, key string) (string, error) { return i.Get(ctx, key) })
	})
	for name, ctx := range map[string]context.Context{"usual": t.Context(), "bypass": cache.Bypass(t.Context())} {
		if _, err := i.Get(ctx, "a"); !errors.Is(err, cache.ErrNested) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// A value that has just been loaded is visible even before either tier holds it.
func TestGetCached_SeesALoadBeforeItsFill(t *testing.T) {
	w := NewWorld(t)
	i := w.Instance(t)
	for n := range 300 {
		key := fmt.Sprint(n)
		w.Put(key, V1)
		i.MustGet(t, key, V1)
		if v, err := i.GetCached(t.Context(), key); v != V1 || err != nil {
			t.Fatalf("%d: %q, %v", n, v, err)
		}
	}
}

// A nil context is the caller's mistake, and the caller can recover from it.
func TestInput_NilContextIsRecoverable(t *testing.T) {
	i := NewWorld(t).Instance(t)
	for name, call := range map[string]func(context.Context) error{
		"Invalidate":    func(ctx context.Context) error { return i.Invalidate(ctx, "a") },
		"InvalidateAll": i.InvalidateAll,
	} {
		func() {
			defer func() {
				if recover() == nil {
					t.Errorf("%s took it", name)
				}
			}()
			var none context.Context
			_ = call(none)
		}()
	}
}

// This also holds while the load of a Get that returned a stale value is still running.
func TestGetCached_NeverReturnsStaleValues(t *testing.T) {
	w := NewWorld(t)
	i := w.Instance(t, func(s *Setup) {
		s.Policy = cache.Policy{TTL: 10 * time.Millisecond, StaleTTL: time.Hour, SoftTimeout: time.Millisecond}
	})
	w.Put("a", V1)
	i.MustGet(t, "a", V1)
	AwaitIdle(t, i.Client)
	load := w.Hold(t)
	Eventually(t, "a stale answer", func() bool { r, err := i.GetResult(t.Context(), "a"); return r.Stale && err == nil })
	if v, err := i.GetCached(t.Context(), "a"); err != cache.ErrNotCached {
		t.Errorf("%q, %v", v, err)
	}
	load.Open()
}
