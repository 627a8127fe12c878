package faults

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
	. "github.com/go-nearside/nearside/cache/internal/suite"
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
	w := NewWorld(t)
	rdb := w.Server.Client(t)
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
func closeDuringCalls(t *testing.T, w *World, rdb *redis.Client) {
	i := OpenInstance(t, rdb, Setup{
		Config: cache.Config{Namespace: w.Namespace, ReadBudget: Patience, WriteBudget: Patience},
		Policy: cache.Policy{TTL: time.Minute, LocalEntries: 100},
		Loader: w.Load,
	})
	ctx := context.Background()
	var seeds atomic.Int64
	calls := []func(key string){
		func(key string) {
			if _, err := i.Get(ctx, key); !errors.Is(err, cache.ErrNotFound) {
				closedOr(t, "Get", err)
			}
		},
		func(string) { closedOr(t, "Set", i.Set(ctx, fmt.Sprint("seed-", seeds.Add(1)), V1)) }, // a private key, since a concurrent write could fail the Set
		func(key string) { closedOr(t, "Invalidate", i.Invalidate(ctx, key, "k0")) },
		func(key string) {
			_, err := i.GetMany(ctx, []string{key, "k1", "k2"})
			closedOr(t, "GetMany", err)
		},
		func(key string) {
			_, err := i.Update(ctx, key, func(context.Context) (string, error) { return V2, nil })
			closedOr(t, "Update", err)
		},
		func(key string) {
			_, err := i.Fetch(ctx, key, func(context.Context) (string, error) { return V3, nil })
			if !errors.Is(err, cache.ErrNotFound) {
				closedOr(t, "Fetch", err)
			}
		},
		func(key string) { i.Stats(); i.Client.Stats() },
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
			if err := i.Client.Close(); err != nil {
				t.Errorf("Close: %v", err)
			}
		})
	}
	closers.Wait()
	if err := i.Client.Close(); err != nil {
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
	w := NewWorld(t)
	rdb := w.Server.Client(t)
	var i *Instance
	i = OpenInstance(t, rdb, Setup{
		Config: cache.Config{Namespace: w.Namespace},
		Policy: cache.Policy{TTL: time.Minute},
		Loader: func(ctx context.Context, keys []string) (map[string]string, error) {
			_ = i.Client.Close() // fails because this loader is still running
			return w.Load(ctx, keys)
		},
	})
	w.Put("k", V1)
	withWatchdog(10*time.Second, "Close from a loader", func() {
		v, err := i.Get(t.Context(), "k")
		closedOr(t, "Get", err)
		if err == nil && v != V1 {
			t.Errorf("Get = %q", v)
		}
		_ = i.Client.Close()
	})
}

// Close returns in time even if a writer hangs, Redis hangs and a delete is pending.
func TestClose_DurationIsBounded(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	w := NewWorldOn(t, redistest.Start(t))
	const read, write = 50 * time.Millisecond, 300 * time.Millisecond
	a := w.Instance(t, WithHeartbeat(FastHeartbeat), func(s *Setup) { s.Config.ReadBudget, s.Config.WriteBudget = read, write })
	a.AwaitLive(t)
	gate := NewGate(t)
	written := Start(func() (string, error) {
		return a.Update(t.Context(), "written", func(context.Context) (string, error) { return V1, gate.Pass(context.Background()) })
	})
	gate.Await(t, "the writer")
	w.Server.Pause(t)
	IsUnconfirmed(t, "Invalidate", a.Invalidate(t.Context(), "k"))
	began := time.Now()
	if err := a.Client.Close(); !errors.Is(err, cache.ErrUnconfirmed) {
		t.Errorf("Close: %v; want an error about the lost delete", err)
	}
	if took, most := time.Since(began), 2*(read+write)+write+2500*time.Millisecond; took > most {
		t.Errorf("Close took %v, more than %v", took, most)
	}
	gate.Open()
	Receive(t, "the writer", written)
	w.Server.Resume(t)
}

// A write that finishes during Close must not repopulate the local tier.
func TestClose_ConcurrentUpdateDoesNotFillTheLocalTier(t *testing.T) {
	server := redistest.Shared(t)
	client, err := cache.Open(server.Client(t), cache.Config{Namespace: server.Prefix(t), Heartbeat: cache.Off})
	if err != nil {
		t.Fatal(err)
	}
	written, closing := make(chan struct{}), make(chan struct{})
	c, err := cache.New(client, "row", func(_ context.Context, keys []string) (map[string]string, error) { return nil, nil }, cache.Policy{TTL: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	go func() {
		<-written
		for !Closed(client) {
			time.Sleep(time.Millisecond)
		}
		close(closing)
	}()
	closed := make(chan error, 1)
	if _, err := c.Update(t.Context(), "k", func(context.Context) (string, error) {
		close(written)
		go func() { closed <- client.Close() }()
		<-closing
		return "new", nil
	}); err != nil {
		t.Fatal(err)
	}
	if v, err := c.Get(t.Context(), "k"); err == nil {
		t.Errorf("a closed client answers %q", v)
	}
	if err := <-closed; err != nil {
		t.Error(err)
	}
	if n := c.Stats().LocalFills; n != 0 {
		t.Errorf("%d entries were kept", n)
	}
}
