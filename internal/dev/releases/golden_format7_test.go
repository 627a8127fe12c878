package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/tables"
	"github.com/go-nearside/nearside/internal/dev/fakelog"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

func TestGolden_DiscardSparesValuesThatWereSetOrAdded(t *testing.T) {
	err := withoutLoader(restore(t, golden(t)["335eb5c6"]), func(c *cache.Cache[string, string]) error {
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

// The release has kept these values although their cache had a loader, so a removed one could come back.
func TestGolden_DiscardCoversEveryValueOfACacheWithALoader(t *testing.T) {
	client, err := open(restore(t, golden(t)["335eb5c6"]))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	c := reader[string](t, client, "stub", lasting)
	for _, key := range []string{"set", "added", "fetched"} {
		if got, err := c.Get(t.Context(), key); !errors.Is(err, errLoaded) {
			t.Errorf("%s: got %q, %v, want a load", key, got, err)
		}
	}
}

const historyKey = marksKey + ":history"

// A release that replaced the history would forget which changes the data has.
func TestGolden_HistoryIsContinued(t *testing.T) {
	const created, newestRemoval, ring, tokenBytes = 24, 64, 80, 8
	set := golden(t)["335eb5c6"]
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

func TestGolden_ExtendedValuesAreReadAndChanged(t *testing.T) {
	client, err := open(restore(t, golden(t)["335eb5c6"]))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	c, err := cache.New[string, string](client, "extended", nil, cache.Granting(long))
	if err != nil {
		t.Fatal(err)
	}
	for key, want := range extended {
		var state cache.EntryState
		redistest.Eventually(t, "the client knows the server's time", func() bool {
			state = c.Look(t.Context(), key).Redis
			return state.Timed
		})
		if state.FreshFor < time.Hour {
			t.Errorf("%s has lost its extension: %+v", key, state)
		}
		if err := applied(c.Extend(t.Context(), key, time.Now().Add(time.Minute))); err != nil {
			t.Errorf("%s: %v", key, err)
		}
		if got, err := c.Take(t.Context(), key); got != want || err != nil {
			t.Errorf("%s: Take = %.20q, %v", key, got, err)
		}
	}
}

func TestGolden_SharedResultIsReadAndInvalidated(t *testing.T) {
	redistest.Slow(t)
	failing := func(int64) (row, error) { return row{}, errLoaded }
	for _, change := range []struct {
		table, column string
		value         any
	}{{"users", "id", ada.ID}, {"names", "name", ada.Name}} {
		err := withSharedFunction(t.Context(), restore(t, golden(t)["335eb5c6"]), nil, failing, func(set *tables.Set, wrapped func(int64) (row, error)) error {
			set.Changed(t.Context(), change.table, change.column, 7)
			if got, err := wrapped(ada.ID); got != ada || err != nil {
				t.Errorf("got %v, %v", got, err)
			}
			set.Changed(t.Context(), change.table, change.column, change.value)
			_, err := wrapped(ada.ID)
			return err
		})
		if !errors.Is(err, errLoaded) {
			t.Errorf("after a change of %s: %v", change.table, err)
		}
	}
}

func TestGolden_SharedResultIsReadAndInvalidatedWithAFeed(t *testing.T) {
	redistest.Slow(t)
	failing := func(int64) (row, error) { return row{}, errLoaded }
	var log fakelog.Log
	err := withSharedFunction(t.Context(), restore(t, golden(t)["335eb5c6"]), log.Feed(t), failing, func(set *tables.Set, wrapped func(int64) (row, error)) error {
		if got, err := wrapped(ada.ID); got != ada || err != nil {
			t.Errorf("got %v, %v", got, err)
		}
		log.Commit("users", nil, fakelog.Row{"id": fmt.Sprint(ada.ID)})
		if err := set.Sync(t.Context()); err != nil {
			return err
		}
		_, err := wrapped(ada.ID)
		return err
	})
	if !errors.Is(err, errLoaded) {
		t.Errorf("after a change: %v", err)
	}
}

// The release has stored the result with the tag of row 0, and has then invalidated that row.
func TestGolden_InvalidatedSharedResultForZeroStaysInvalid(t *testing.T) {
	redistest.Slow(t)
	failing := func(int64) (row, error) { return row{}, errLoaded }
	err := withSharedFunction(t.Context(), restore(t, golden(t)["335eb5c6"]), nil, failing, func(_ *tables.Set, wrapped func(int64) (row, error)) error {
		_, err := wrapped(0)
		return err
	})
	if !errors.Is(err, errLoaded) {
		t.Errorf("got %v, want a load", err)
	}
}
