package main

import (
	"context"
	"strings"
	"testing"
	"time"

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

const historyKey = marksKey + ":history"

// A release that replaced the history would forget which changes the data has.
func TestGolden_HistoryIsContinued(t *testing.T) {
	const created, newestRemoval, ring, tokenBytes = 24, 64, 80, 8
	set := golden(t)["unreleased"]
	before := string(set[historyKey])
	rdb := restore(t, set)
	client, err := openWithBus(rdb)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	c, err := cache.New[string, string](client, "logins", nil, cache.Granting(time.Hour))
	if err == nil {
		err = c.Invalidate(t.Context(), "k")
	}
	if err != nil {
		t.Fatal(err)
	}

	after := rdb.Get(t.Context(), historyKey).Val()
	displaced := before[newestRemoval:][:tokenBytes]
	if after[created:][:tokenBytes] != before[created:][:tokenBytes] || !strings.Contains(after[ring:], displaced) {
		t.Errorf("the history %q has become %q", before, after)
	}
}
