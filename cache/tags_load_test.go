package cache_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

func TestTags_NoStaleValueWhileTagNodeIsDown(t *testing.T) {
	t.Parallel()
	cluster := redistest.StartCluster(t, "--cluster-require-full-coverage", "no")
	db, errDown := &source{rows: map[string]string{}}, errors.New("database is down")
	newProcess := func() *cache.Cache[string, string] {
		var s setup
		tagged(&s)
		rdb := cluster.Client(t, func(o *redis.ClusterOptions) { o.DialerRetries = 1 })
		client := open(t, rdb, cache.Config{ReadBudget: 2 * time.Second, WriteBudget: patience})
		return mustNew(t, client, "lists", db.load, cache.Policy{TTL: time.Millisecond, StaleTTL: time.Hour}, s.hooks)
	}
	writer := newProcess()
	tagNode, key := cluster.NodeFor(writer.Client().TagsKey()), "k"
	for cluster.NodeFor(writer.PhysicalKey(t, key)) == tagNode {
		key += "k"
	}
	mustDo(t, writer.Set(t.Context(), key, oldRow))
	db.fail(errDown)
	eventually(t, "a stale value", func() bool { r, _ := writer.GetResult(t.Context(), key); return r.Stale })
	mustDo(t, writer.Client().InvalidateTags(t.Context(), "red"))
	mustDo(t, writer.Client().Close())
	tagNode.Kill(t)

	reader := newProcess()
	for range 2 {
		if v, err := reader.Get(t.Context(), key); !errors.Is(err, errDown) {
			t.Errorf("Get = %q, %v; want the loader's error", v, err)
		}
	}
	if state := reader.Look(t.Context(), key); state.Redis.Usable {
		t.Errorf("Look = %+v", state)
	}
}

// slowInstance returns a tagged instance in fake time.
func slowInstance(t *testing.T, server *miniredis.Miniredis, db *source, latency time.Duration) *instance {
	s := setup{config: cache.Config{MaxLoads: 10}, loader: func(ctx context.Context, keys []string) (map[string]string, error) {
		defer time.Sleep(latency)
		return db.load(ctx, keys)
	}}
	tagged(&s)
	withHeartbeat(slowHeartbeat)(&s)
	i := openInstance(t, dialFake(t, server), s)
	t.Cleanup(func() { mustDo(t, i.client.Close()) })
	i.awaitLive(t)
	return i
}

func TestTags_UnrelatedInvalidationsDoNotAffectLoadSharing(t *testing.T) {
	inFakeTime(t, func(t *testing.T, server *miniredis.Miniredis, _ func() *cache.Client) {
		db := &source{rows: map[string]string{"k": oldRow}}
		i := slowInstance(t, server, db, 1500*time.Millisecond)
		var callers sync.WaitGroup
		for n := range 100 {
			callers.Go(func() { i.mustGet(t, "k", oldRow) })
			callers.Go(func() {
				if rows, err := i.GetMany(t.Context(), []string{"k"}); rows["k"] != oldRow {
					t.Errorf("GetMany = %v, %v", rows, err)
				}
			})
			time.Sleep(10 * time.Millisecond)
			mustDo(t, i.client.InvalidateTags(t.Context(), fmt.Sprint("unrelated", n)))
		}
		callers.Wait()
		if s := i.Stats(); s.Loads != 1 || s.Joined != 199 {
			t.Errorf("%d loads and %d joined callers, want 1 and 199", s.Loads, s.Joined)
		}
	})
}

// The entry is invalidated every 50 ms and takes 100 ms to load, in fake time.
func TestTags_WaitUnderConstantInvalidation(t *testing.T) {
	medianWait := func(scope string, instances int) time.Duration {
		waits := make([]time.Duration, 200)
		inFakeTime(t, func(t *testing.T, server *miniredis.Miniredis, _ func() *cache.Client) {
			db := &source{rows: map[string]string{}}
			var fleet []*instance
			for range instances {
				fleet = append(fleet, slowInstance(t, server, db, 100*time.Millisecond))
			}
			var callers sync.WaitGroup
			for n := range waits {
				row := fmt.Sprintf("%03d|red", n/5)
				if n%5 == 0 {
					db.put("k", row)
					mustDo(t, invalidationScopes[scope](t.Context(), fleet[0]))
				}
				time.Sleep(5 * time.Millisecond)
				callers.Go(func() {
					start := time.Now()
					if got, err := fleet[n%instances].Get(t.Context(), "k"); got < row {
						t.Errorf("Get = %q, %v; want at least %q", got, err, row)
					}
					waits[n] = time.Since(start)
				})
				time.Sleep(5 * time.Millisecond)
			}
			callers.Wait()
		})
		slices.Sort(waits)
		return waits[len(waits)/2]
	}
	byKey := medianWait("key", 1) // the best case: no other instance competes for the lease
	for _, instances := range []int{1, 4} {
		byTag := medianWait("tag", instances)
		if t.Logf("%d instances: median wait %v by key, %v by tag", instances, byKey, byTag); byTag > 2*byKey {
			t.Error("the wait by tag is more than twice the wait by key")
		}
	}
}

