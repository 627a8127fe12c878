package load

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/cachetest"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/faketime"
)

// newPaths returns a cache whose value is the path from a row to its root.
func newPaths(t *testing.T, client *cache.Client, parents map[int]int) (paths *cache.Cache[int, string]) {
	paths = MustNew(t, client, "path", func(ctx context.Context, keys []int) (map[int]string, error) {
		time.Sleep(time.Millisecond)
		var needed []int
		for _, key := range keys {
			if parent, ok := parents[key]; ok {
				needed = append(needed, parent)
			}
		}
		above, err := paths.GetMany(ctx, needed)
		rows := map[int]string{}
		for _, key := range keys {
			rows[key] = fmt.Sprint(key, above[parents[key]])
		}
		return rows, err
	}, cache.Policy{TTL: time.Hour})
	return paths
}

func TestNested_BatchesThatNeedEachOther(t *testing.T) {
	for name, c := range map[string]struct {
		parents map[int]int
		batches [][]int
		want    []string // or nil for a cycle
	}{
		"two batches":         {map[int]int{1: 2, 4: 3}, [][]int{{1, 3}, {2, 4}}, []string{"map[1:12 3:3]", "map[2:2 4:43]"}},
		"three batches":       {map[int]int{1: 4, 3: 6, 5: 2}, [][]int{{1, 2}, {3, 4}, {5, 6}}, []string{"map[1:14 2:2]", "map[3:36 4:4]", "map[5:52 6:6]"}},
		"one batch":           {map[int]int{3: 2, 2: 1}, [][]int{{1, 2, 3}}, []string{"map[1:1 2:21 3:321]"}},
		"a cycle":             {map[int]int{1: 2, 2: 1}, [][]int{{1}, {2}}, nil},
		"a cycle in a batch":  {map[int]int{1: 2, 2: 1}, [][]int{{1, 2}}, nil},
		"a cycle and batches": {map[int]int{1: 2, 2: 1}, [][]int{{1, 3}, {2, 4}}, nil},
	} {
		for _, bypass := range []bool{false, true} {
			t.Run(fmt.Sprint(name, ", bypass ", bypass), func(t *testing.T) {
				InFakeTimeInBothModes(t, func(t *testing.T, client *cache.Client) {
					paths, ctx := newPaths(t, client, c.parents), t.Context()
					if bypass {
						ctx = cache.Bypass(ctx)
					}
					var calls []func()
					for i, batch := range c.batches {
						calls = append(calls, func() {
							if rows, err := paths.GetMany(ctx, batch); c.want == nil {
								MustBe(t, err, cache.ErrNested)
							} else if fmt.Sprint(rows) != c.want[i] || err != nil {
								t.Errorf("GetMany(%v) = %v, %v", batch, rows, err)
							}
						})
					}
					Together(t, calls...)
				})
			})
		}
	}
}

func TestNested_FetchClosuresThatReadEachOther(t *testing.T) {
	for _, cycle := range []bool{false, true} {
		InFakeTimeInBothModes(t, func(t *testing.T, client *cache.Client) {
			c := MustNew[int, int](t, client, "fetched", nil, cache.Policy{TTL: time.Hour})
			var fetch func(ctx context.Context, key int, inner bool) (int, error)
			fetch = func(ctx context.Context, key int, inner bool) (int, error) {
				return c.Fetch(ctx, key, func(ctx context.Context) (_ int, err error) {
					if time.Sleep(time.Millisecond); cycle || !inner {
						_, err = fetch(ctx, 1-key, true)
					}
					return key, err
				})
			}
			read := func(key int) func() {
				return func() {
					if v, err := fetch(t.Context(), key, false); errors.Is(err, cache.ErrNested) != cycle || !cycle && (v != key || err != nil) {
						t.Errorf("cycle %v: Fetch(%d) = %v, %v", cycle, key, v, err)
					}
				}
			}
			Together(t, read(0), read(1))
		})
	}
}

