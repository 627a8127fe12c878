package cache

import (
	"context"
	"testing"
	"time"

	"github.com/go-nearside/nearside/internal/dev/redistest"
)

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
		for !client.rt.Closed.Load() {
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
