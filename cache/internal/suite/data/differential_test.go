package data

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/cachetest"
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

const quickDifferentialSeeds = 4

var differentialSeeds = flag.Int("differential.seeds", 40, "number of call sequences that compare OpenLocal with Redis")

// TestOpenLocal_MatchesRedis runs the same random calls, with random options and hooks, against both kinds
// of client. It compares the results and the loader calls.
func TestOpenLocal_MatchesRedis(t *testing.T) { compareOpenLocal(t, 0, quickDifferentialSeeds) }

func TestOpenLocal_MatchesRedis_Long(t *testing.T) {
	compareOpenLocal(t, quickDifferentialSeeds, uint64(*differentialSeeds))
}

func compareOpenLocal(t *testing.T, from, to uint64) {
	for seed := from; seed < to; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			var logs [2][]string
			for i, local := range []bool{false, true} {
				synctest.Test(t, func(t *testing.T) { logs[i] = runCalls(t, seed, local) })
			}
			for i, withRedis := range logs[0] {
				if withRedis != logs[1][i] {
					t.Fatalf("after\n%s\nRedis:     %s\nOpenLocal: %s", strings.Join(logs[0][:i], "\n"), withRedis, logs[1][i])
				}
			}
		})
	}
}

type item struct {
	Version uint64
	Name    string // the secondary key and the tag
	Padding string
	Recent  bool // the result of RecentlyInvalidated
}

func (v item) String() string {
	return fmt.Sprintf("%d/%s/%d/%v", v.Version, v.Name, len(v.Padding), v.Recent)
}

func pick[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }

// Calls happen at whole seconds, and all durations end between two of them. The documented margin of 10 ms by
// which a local copy expires before its Redis entry then makes no difference.
func randomPolicy(r *rand.Rand) cache.Policy {
	const ms = time.Millisecond
	p := cache.Policy{
		TTL: 8_300 * ms, Jitter: cache.Off, LocalEntries: 1000,
		LocalTTL:      pick(r, 0, 2_500*ms, cache.Off),
		NegativeTTL:   pick(r, 0, 1_500*ms, 20_500*ms, cache.Off),
		StaleTTL:      pick(r, 0, 16_600*ms),
		RetryAfter:    pick(r, 500*ms, 3_500*ms),
		ReplicaLag:    pick(r, 0, 0, 2_500*ms),
		MaxValueBytes: pick[int64](r, 0, 200),
		CompressAbove: pick[int64](r, 0, 100),
		Schema:        pick[uint16](r, 0, 2),
		LeaseWait:     pick[time.Duration](r, 0, cache.Off),
		Fallback:      pick(r, cache.FallbackLoader, cache.FallbackError),
	}
	p.HashKeys = r.IntN(4) == 0
	if refresh := r.IntN(3) == 0; refresh && p.LocalTTL != cache.Off {
		p.RefreshAfter = 0.55
	}
	if soft := r.IntN(2) == 0; soft && p.StaleTTL != 0 {
		p.SoftTimeout, p.Fallback = 300*ms, cache.FallbackStale
	}
	p.Mode = pick(r, "", "", "", "", "", cache.ModeOff)
	return p
}

var errNoItem = errors.New("no such item")

func randomHooks(r *rand.Rand, policy cache.Policy) (hooks cache.Hooks[int, item], names []string) {
	use := func(name string) bool {
		if r.IntN(2) == 0 {
			return false
		}
		names = append(names, name)
		return true
	}
	if use("Key") {
		hooks.Key = func(dst []byte, key int) ([]byte, error) { return fmt.Appendf(dst, "item-%d", key), nil }
	}
	if use("Normalize") {
		hooks.Normalize = func(key int) int { return min(key, 2) } // the keys of the batches stay distinct
	}
	if use("Codec") {
		hooks.Codec = cache.NewCodec[item]("json", json.Marshal, json.Unmarshal)
	}
	if use("Version") {
		hooks.Version = func(v item) uint64 { return v.Version }
	}
	if use("Clone") {
		hooks.Clone = func(v item) item { return v }
	}
	if use("TTLFor") {
		short := 5 * time.Millisecond
		if policy.RefreshAfter != 0 || policy.StaleTTL != 0 { // within the margin, these depend on a local copy
			short = time.Hour
		}
		hooks.TTLFor = func(_ int, v item) time.Duration {
			return []time.Duration{time.Hour, 4_150 * time.Millisecond, short, time.Hour, 0}[v.Version%5]
		}
	}
	if use("ExpiresAt") {
		hooks.ExpiresAt = func(_ int, v item) time.Time {
			return []time.Time{{}, time.Now().Add(6_200 * time.Millisecond), time.Now().Add(-time.Second)}[v.Version%3]
		}
	}
	if use("Tags") {
		hooks.Tags = func(_ int, v item) []string { return []string{"name " + v.Name} }
	}
	if use("Cost") {
		hooks.Cost = func(v item) int64 { return int64(100 + len(v.Padding)) }
	}
	if use("NotFound") {
		hooks.NotFound = func(err error) bool { return err == errNoItem }
	}
	if use("NotFoundError") {
		hooks.NotFoundError = errNoItem
	}
	if use("BackgroundContext") {
		hooks.BackgroundContext = func(ctx context.Context, _ int) context.Context { return ctx }
	}
	return hooks, names
}

// itemTable is a database that counts its queries.
type itemTable struct {
	mu      sync.Mutex
	rows    map[int]item
	missing error
	down    bool
	queries int
}

func (db *itemTable) change(f func()) {
	db.mu.Lock()
	defer db.mu.Unlock()
	f()
}

