package cache

import (
	"context"
	"reflect"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// TestRule11_RefreshTakesItsGenerationFirst: an Invalidate whose delete is lost comes between its look at
// the pending deletes and its lease. What it then finds in Redis may be from before.
func TestRule11_RefreshTakesItsGenerationFirst(t *testing.T) {
	server := redistest.Shared(t)
	client, err := Open(server.Client(t), Config{Namespace: server.Prefix(t), Heartbeat: Off, ReadBudget: 5 * time.Second, WriteBudget: 5 * time.Second})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	policy := Policy{TTL: time.Minute, RefreshAfter: 0.9}
	c, err := New(client, "row", func(_ context.Context, keys []string) (map[string]string, error) {
		return map[string]string{keys[0]: "old"}, nil
	}, policy)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.Get(t.Context(), "k"); err != nil {
		t.Fatal(err)
	}
	client.Idle(t)
	_, hash, err := c.keys.Physical("k")
	if err != nil {
		t.Fatal(err)
	}
	queue := reflect.ValueOf(c.pending).Elem()
	mu := (*sync.Mutex)(queue.FieldByName("mu").Addr().UnsafePointer())
	(*atomic.Bool)(queue.FieldByName("nonEmpty").Addr().UnsafePointer()).Store(true) // so that it takes the lock to look
	mu.Lock()
	done := make(chan struct{})
	go func() {
		defer close(done)
		l := new(loadGroup).addCaller()
		l.begin(t.Context())
		c.reload([]string{"k"}, l, c.loader)
	}()
	for began := time.Now(); mu.TryLock() || time.Since(began) < 100*time.Millisecond; time.Sleep(time.Millisecond) {
		// it has long come to the lock by then
	}
	c.evict(hash)
	mu.Unlock()
	<-done
	if e := c.local.Get(hash, "k"); e != nil {
		t.Errorf("the local tier holds %q", e.Value)
	}
}

// A write that finishes during Close must not repopulate the local tier.
func TestClose_ConcurrentUpdateDoesNotFillTheLocalTier(t *testing.T) {
	server := redistest.Shared(t)
	client, err := Open(server.Client(t), Config{Namespace: server.Prefix(t), Heartbeat: Off})
	if err != nil {
		t.Fatal(err)
	}
	written, closing := make(chan struct{}), make(chan struct{})
	c, err := New(client, "row", func(_ context.Context, keys []string) (map[string]string, error) { return nil, nil }, Policy{TTL: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	go func() {
		<-written
		for !client.closed.Load() {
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
	if n := c.stats.localFills.Load(); n != 0 {
		t.Errorf("%d entries were kept", n)
	}
}
