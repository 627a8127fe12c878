package load

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

// gatedSource counts concurrent loads, and blocks each until the test releases it.
type gatedSource struct {
	mu      sync.Mutex
	tickets chan struct{} // guarded by mu; each ticket releases one load, and closing it releases all
	started []string      // guarded by mu; keys in the order of their loads
	running int           // guarded by mu
	most    int           // guarded by mu
}

func newGatedSource(t testing.TB) *gatedSource {
	c := &gatedSource{tickets: make(chan struct{})}
	t.Cleanup(c.open)
	return c
}

// one loads a key.
func (c *gatedSource) one(ctx context.Context, key string) (string, error) {
	c.mu.Lock()
	c.started = append(c.started, key)
	c.running++
	c.most = max(c.most, c.running)
	tickets := c.tickets
	c.mu.Unlock()
	defer func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.running--
	}()
	select {
	case <-tickets:
		return V1, nil
	case <-ctx.Done():
		return "", ctx.Err()
	}
}

// releaseOne releases one load.
func (c *gatedSource) releaseOne(t testing.TB) {
	t.Helper()
	c.mu.Lock()
	tickets := c.tickets
	c.mu.Unlock()
	select {
	case tickets <- struct{}{}:
	case <-time.After(Patience):
		t.Fatal("no load runs")
	}
}

// open releases all current and future loads. It is idempotent.
func (c *gatedSource) open() {
	c.mu.Lock()
	defer c.mu.Unlock()
	select {
	case <-c.tickets:
	default:
		close(c.tickets)
	}
}

// await waits until n loads have begun, and returns their keys.
func (c *gatedSource) await(t testing.TB, n int) (keys []string) {
	t.Helper()
	Eventually(t, fmt.Sprintf("%d loads", n), func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		keys = slices.Clone(c.started)
		return len(keys) >= n
	})
	return keys
}

// peak returns the maximum number of concurrent loads.
func (c *gatedSource) peak() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.most
}

// bounded configures an instance with this source and a number of load slots.
func (c *gatedSource) bounded(slots int) func(*Setup) {
	return func(s *Setup) {
		s.Config.MaxLoads, s.Policy.LoadTimeout = slots, Patience
		s.Loader = cache.Single(c.one)
	}
}

// awaitLoads waits for the given numbers of running and queued loads.
func awaitLoads(t testing.TB, i *Instance, running, waiting int) {
	t.Helper()
	Eventually(t, fmt.Sprintf("%d running and %d queued loads", running, waiting), func() bool {
		s := i.Client.Stats()
		return s.LoadsRunning == running && s.LoadsWaiting == waiting
	})
}

// saturate starts Gets until one load runs and four are queued, which fills a client with one slot.
func saturate(t testing.TB, i *Instance) (answers []<-chan Answer[string]) {
	t.Helper()
	for n := range 5 {
		answers = append(answers, i.StartGet(t.Context(), fmt.Sprint("crowd-", n)))
		awaitLoads(t, i, 1, n)
	}
	return answers
}

// isOverloaded checks that err wraps ErrOverloaded.
func isOverloaded(t testing.TB, what string, err error) {
	t.Helper()
	if !errors.Is(err, cache.ErrOverloaded) {
		t.Errorf("%s: %v; want ErrOverloaded", what, err)
	}
}

func TestRule8_LoadsAreBoundedAndWaitInOrder(t *testing.T) {
	w, loads := NewWorld(t), newGatedSource(t)
	a := w.Instance(t, loads.bounded(2))
	var answers []<-chan Answer[string]
	var keys []string
	for n := range 10 {
		keys = append(keys, fmt.Sprint("key-", n))
		answers = append(answers, a.StartGet(t.Context(), keys[n]))
		awaitLoads(t, a, min(n+1, 2), max(n-1, 0))
		loads.await(t, min(n+1, 2))
	}
	_, err := a.Get(t.Context(), "one too many")
	isOverloaded(t, "the eleventh load", err)
	awaitLoads(t, a, 2, 8) // it was rejected without queuing
	if n := a.Client.Stats().Overloaded; n != 1 {
		t.Errorf("%d loads were refused, want 1", n)
	}
	for n := 3; n <= 10; n++ {
		loads.releaseOne(t)
		loads.await(t, n)
		awaitLoads(t, a, 2, 10-n)
	}
	loads.open()
	for _, got := range answers {
		Receive(t, "a queued caller", got).Must(t, V1)
	}
	if started := loads.await(t, 10); !slices.Equal(started, keys) {
		t.Errorf("loads began in the order %v, want %v", started, keys)
	}
	if n := loads.peak(); n != 2 {
		t.Errorf("%d loads ran concurrently, want 2", n)
	}
	awaitLoads(t, a, 0, 0)
	a.MustGet(t, "one too many", V1) // a rejection is not cached
}