func (db *itemTable) load(ctx context.Context, key int) (item, error) {
	db.mu.Lock()
	defer db.mu.Unlock()
	db.queries++
	switch row, ok := db.rows[key]; {
	case db.down:
		return item{}, errors.New("database is down")
	case ok:
		row.Recent = cache.RecentlyInvalidated(ctx)
		return row, nil
	}
	return item{}, db.missing
}

func (db *itemTable) find(_ context.Context, name string) (int, error) {
	db.mu.Lock()
	defer db.mu.Unlock()
	db.queries++
	for key := range itemKeys {
		if db.rows[key].Name == name && !db.down {
			return key, nil
		}
	}
	return 0, db.missing
}

const itemKeys = 3

func runCalls(t *testing.T, seed uint64, local bool) (log []string) {
	r, ctx := rand.New(rand.NewPCG(seed, 0)), t.Context()
	policy := randomPolicy(r)
	hooks, names := randomHooks(r, policy)
	db := &itemTable{rows: map[int]item{}, missing: cache.ErrNotFound}
	if hooks.NotFound != nil || hooks.NotFoundError != nil {
		db.missing = errNoItem
	}
	var loader cache.Loader[int, item]
	if r.IntN(2) == 0 {
		loader = cache.Single(db.load)
	}
	log = append(log, fmt.Sprintf("%+v, hooks %v, loader %v", policy, names, loader != nil))

	config := cache.Config{DegradedTTL: 5_400 * time.Millisecond}
	var client *cache.Client
	if local {
		client = Must(cache.OpenLocal(config))
		defer client.Close()
	} else {
		client = cachetest.NewRedis(t).Open(config)
	}
	c := MustNew(t, client, "item", loader, policy, hooks)
	byName, _ := cache.NewIndex(c, "name", db.find, func(v item) string { return v.Name }) // nil without a loader
	MustDo(t, client.InvalidateAllTags(ctx))                                               // a new tag set counts as a recent invalidation
	time.Sleep(time.Minute)

	for range 150 {
		key, name := r.IntN(itemKeys), pick(r, "a", "b", "c")
		value := item{Version: uint64(r.IntN(10)), Name: name, Padding: strings.Repeat("x", pick(r, 0, 0, 0, 100, 300))}
		mode, callCtx, finish := pick(r, "", "", "", "", "", "", "consistent", "consistent", "bypass", "tx"), ctx, func() error { return nil }
		switch mode {
		case "consistent":
			callCtx = cache.Consistent(ctx)
		case "bypass":
			callCtx = cache.Bypass(ctx)
		case "tx":
			callCtx, finish = cache.InTx(ctx)
		}
		var result any
		var err error
		op := pick(r, "get", "get", "get", "get", "get many", "get cached", "fetch", "index", "set", "set", "set many", "update", "failed update",
			"add", "replace", "extend", "take",
			"invalidate", "invalidate all", "invalidate tag", "invalidate all tags", "put row", "put row", "delete row", "toggle database", "sleep", "sleep", "sleep")
		switch op {
		case "get":
			var got cache.Result[item]
			got, err = c.GetResult(callCtx, key)
			result = fmt.Sprint(got.Value, " stale ", got.Stale)
		case "get many":
			result, err = c.GetMany(callCtx, []int{0, 1, 2})
		case "get cached":
			result, err = c.GetCached(callCtx, key)
		case "fetch":
			result, err = c.Fetch(callCtx, key, func(ctx context.Context) (item, error) { return db.load(ctx, key) })
		case "index":
			if byName != nil && policy.RefreshAfter == 0 { // a refresh would race with the rest of the lookup
				result, err = byName.Get(callCtx, name)
			}
		case "set":
			err = c.Set(callCtx, key, value)
		case "set many":
			err = c.SetMany(callCtx, map[int]item{0: value, 2: value})
		case "add":
			result, err = c.Add(callCtx, key, value)
		case "replace":
			result, err = c.Replace(callCtx, key, value)
		case "extend":
			result, err = c.Extend(callCtx, key, time.Now().Add(pick(r, -time.Second, policy.TTL/3, policy.TTL/2)))
		case "take":
			result, err = c.Take(callCtx, key)
		case "update", "failed update":
			var before string
			result, err = c.Update(callCtx, key, func(ctx context.Context) (item, error) {
				before = fmt.Sprint(c.Get(ctx, key))
				synctest.Wait()
				if op != "update" {
					return item{}, errors.New("write failed")
				}
				db.change(func() { db.rows[key] = value })
				return value, nil
			})
			result = fmt.Sprint(result, " after ", before)
		case "invalidate":
			err = c.Invalidate(callCtx, key)
		case "invalidate all":
			err = c.InvalidateAll(callCtx)
		case "invalidate tag":
			err = client.InvalidateTags(callCtx, "name "+name)
		case "invalidate all tags":
			err = client.InvalidateAllTags(callCtx)
		case "put row":
			db.change(func() { db.rows[key] = value })
		case "delete row":
			db.change(func() { delete(db.rows, key) })
		case "toggle database":
			db.change(func() { db.down = !db.down && key == 0 })
		case "sleep":
			seconds := pick(r, 1, 1, 2, 3, 5, 9)
			result = seconds
			time.Sleep(time.Until(time.Now().Truncate(time.Second).Add(time.Duration(seconds) * time.Second)))
		}
		err = cmp.Or(err, finish())
		time.Sleep(1300 * time.Microsecond) // also ends the background work
		db.change(func() {
			log = append(log, fmt.Sprintf("%s %s (%d, %v) = %v, %v; %d queries", mode, op, key, value, result, err, db.queries))
			db.queries = 0
		})
	}
	return log
}
