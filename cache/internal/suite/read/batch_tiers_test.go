package read

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// batchWants checks that a result has the found keys at one version, and an error for the failed ones.
func batchWants(t testing.TB, what string, all map[string]Record, err error, version int, found []string, failed ...string) {
	t.Helper()
	if len(all) != len(found) {
		t.Errorf("%s: %d rows, want %d", what, len(all), len(found))
	}
	for _, key := range found {
		if all[key] != (Record{Key: key, Version: version}) {
			t.Errorf("%s: %s is %v, want version %d", what, key, all[key], version)
		}
	}
	var byKey *cache.KeyErrors[string]
	if errors.As(err, &byKey) != (len(failed) > 0) || (err == nil) != (len(failed) == 0) {
		t.Fatalf("%s: the error %v, want one of the keys %q", what, err, failed)
	}
	if byKey != nil && !slices.Equal(slices.Sorted(maps.Keys(byKey.ByKey)), failed) {
		t.Errorf("%s: the error %v, want one of the keys %q", what, err, failed)
	}
}

// batchFails returns a loader that fails only for the given keys.
func batchFails(source *Records, bad ...string) cache.Loader[string, Record] {
	return func(ctx context.Context, keys []string) (map[string]Record, error) {
		rows, err := source.Load(ctx, keys)
		failed := map[string]error{}
		for _, key := range keys {
			if slices.Contains(bad, key) {
				failed[key] = ErrDatabase
				delete(rows, key)
			}
		}
		if err == nil && len(failed) > 0 {
			err = &cache.KeyErrors[string]{ByKey: failed}
		}
		return rows, err
	}
}

// batchJoined waits until n more callers have joined a flight.
func batchJoined[V any](t testing.TB, rows *cache.Cache[string, V], n uint64) {
	t.Helper()
	Eventually(t, fmt.Sprintf("%d joined", n), func() bool { return rows.Stats().Joined == n })
}

func permutations(n int) (all [][]int) {
	if n == 0 {
		return [][]int{nil}
	}
	for _, shorter := range permutations(n - 1) {
		for at := range n {
			all = append(all, slices.Insert(slices.Clone(shorter), at, n-1))
		}
	}
	return all
}

// The result of a batch must not depend on the order of its keys or on the tiers that hold them. The map
// contains the values that were found, and the error names the keys that failed.
func TestGetMany_CompleteForAnyKeyOrderAndTier(t *testing.T) {
	redistest.Slow(t)
	namespace, ctx := NewNamespace(t), t.Context()
	policy := cache.Policy{TTL: time.Hour, LocalTTL: time.Hour, NegativeTTL: time.Hour, LocalEntries: 10_000}
	source := NewRecords()
	var bad []string
	for n := range 120 {
		for i := range 5 {
			source.Write(fmt.Sprintf("%d-%d", i, n), min(1, i+1))
		}
		source.Write(fmt.Sprintf("3-%d", n), 0)
		bad = append(bad, fmt.Sprintf("5-%d", n))
	}
	in := OpenPeer(t, namespace)
	other := NewCache(t, OpenPeer(t, namespace), source.Load, policy)
	rows := NewCache(t, in, batchFails(source, bad...), policy)
	for n, order := range permutations(5) {
		key := func(i int) string { return fmt.Sprintf("%d-%d", i, n) }
		keys := make([]string, 5)
		for at, i := range order {
			keys[at] = key(i)
		}
		keys = slices.Insert(keys, n%6, key(5)) // fails
		seed := []string{key(0), key(1), key(3)}
		if _, err := other.GetMany(ctx, seed); err != nil {
			t.Fatal(err)
		}
		near := []string{key(0)} // the others are only in Redis
		if n%2 == 0 {
			near = append(near, key(3))
		}
		if _, err := rows.GetMany(ctx, near); err != nil {
			t.Fatal(err)
		}
		gate, joined, loads := NewGate(t), rows.Stats().Joined, rows.Stats().Loads
		flying := Start(func() (Record, error) {
			return rows.Fetch(ctx, key(4), func(ctx context.Context) (Record, error) { return Record{Key: key(4), Version: 1}, gate.Pass(ctx) })
		})
		gate.Await(t, "a load of another caller")
		many := Start(func() (map[string]Record, error) { return rows.GetMany(ctx, keys) })
		batchJoined(t, rows, joined+1)
		gate.Open()
		a := Receive(t, "a call returns", many)
		batchWants(t, fmt.Sprint("order ", keys), a.Value, a.Err, 1, []string{key(0), key(1), key(2), key(4)}, key(5))
		if a := Receive(t, "a call returns", flying); a.Err != nil {
			t.Error(a)
		}
		if n := rows.Stats().Loads - loads; n != 3 {
			t.Errorf("order %q: %d loads, want the other caller's, one for the uncached key and one that fails", keys, n)
		}
	}
}

