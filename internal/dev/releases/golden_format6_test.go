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
