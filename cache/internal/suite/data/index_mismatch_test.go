package data

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

// A lookup that ends in ErrIndexMismatch is never cached, so each redundant query would reach the database on
// every request.
func TestIndex_MismatchQueriesOncePerAttempt(t *testing.T) {
	client, err := cache.OpenLocal(cache.Config{})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	load := func(context.Context, int) (string, error) { return "ada", nil }
	rows, err := cache.New(client, "user", cache.Single(load), cache.Policy{TTL: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	var queries atomic.Int64
	find := func(context.Context, string) (int, error) { queries.Add(1); return 1, nil }
	index, err := cache.NewIndex(rows, "name", find, func(name string) string { return name })
	if err != nil {
		t.Fatal(err)
	}
	const attempts = 5
	for _, limit := range []int64{attempts + 2, attempts} { // a cold lookup also loads and confirms the index entry
		if _, err := index.Get(t.Context(), "ADA"); !errors.Is(err, cache.ErrIndexMismatch) {
			t.Fatalf("Get returned %v, want ErrIndexMismatch", err)
		}
		AwaitIdle(t, client)
		if n := queries.Swap(0); n > limit {
			t.Errorf("Get made %d index queries, want at most %d", n, limit)
		}
	}
}