// Entries that are written in a batch could otherwise stay in Redis forever, so each must have its own TTL.
func TestBatch_EveryEntryHasATTL_Long(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	server := redistest.Start(t) // dedicated, because its connections are killed
	keys, absent := BatchNames(1, 400), BatchNames(401, 500)
	source, ctx := NewRecords(keys...), t.Context()
	in := OpenPeerOn(t, server, server.Prefix(t))
	rows := NewCache(t, in, source.Load, cache.Policy{TTL: time.Hour, NegativeTTL: time.Minute, LocalTTL: cache.Off})
	all := append(slices.Clone(keys), absent...)
	// check returns how many of the keys are in Redis, and verifies that each has a TTL.
	check := func(what string, keys []string, longest time.Duration) (there int) {
		t.Helper()
		AwaitIdle(t, in.Client)
		pipe, replies := server.Admin().Pipeline(), make([]*redis.Cmd, len(keys))
		for i, key := range keys {
			replies[i] = pipe.Do(ctx, "pttl", PhysicalKey(t, rows, key))
		}
		if _, err := pipe.Exec(ctx); err != nil {
			t.Fatal(err)
		}
		for i, reply := range replies {
			switch ms, err := reply.Int64(); {
			case err != nil:
				t.Fatal(err)
			case ms == -1 || ms > longest.Milliseconds():
				t.Fatalf("%s: %s lives for %d ms", what, keys[i], ms)
			case ms > longest.Milliseconds()*8/10: // not a lease
				there++
			}
		}
		return there
	}
	writes := map[string]func() error{
		"GetMany": func() error { _, err := rows.GetMany(ctx, all); return err },
		"SetMany": func() error {
			values := map[string]Record{}
			for _, key := range keys {
				values[key] = Record{Key: key, Version: 1}
			}
			return rows.SetMany(ctx, values)
		},
	}
	for name, write := range writes {
		if err := errors.Join(rows.Invalidate(ctx, all...), write()); err != nil {
			t.Fatal(err)
		}
		life := time.Hour
		if name == "SetMany" {
			life = rows.Client().Config().DegradedTTL
		}
		if n := check(name, keys, life); n != len(keys) {
			t.Errorf("%s: Redis has %d of %d rows", name, n, len(keys))
		}
		if n := check(name, absent, time.Minute); name == "GetMany" && n != len(absent) {
			t.Errorf("%s: Redis has %d negative entries, want %d", name, n, len(absent))
		}
		if err := rows.Invalidate(ctx, all...); err != nil {
			t.Fatal(err)
		}
		LoadFillScripts(t, server)
		_, trips := in.Sent(t, func() { _ = write() })
		if trips > 4 { // a slow read is repeated
			t.Errorf("%s: %d round trips, want one for each of reads, leases and fills", name, trips)
		}
		for round := range 12 { // Kill the connections during a batch.
			Eventually(t, "the keys are deleted", func() bool { return rows.Invalidate(ctx, all...) == nil })
			AwaitIdle(t, in.Client)
			trips := in.Stats().RoundTrips
			written := Start(func() (struct{}, error) { return struct{}{}, write() })
			Eventually(t, "a trip begins", func() bool { return in.Stats().RoundTrips > trips+uint64(round%3) || len(written) > 0 })
			server.KillClients(t, "normal")
			if a := Receive(t, "a call returns", written); a.Err != nil && name == "GetMany" {
				t.Error(a.Err)
			}
			check(name+", killed", keys, time.Hour)
			check(name+", killed", absent, time.Minute)
		}
	}
}

// Two concurrent batches must not load their common keys twice, and sharing those loads must not deadlock.
func TestGetMany_OverlappingBatchesShareLoads(t *testing.T) {
	redistest.Slow(t)
	w, ctx := NewWorld(t), t.Context()
	var mu sync.Mutex
	loads := map[string]int{}
	i := w.Instance(t, func(s *Setup) {
		s.Loader = func(ctx context.Context, keys []string) (map[string]string, error) {
			mu.Lock()
			for _, key := range keys {
				loads[key]++
			}
			mu.Unlock()
			return w.Load(ctx, keys)
		}
	})
	all := BatchNames(1, 151)
	for _, key := range all {
		w.Put(key, key)
	}
	gates := []*Gate{w.Hold(t), w.Hold(t), w.Hold(t)}
	many := func(keys ...string) <-chan Answer[map[string]string] {
		return Start(func() (map[string]string, error) { return i.GetMany(ctx, keys) })
	}
	took := func(answers <-chan Answer[map[string]string], keys ...string) {
		t.Helper()
		a := Receive(t, "a call returns", answers)
		if a.Err != nil || len(a.Value) != len(keys) {
			t.Errorf("%d rows of %d, %v", len(a.Value), len(keys), a.Err)
		}
		for _, key := range keys {
			if a.Value[key] != key {
				t.Errorf("%s is %q", key, a.Value[key])
			}
		}
	}
	first := many(all[:100]...)
	gates[0].Await(t, "the load of the first")
	second := many(all[49:150]...)
	gates[1].Await(t, "the load of the second")
	inFirst, inSecond := i.StartGet(ctx, all[74]), i.StartGet(ctx, all[119])
	batchJoined(t, i.Cache, 51+2)
	third := many(all[74], all[119], all[150])
	gates[2].Await(t, "the load of the third")
	gates[0].Open() // releases the callers that wait only for its keys
	took(first, all[:100]...)
	Receive(t, "the key of the first", inFirst).Must(t, all[74])
	gates[1].Open()
	took(second, all[49:150]...)
	Receive(t, "the key of the second", inSecond).Must(t, all[119])
	select {
	case a := <-third:
		t.Errorf("the third returned %v before its own load", a)
	default:
	}
	gates[2].Open()
	took(third, all[74], all[119], all[150])
	for _, key := range all {
		if loads[key] != 1 {
			t.Errorf("%s was loaded %d times", key, loads[key])
		}
	}

	// Batches that wait for each other's keys, in every order.
	var callers sync.WaitGroup
	for n := range 8 {
		callers.Go(func() {
			random := rand.New(rand.NewPCG(uint64(n), 63))
			for range 125 {
				var keys []string
				for _, at := range random.Perm(20)[:8] {
					keys = append(keys, all[at])
				}
				if err := i.Invalidate(ctx, keys[0], keys[1]); err != nil {
					t.Error(err)
				}
				ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
				if got, err := i.GetMany(ctx, keys); err != nil || len(got) != 8 || got[keys[7]] != keys[7] {
					t.Errorf("%v, %v", got, err)
				}
				cancel()
			}
		})
	}
	callers.Wait()
}