func TestTags_RecoveryCostIsIndependentOfSetSize(t *testing.T) {
	w := newWorld(t)
	writer, keys := w.instance(t, tagged), bulk("k", 20) // without a bus
	for _, key := range keys {
		w.put(key, "row|"+key)
	}
	read := func(i *instance) (trips uint64) {
		i.client.Idle(t)
		before := i.client.Stats().RoundTrips
		_, err := i.GetMany(t.Context(), keys)
		mustDo(t, err)
		i.client.Idle(t)
		return i.client.Stats().RoundTrips - before
	}
	read(writer)
	running := w.instance(t, tagged, exactCounts, withHeartbeat(slowHeartbeat))
	running.awaitLive(t)
	read(running)
	mustDo(t, writer.client.InvalidateTags(t.Context(), bulk("unrelated", 99_000)...))

	for range 12 {
		i := w.instance(t, tagged, exactCounts, withHeartbeat(slowHeartbeat))
		i.awaitLive(t)
		if trips := read(i); trips != 3 || w.loads() != 1 { // the tag counter, the entries, their tags
			t.Fatalf("at startup: %d round trips and %d loads, want 3 and 1", trips, w.loads())
		}
	}

	// This invalidation is in the part of the backlog that the running instance skips.
	w.put(keys[0], newRow)
	mustDo(t, writer.client.InvalidateTags(t.Context(), keys[0]))
	running.client.MissAnything()
	changed := keys[0]
	keys = keys[1:]
	if trips := read(running); trips != 3 || w.loads() != 1 {
		t.Errorf("after a gap: %d round trips and %d loads, want 3 and 1", trips, w.loads())
	}
	running.mustGet(t, changed, newRow)
}

func TestTags_UnrelatedInvalidationsKeepLocalEntries(t *testing.T) {
	w := newWorld(t)
	i, keys := w.instance(t, tagged), bulk("k", 200)
	for _, key := range keys {
		w.put(key, "|"+strings.Join(bulk(key+"-", 200), ","))
	}
	for range 2 {
		_, err := i.GetMany(t.Context(), keys)
		mustDo(t, err)
		i.client.Idle(t)
		mustDo(t, i.client.InvalidateTags(t.Context(), bulk("unrelated", 1000)...))
	}
	if hits := i.Stats().LocalHits; hits != 200 {
		t.Errorf("%d of 200 entries stayed in the local tier", hits)
	}
}

func TestTags_FirstSyncOvertakenBySecond(t *testing.T) {
	onBothTransports(t, func(t *testing.T, valved func(*setup)) {
		w := newWorld(t)
		w.put("a", oldRow)
		w.put("b", oldRow)
		i := w.instance(t, tagged, valved, withHeartbeat(slowHeartbeat))
		i.awaitLive(t)
		sync := i.valve.after(t, func(_ context.Context, cmd redis.Cmder) bool { return holds(cmd, i.client.TagsKey()) })
		first := i.startGet(t.Context(), "a")
		sync.await(t, "the first sync")
		i.client.MissAnything()
		i.mustGet(t, "b", oldRow)
		sync.open()
		receive(t, "the first read", first).must(t, oldRow)
	})
}

// An entry appears between the read and the lease, and its tag is already invalidated.
func TestTags_RejectedEntryIsNotARedisFailure(t *testing.T) {
	onBothTransports(t, func(t *testing.T, valved func(*setup)) {
		w := newWorld(t)
		w.put("k", newRow)
		i := w.instance(t, tagged, valved, func(s *setup) { s.policy.Fallback = cache.FallbackError })
		read := i.valve.after(t, aRead)
		result := i.startGet(t.Context(), "k")
		read.await(t, "the read")
		mustDo(t, w.instance(t, tagged).Set(t.Context(), "k", oldRow))
		mustDo(t, i.client.InvalidateTags(t.Context(), "red"))
		read.open()
		receive(t, "the result", result).must(t, newRow)
	})
}

func TestTags_BacklogWithoutBusKeepsLocalEntries(t *testing.T) {
	inFakeTime(t, func(t *testing.T, _ *miniredis.Miniredis, dial func() *cache.Client) {
		rows := mustNew(t, dial(), "rows", loadText[int], cache.Policy{TTL: time.Hour}, cache.Hooks[int, string]{Tags: func(int, string) []string { return []string{"red"} }})
		mustDo(t, rows.Set(t.Context(), 1, v1))
		mustDo(t, dial().InvalidateTags(t.Context(), bulk("unrelated", 2500)...))
		time.Sleep(time.Second)
		mustDo(t, rows.Set(t.Context(), 2, v1)) // syncs the tags
		if r, err := rows.GetResult(t.Context(), 1); r.Tier != cache.TierLocal {
			t.Errorf("GetResult = %+v, %v", r, err)
		}
	})
}
