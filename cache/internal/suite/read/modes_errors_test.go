package read

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
)

func newLocalOnly[V any](t *testing.T, loader cache.Loader[int, V]) *cache.Cache[int, V] {
	t.Helper()
	client, err := cache.OpenLocal(cache.Config{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	c, err := cache.New(client, "rows", loader, cache.Policy{TTL: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func TestRecentlyInvalidated_BypassInsideALoader(t *testing.T) {
	recent, err := newLocalOnly[bool](t, nil).Fetch(t.Context(), 1, func(ctx context.Context) (bool, error) {
		return cache.RecentlyInvalidated(cache.Bypass(ctx)), nil
	})
	if !recent || err != nil {
		t.Errorf("RecentlyInvalidated = %v, %v", recent, err)
	}
}

func TestInTx_ReportsAClosedClient(t *testing.T) {
	c := newLocalOnly[int](t, nil)
	ctx, finish := cache.InTx(t.Context())
	defer finish()
	c.Client().Close()
	_, get := c.Get(ctx, 1)
	_, many := c.GetMany(ctx, []int{1})
	for call, err := range map[string]error{"Get": get, "GetMany": many, "Invalidate": c.Invalidate(ctx, 1)} {
		if !errors.Is(err, cache.ErrClosed) {
			t.Errorf("%s = %v", call, err)
		}
	}
}

func TestGet_WrapsALoadersErrNotCached(t *testing.T) {
	outer := newLocalOnly(t, cache.Single(newLocalOnly[int](t, nil).Get))
	if _, err := outer.Get(t.Context(), 1); err == cache.ErrNotCached || !errors.Is(err, cache.ErrNotCached) {
		t.Errorf("Get = %v", err)
	}
}

func TestIndex_NilRowIsMissing(t *testing.T) {
	rows := newLocalOnly(t, cache.Single(func(context.Context, int) (*string, error) { return nil, nil }))
	index, err := cache.NewIndex(rows, "name", func(context.Context, string) (int, error) { return 1, nil }, func(row *string) string { return *row })
	if err != nil {
		t.Fatal(err)
	}
	if _, err := index.Get(t.Context(), "Ada"); err != cache.ErrNotFound {
		t.Errorf("Get = %v", err)
	}
}
