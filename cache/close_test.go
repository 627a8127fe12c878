package cache_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// closedOr checks that a call racing with Close returned a value or ErrClosed.
func closedOr(t *testing.T, what string, err error) {
	t.Helper()
	if err != nil && !errors.Is(err, cache.ErrClosed) {
		t.Errorf("%s during Close: %v", what, err)
	}
}

// withWatchdog runs f, and exits the process with all stacks if it hangs, since a hung test cannot be
// stopped.
func withWatchdog(d time.Duration, what string, f func()) {
	watchdog := time.AfterFunc(d, func() {
		stacks := make([]byte, 1<<20)
		panic(fmt.Sprintf("%s hangs:\n%s", what, stacks[:runtime.Stack(stacks, true)]))
	})
	defer watchdog.Stop()
	f()
}

// Calls that race with Close must not panic. Each returns a value or ErrClosed.
func TestClose_ConcurrentCallsReturnAValueOrErrClosed_Long(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	rounds := 500
	if testing.Short() {
		rounds = 50
	}
	w := newWorld(t)
	rdb := w.server.Client(t)
	enough := time.Now().Add(10 * time.Second) // bounds the test on a busy machine
	for n := range rounds {
		if n >= 50 && time.Now().After(enough) {
			t.Logf("%d rounds", n)
			break
		}
		withWatchdog(10*time.Second, "a round", func() { closeDuringCalls(t, w, rdb) })
		if t.Failed() {
			t.Fatalf("in round %d", n)
		}
	}
}

// closeDuringCalls closes a client at a random point in the work of 16 callers: three times concurrently, and
// then again.
func closeDuringCalls(t *testing.T, w *world, rdb *redis.Client) {
	i := openInstance(t, rdb, setup{
		config: cache.Config{Namespace: w.namespace, ReadBudget: patience, WriteBudget: patience},
		policy: cache.Policy{TTL: time.Minute, LocalEntries: 100},
		loader: w.load,
	})
	ctx := context.Background()
	var seeds atomic.Int64
	calls := []func(key string){
		func(key string) {
			if _, err := i.Get(ctx, key); !errors.Is(err, cache.ErrNotFound) {
				closedOr(t, "Get", err)
			}
		},
		func(string) { closedOr(t, "Set", i.Set(ctx, fmt.Sprint("seed-", seeds.Add(1)), v1)) }, // a private key, since a concurrent write could fail the Set
		func(key string) { closedOr(t, "Invalidate", i.Invalidate(ctx, key, "k0")) },
		func(key string) {
			_, err := i.GetMany(ctx, []string{key, "k1", "k2"})
			closedOr(t, "GetMany", err)
		},
		func(key string) {
			_, err := i.Update(ctx, key, func(context.Context) (string, error) { return v2, nil })
			closedOr(t, "Update", err)
		},
		func(key string) {
			_, err := i.Fetch(ctx, key, func(context.Context) (string, error) { return v3, nil })
			if !errors.Is(err, cache.ErrNotFound) {
				closedOr(t, "Fetch", err)
			}
		},
		func(key string) { i.Stats(); i.client.Stats() },
	}
	var done atomic.Int64
	closing := make(chan struct{})
	closeAfter := 1 + rand.Int64N(24)
	var callers, closers sync.WaitGroup
	for n := range 16 {
		callers.Go(func() {
			for c, late := n, 0; late < 20; c++ { // bounded, because calls on a closed client return immediately
				calls[c%len(calls)](fmt.Sprintf("k%d", c%7))
				if done.Add(1) == closeAfter {
					close(closing)
				}
				select {
				case <-closing:
					late++
				default:
				}
			}
		})
	}
	<-closing
	for range 3 {
		closers.Go(func() {
			if err := i.client.Close(); err != nil {
				t.Errorf("Close: %v", err)
			}
		})
	}
	closers.Wait()
	if err := i.client.Close(); err != nil {
		t.Errorf("a second Close: %v", err)
	}
	callers.Wait()
	for _, call := range calls {
		call("k0") // after Close
	}
	if _, err := i.Get(ctx, "an uncached key"); !errors.Is(err, cache.ErrClosed) {
		t.Errorf("Get after Close: %v", err)
	}
	if err := i.Invalidate(ctx, "k0"); !errors.Is(err, cache.ErrClosed) {
		t.Errorf("Invalidate after Close: %v", err)
	}
}

// Close waits for running loaders, but must neither hang nor panic when one of them calls it.
func TestClose_ReturnsWhenCalledFromALoader(t *testing.T) {
	redistest.Slow(t)
	w := newWorld(t)
	rdb := w.server.Client(t)
	var i *instance
	i = openInstance(t, rdb, setup{
		config: cache.Config{Namespace: w.namespace},
		policy: cache.Policy{TTL: time.Minute},
		loader: func(ctx context.Context, keys []string) (map[string]string, error) {
			_ = i.client.Close() // fails because this loader is still running
			return w.load(ctx, keys)
		},
	})
	w.put("k", v1)
	withWatchdog(10*time.Second, "Close from a loader", func() {
		v, err := i.Get(t.Context(), "k")
		closedOr(t, "Get", err)
		if err == nil && v != v1 {
			t.Errorf("Get = %q", v)
		}
		_ = i.client.Close()
	})
}

// Close returns in time even if a writer hangs, Redis hangs and a delete is pending.
func TestClose_DurationIsBounded(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	w := newWorldOn(t, redistest.Start(t))
	const read, write = 50 * time.Millisecond, 300 * time.Millisecond
	a := w.instance(t, withHeartbeat(fastHeartbeat), func(s *setup) { s.config.ReadBudget, s.config.WriteBudget = read, write })
	a.awaitLive(t)
	gate := newGate(t)
	written := start(func() (string, error) {
		return a.Update(t.Context(), "written", func(context.Context) (string, error) { return v1, gate.pass(context.Background()) })
	})
	gate.await(t, "the writer")
	w.server.Pause(t)
	isUnconfirmed(t, "Invalidate", a.Invalidate(t.Context(), "k"))
	began := time.Now()
	if err := a.client.Close(); !errors.Is(err, cache.ErrUnconfirmed) {
		t.Errorf("Close: %v; want an error about the lost delete", err)
	}
	if took, most := time.Since(began), 2*(read+write)+write+2500*time.Millisecond; took > most {
		t.Errorf("Close took %v, more than %v", took, most)
	}
	gate.open()
	receive(t, "the writer", written)
	w.server.Resume(t)
}
