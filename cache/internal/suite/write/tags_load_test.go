package write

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
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

func TestTags_NoStaleValueWhileTagNodeIsDown(t *testing.T) {
	t.Parallel()
	cluster := redistest.StartCluster(t, "--cluster-require-full-coverage", "no")
	db, errDown := &Source{Rows: map[string]string{}}, errors.New("database is down")
	newProcess := func() *cache.Cache[string, string] {
		var s Setup
		Tagged(&s)
		rdb := cluster.Client(t, func(o *redis.ClusterOptions) { o.DialerRetries = 1 })
		client := Open(t, rdb, cache.Config{ReadBudget: 2 * time.Second, WriteBudget: Patience})
		return MustNew(t, client, "lists", db.Load, cache.Policy{TTL: time.Millisecond, StaleTTL: time.Hour}, s.Hooks)
	}
	writer := newProcess()
	tagNode, key := cluster.NodeFor(TagsKey(writer.Client())), "k"
	for cluster.NodeFor(PhysicalKey(t, writer, key)) == tagNode {
		key += "k"
	}
	WriteThrough(t, writer, key, OldRow)
	db.Fail(errDown)
	Eventually(t, "a stale value", func() bool { r, _ := writer.GetResult(t.Context(), key); return r.Stale })
	MustDo(t, writer.Client().InvalidateTags(t.Context(), "red"))
	MustDo(t, writer.Client().Close())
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
func slowInstance(t *testing.T, server *miniredis.Miniredis, db *Source, latency time.Duration) *Instance {
	s := Setup{Config: cache.Config{MaxLoads: 10}, Loader: func(ctx context.Context, keys []string) (map[string]string, error) {
		defer time.Sleep(latency)
		return db.Load(ctx, keys)
	}}
	Tagged(&s)
	WithHeartbeat(SlowHeartbeat)(&s)
	i := OpenInstance(t, DialFake(t, server), s)
	t.Cleanup(func() { MustDo(t, i.Client.Close()) })
	i.AwaitLive(t)
	return i
}

func TestTags_UnrelatedInvalidationsDoNotAffectLoadSharing(t *testing.T) {
	InFakeTime(t, func(t *testing.T, server *miniredis.Miniredis, _ func() *cache.Client) {
		db := &Source{Rows: map[string]string{"k": OldRow}}
		i := slowInstance(t, server, db, 1500*time.Millisecond)
		var callers sync.WaitGroup
		for n := range 100 {
			callers.Go(func() { i.MustGet(t, "k", OldRow) })
			callers.Go(func() {
				if rows, err := i.GetMany(t.Context(), []string{"k"}); rows["k"] != OldRow {
					t.Errorf("GetMany = %v, %v", rows, err)
				}
			})
			time.Sleep(10 * time.Millisecond)
			MustDo(t, i.Client.InvalidateTags(t.Context(), fmt.Sprint("unrelated", n)))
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
		InFakeTime(t, func(t *testing.T, server *miniredis.Miniredis, _ func() *cache.Client) {
			db := &Source{Rows: map[string]string{}}
			var fleet []*Instance
			for range instances {
				fleet = append(fleet, slowInstance(t, server, db, 100*time.Millisecond))
			}
			var callers sync.WaitGroup
			for n := range waits {
				row := fmt.Sprintf("%03d|red", n/5)
				if n%5 == 0 {
					db.Put("k", row)
					MustDo(t, InvalidationScopes[scope](t.Context(), fleet[0]))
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
	w := NewWorld(t)
	writer, keys := w.Instance(t, Tagged), Bulk("k", 20) // without a bus
	for _, key := range keys {
		w.Put(key, "row|"+key)
	}
	read := func(i *Instance) (trips uint64) {
		AwaitIdle(t, i.Client)
		before := i.Client.Stats().RoundTrips
		_, err := i.GetMany(t.Context(), keys)
		MustDo(t, err)
		AwaitIdle(t, i.Client)
		return i.Client.Stats().RoundTrips - before
	}
	read(writer)
	running := w.Instance(t, Tagged, ExactCounts, WithHeartbeat(SlowHeartbeat))
	running.AwaitLive(t)
	read(running)
	MustDo(t, writer.Client.InvalidateTags(t.Context(), Bulk("unrelated", 99_000)...))

	for range 12 {
		i := w.Instance(t, Tagged, ExactCounts, WithHeartbeat(SlowHeartbeat))
		i.AwaitLive(t)
		if trips := read(i); trips != 3 || w.Loads() != 1 { // the tag counter, the entries, their tags
			t.Fatalf("at startup: %d round trips and %d loads, want 3 and 1", trips, w.Loads())
		}
	}

	// This invalidation is in the part of the backlog that the running instance skips.
	w.Put(keys[0], NewRow)
	MustDo(t, writer.Client.InvalidateTags(t.Context(), keys[0]))
	MissAnything(running.Client)
	changed := keys[0]
	keys = keys[1:]
	if trips := read(running); trips != 3 || w.Loads() != 1 {
		t.Errorf("after a gap: %d round trips and %d loads, want 3 and 1", trips, w.Loads())
	}
	running.MustGet(t, changed, NewRow)
}

func TestTags_UnrelatedInvalidationsKeepLocalEntries(t *testing.T) {
	w := NewWorld(t)
	i, keys := w.Instance(t, Tagged), Bulk("k", 200)
	for _, key := range keys {
		w.Put(key, "|"+strings.Join(Bulk(key+"-", 200), ","))
	}
	for range 2 {
		_, err := i.GetMany(t.Context(), keys)
		MustDo(t, err)
		AwaitIdle(t, i.Client)
		MustDo(t, i.Client.InvalidateTags(t.Context(), Bulk("unrelated", 1000)...))
	}
	if hits := i.Stats().LocalHits; hits != 200 {
		t.Errorf("%d of 200 entries stayed in the local tier", hits)
	}
}

func TestTags_FirstSyncOvertakenBySecond(t *testing.T) {
	OnBothTransports(t, func(t *testing.T, valved func(*Setup)) {
		w := NewWorld(t)
		w.Put("a", OldRow)
		w.Put("b", OldRow)
		i := w.Instance(t, Tagged, valved, WithHeartbeat(SlowHeartbeat))
		i.AwaitLive(t)
		sync := i.Valve.After(t, func(_ context.Context, cmd redis.Cmder) bool { return Holds(cmd, TagsKey(i.Client)) })
		first := i.StartGet(t.Context(), "a")
		sync.Await(t, "the first sync")
		MissAnything(i.Client)
		i.MustGet(t, "b", OldRow)
		sync.Open()
		Receive(t, "the first read", first).Must(t, OldRow)
	})
}

// An entry appears between the read and the lease, and its tag is already invalidated.
func TestTags_RejectedEntryIsNotARedisFailure(t *testing.T) {
	OnBothTransports(t, func(t *testing.T, valved func(*Setup)) {
		w := NewWorld(t)
		w.Put("k", NewRow)
		i := w.Instance(t, Tagged, valved, func(s *Setup) { s.Policy.Fallback = cache.FallbackError })
		read := i.Valve.After(t, ARead)
		result := i.StartGet(t.Context(), "k")
		read.Await(t, "the read")
		MustDo(t, w.Instance(t, Tagged).Set(t.Context(), "k", OldRow))
		MustDo(t, i.Client.InvalidateTags(t.Context(), "red"))
		read.Open()
		Receive(t, "the result", result).Must(t, NewRow)
	})
}

func TestTags_BacklogWithoutBusKeepsLocalEntries(t *testing.T) {
	InFakeTime(t, func(t *testing.T, _ *miniredis.Miniredis, dial func() *cache.Client) {
		rows := MustNew(t, dial(), "rows", LoadText[int], cache.Policy{TTL: time.Hour}, cache.Hooks[int, string]{Tags: func(int, string) []string { return []string{"red"} }})
		MustDo(t, rows.Set(t.Context(), 1, V1))
		MustDo(t, dial().InvalidateTags(t.Context(), Bulk("unrelated", 2500)...))
		time.Sleep(time.Second)
		MustDo(t, rows.Set(t.Context(), 2, V1)) // syncs the tags
		if r, err := rows.GetResult(t.Context(), 1); r.Tier != cache.TierLocal {
			t.Errorf("GetResult = %+v, %v", r, err)
		}
	})
}
