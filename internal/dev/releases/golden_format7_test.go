package main

import (
	"context"
	"testing"

	"github.com/go-nearside/nearside/cache"
)

func TestGolden_DiscardSparesValuesThatWereSetOrAdded(t *testing.T) {
	err := withStub(restore(t, golden(t)["unreleased"]), func(c *cache.Cache[string, string]) error {
		for key, want := range map[string]string{"set": "blue", "added": "blue", "fetched": "again"} {
			got, err := c.Fetch(t.Context(), key, func(context.Context) (string, error) { return "again", nil })
			if got != want || err != nil {
				t.Errorf("%s: got %q, %v, want %q", key, got, err, want)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}