func TestMaxLoads_CanceledCallerLeavesTheQueue(t *testing.T) {
	w, loads := NewWorld(t), newGatedSource(t)
	a := w.Instance(t, loads.bounded(1))
	ctx, cancel := context.WithCancel(t.Context())
	first := a.StartGet(t.Context(), "first")
	loads.await(t, 1)
	leaver := a.StartGet(ctx, "leaver")
	awaitLoads(t, a, 1, 1)
	var answers []<-chan Answer[string]
	for n := range 3 {
		answers = append(answers, a.StartGet(t.Context(), fmt.Sprint("other-", n)))
		awaitLoads(t, a, 1, n+2)
	}
	_, err := a.Get(t.Context(), "last")
	isOverloaded(t, "a load that finds the queue full", err)
	cancel()
	if got := Receive(t, "the canceled caller", leaver); !errors.Is(got.Err, context.Canceled) || errors.Is(got.Err, cache.ErrOverloaded) {
		t.Errorf("the canceled caller got %v", got.Err)
	}
	awaitLoads(t, a, 1, 3)
	answers = append(answers, first, a.StartGet(t.Context(), "last"))
	awaitLoads(t, a, 1, 4)
	loads.open()
	for _, got := range answers {
		Receive(t, "a remaining caller", got).Must(t, V1)
	}
	if keys := loads.await(t, 5); slices.Contains(keys, "leaver") {
		t.Error("the loader was called without a waiter")
	}
}

// Overloaded feeds alerts, so a caller that gives up must not count as overload.
func TestMaxLoads_CancellationIsNotCountedAsOverload(t *testing.T) {
	w, loads := NewWorld(t), newGatedSource(t)
	a := w.Instance(t, loads.bounded(1))
	first := a.StartGet(t.Context(), "first")
	loads.await(t, 1)
	ctx, cancel := context.WithCancel(t.Context())
	leaver := a.StartGet(ctx, "leaver")
	awaitLoads(t, a, 1, 1)
	cancel()
	Receive(t, "the canceled caller", leaver)
	awaitLoads(t, a, 1, 0)
	if n := a.Client.Stats().Overloaded; n != 0 {
		t.Errorf("%d loads were refused, want none", n)
	}
	loads.open()
	Receive(t, "the first", first).Must(t, V1)
}

// A load waits at most LoadTimeout for a slot. All caches of a client share its slots.
func TestMaxLoads_WaitEndsAtLoadTimeout(t *testing.T) {
	w, loads := NewWorld(t), newGatedSource(t)
	a := w.Instance(t, loads.bounded(1))
	called := false
	shortBudgets := MustNew(t, a.Client, "hasty", func(ctx context.Context, keys []string) (map[string]string, error) {
		called = true
		return LoadText(ctx, keys)
	}, cache.Policy{TTL: time.Hour, LoadTimeout: 100 * time.Millisecond})
	first := a.StartGet(t.Context(), "first")
	loads.await(t, 1)
	_, err := shortBudgets.Get(t.Context(), "k")
	isOverloaded(t, "a load without a slot", err)
	if called {
		t.Error("the loader was called without a slot")
	}
	awaitLoads(t, a, 1, 0)
	if n := a.Client.Stats().Overloaded; n != 1 {
		t.Errorf("%d loads were refused, want 1", n)
	}
	loads.open()
	Receive(t, "the first", first).Must(t, V1)
	awaitLoads(t, a, 0, 0)
	if _, err := shortBudgets.Get(t.Context(), "k"); err != nil {
		t.Errorf("with a free slot: %v", err)
	}
}