func TestNested_LoadersShareALoadWithoutACycle(t *testing.T) {
	InFakeTimeInBothModes(t, func(t *testing.T, client *cache.Client) {
		parents := map[int]int{}
		for _, key := range Numbers(1, 21) {
			parents[key] = 100
		}
		paths := newPaths(t, client, parents)
		var calls []func()
		for key := range parents {
			calls = append(calls, func() {
				(<-Start(func() (string, error) { return paths.Get(t.Context(), key) })).Must(t, fmt.Sprint(key, "100"))
			})
		}
		if Together(t, calls...); paths.Stats().Loads != 21 {
			t.Errorf("%d loads of 21 keys", paths.Stats().Loads)
		}
	})
}

func TestNested_OneBatchLoadsEachKeyAtMostTwice(t *testing.T) {
	for _, cycle := range []bool{false, true} {
		InFakeTimeInBothModes(t, func(t *testing.T, client *cache.Client) {
			var c *cache.Cache[int, string]
			c = MustNew(t, client, "graph", func(ctx context.Context, keys []int) (map[int]string, error) {
				needed := Numbers(0, slices.Max(keys)) // every earlier key
				if cycle {
					needed = Numbers(0, 30)
				}
				if _, err := c.GetMany(ctx, needed); err != nil {
					return nil, err
				}
				return LoadText(ctx, keys)
			}, cache.Policy{TTL: time.Hour})
			if _, err := c.GetMany(t.Context(), Numbers(0, 30)); errors.Is(err, cache.ErrNested) != cycle || !cycle && err != nil || c.Stats().Loads > 60 {
				t.Errorf("cycle %v: %d loads of 30 keys, %v", cycle, c.Stats().Loads, err)
			}
		})
	}
}

// countingContext counts the lookups of one key that reach it.
type countingContext struct {
	context.Context
	lookups atomic.Int64
}

func (c *countingContext) Value(key any) any {
	if key == (tenantKey{}) {
		c.lookups.Add(1)
	}
	return c.Context.Value(key)
}

func TestNested_ContextLookupIsLinearInDepth(t *testing.T) {
	InFakeTimeInBothModes(t, func(t *testing.T, client *cache.Client) {
		var c *cache.Cache[int, bool]
		c = MustNew(t, client, "chain", cache.Single(func(ctx context.Context, depth int) (bool, error) {
			if depth == 0 {
				return ctx.Value(tenantKey{}) != nil, nil
			}
			return c.Get(ctx, depth-1)
		}), cache.Policy{TTL: time.Hour})
		ctx := &countingContext{Context: t.Context()}
		if _, err := c.Get(ctx, 12); err != nil || ctx.lookups.Load() != 1 {
			t.Errorf("one lookup searched the caller's context %d times: %v", ctx.lookups.Load(), err)
		}
	})
}

// Key 3 grants access, and 1 and 2 inherit it through 4. The checks that run within the check of 1 must skip that key, so
// their results are wrong for any other caller, whenever it arrives.
func TestNested_TrackedLoaderMaySkipACycle(t *testing.T) {
	const trip = 10 * time.Millisecond
	parents := map[int][]int{1: {2, 3}, 2: {4}, 4: {1}}
	for delay := trip / 2; delay < 12*trip; delay += trip {
		synctest.Test(t, func(t *testing.T) {
			client := Must(cache.Open(faketime.Distant(t, cachetest.NewRedis(t).Client(), trip), cache.Config{}))
			defer client.Close()
			var c *cache.Cache[int, bool]
			c = Must(cache.New(client, "allowed", cache.Single(func(ctx context.Context, key int) (bool, error) {
				time.Sleep(trip)
				for _, parent := range parents[key] {
					if allowed, err := c.Get(ctx, parent); allowed || err != nil && !errors.Is(err, cache.ErrNested) {
						return allowed, err
					}
				}
				return key == 3, nil
			}), cache.Policy{TTL: time.Hour, TrackDependencies: true}))
			check := func(key int) {
				if allowed, err := c.Get(t.Context(), key); !allowed || err != nil {
					t.Errorf("key %d, requested %v after key 1: %v, %v", key, delay, allowed, err)
				}
			}
			check(3)
			time.Sleep(time.Second)
			var calls sync.WaitGroup
			calls.Go(func() { check(1) })
			time.Sleep(delay)
			calls.Go(func() { check(2) })
			calls.Go(func() { check(4) })
			calls.Wait()
			check(2)
		})
	}
}

type tenantKey struct{}
