package main

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/tables"
	"github.com/go-nearside/nearside/internal/dev/fakelog"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/invalidation/feed"
)

const bufferKey = channel + ":merged"

func TestGolden_GrantingAndDenyingValuesAndTheirFloor(t *testing.T) {
	set := golden(t)["a416335"]
	delete(set, "golden:c:granting") // an epoch that is not a floor may be lost
	client, err := open(restore(t, set))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	for name, policy := range accessPolicies {
		c, err := cache.New[string, string](client, name, nil, policy)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := c.Get(t.Context(), "k"); got != "blue" || err != nil {
			t.Errorf("%s: Get = %q, %v", name, got, err)
		}
		if got, err := c.Get(t.Context(), "void"); !errors.Is(err, cache.ErrNotCached) {
			t.Errorf("%s: a value from before InvalidateAll is %q, %v", name, got, err)
		}
	}
}

// Redis goes back to the marks of the release, which must tell the moment that the data is from.
func TestGolden_MarksDateALoss(t *testing.T) {
	redistest.Slow(t)
	marks := golden(t)["a416335"][marksKey]
	var latest uint64
	for record := range slices.Chunk(marks[16:], 16) {
		latest = max(latest, binary.BigEndian.Uint64(record[8:]))
	}
	rdb := restore(t, nil)
	client, err := openWithBus(rdb)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	if _, err := cache.New[string, string](client, "denying", nil, accessPolicies["denying"]); err != nil {
		t.Fatal(err)
	}
	redistest.Eventually(t, "a mark", func() bool { return rdb.Exists(t.Context(), marksKey).Val() == 1 })

	_, err = rdb.TxPipelined(t.Context(), func(snapshot redis.Pipeliner) error {
		snapshot.Del(t.Context(), historyKey) // which the release does not store
		return snapshot.Set(t.Context(), marksKey, marks, time.Minute).Err()
	})
	if err != nil {
		t.Fatal(err)
	}
	want := "between " + time.UnixMicro(int64(latest)).UTC().Format("2006-01-02T15:04:05.000Z")
	redistest.Eventually(t, "a loss "+want, func() bool { return strings.Contains(fmt.Sprint(client.Check(t.Context())), want) })
}

// The writer of the release has died before its messages were published.
func TestGolden_MergedMessagesAreDelivered(t *testing.T) {
	redistest.Slow(t)
	rdb := restore(t, nil)
	client, err := openWithBus(rdb)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	redistest.Eventually(t, "the bus is live", client.Bus().Live)
	var copies []func() bool
	for _, name := range []string{"merged", "merged-all"} {
		c := reader[string](t, client, name, cache.Policy{TTL: time.Hour, LocalTTL: time.Hour})
		isLocal := func() bool {
			r, _ := c.GetResult(t.Context(), "k")
			return r.Tier == cache.TierLocal
		}
		if err := c.Set(t.Context(), "k", "blue"); err != nil {
			t.Fatal(err)
		}
		redistest.Eventually(t, "a local copy in "+name, isLocal)
		rdb.Del(t.Context(), "golden:c:"+name+":k")
		copies = append(copies, isLocal)
	}

	gaps := client.Bus().Health().Gaps
	rdb.Set(t.Context(), bufferKey, golden(t)["a416335"][bufferKey], time.Minute)
	for _, isLocal := range copies {
		redistest.Eventually(t, "the copy is invalidated", func() bool { return !isLocal() })
	}
	if health := client.Bus().Health(); !maps.Equal(health.Gaps, gaps) {
		t.Errorf("a gap has invalidated the copies: %+v", health)
	}
}

func TestGolden_SharedResultIsReadAndInvalidated(t *testing.T) {
	redistest.Slow(t)
	failing := func(int64) (row, error) { return row{}, errLoaded }
	for _, change := range []struct {
		table, column string
		value         any
	}{{"users", "id", ada.ID}, {"names", "name", ada.Name}} {
		err := withSharedFunction(t.Context(), restore(t, golden(t)["a416335"]), nil, failing, func(set *tables.Set, wrapped func(int64) (row, error)) error {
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

// The keys of the release do not name the feed.
func TestGolden_SharedResultIsReadAndInvalidatedWithAFeed(t *testing.T) {
	redistest.Slow(t)
	failing := func(int64) (row, error) { return row{}, errLoaded }
	var log fakelog.Log
	err := withSharedFunction(t.Context(), restore(t, golden(t)["a416335"]), log.Feed(t), failing, func(set *tables.Set, wrapped func(int64) (row, error)) error {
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

// The audit invalidated only the copy, and the next call made another.
func TestGolden_SharedResultEndsWithAnAudit(t *testing.T) {
	redistest.Slow(t)
	current := row{ID: ada.ID, Name: "eve"}
	original := func(int64) (row, error) { return current, nil }
	err := withSharedFunction(t.Context(), restore(t, golden(t)["a416335"]), nil, original, func(_ *tables.Set, wrapped func(int64) (row, error)) error {
		got, err := wrapped(ada.ID)
		if got != ada {
			t.Errorf("got %v, %v", got, err)
		}
		reads := time.Tick(5 * time.Millisecond)
		for began := time.Now(); got == ada && time.Since(began) < time.Minute; <-reads {
			got, err = wrapped(ada.ID)
		}
		if got != current {
			t.Errorf("a minute later, got %v", got)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestGolden_CheckpointWithOptions(t *testing.T) {
	set := golden(t)["a416335"]
	renewCheckpoints(set)
	for version, want := range map[string][]string{"2": nil, "3": {"users"}} {
		err := withSinkWithOptions(t.Context(), restore(t, set), version, func(sink *feed.Sink) error {
			if same := sink.Group("options") == string(set[optionsGroupKey]); same != (want == nil) {
				t.Errorf("version %s: the consumer group is %q, and was %q", version, sink.Group("options"), set[optionsGroupKey])
			}
			got, err := sink.Unfollowed(t.Context(), tableStates, checkpointPosition, func(from, to string) bool { return from == to })
			if !slices.Equal(got, want) {
				t.Errorf("version %s: Unfollowed = %v, want %v", version, got, want)
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}
