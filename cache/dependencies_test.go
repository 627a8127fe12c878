package cache_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// tracked is a cache with Policy.TrackDependencies that counts its loads.
type tracked struct {
	*instance
	loads atomic.Int64
}

// track adds a tracked cache to the client of an instance.
func track(t testing.TB, i *instance, name string, load func(context.Context, string) (string, error), change ...func(*setup)) *tracked {
	t.Helper()
	s, outer := setup{policy: cache.Policy{TTL: 10 * time.Minute, LocalEntries: testEntries, TrackDependencies: true}}, new(tracked)
	for _, c := range change {
		c(&s)
	}
	c, err := cache.New(i.client, name, cache.Single(func(ctx context.Context, key string) (string, error) {
		outer.loads.Add(1)
		return load(ctx, key)
	}), s.policy, s.hooks)
	mustDo(t, err)
	outer.instance = &instance{Cache: c, client: i.client, rdb: i.rdb}
	return outer
}

// joinRows builds a page whose key lists its rows.
func (i *instance) joinRows(ctx context.Context, page string) (string, error) {
	keys := strings.Split(page, ",")
	rows, err := i.GetMany(ctx, keys)
	for n, key := range keys {
		keys[n] = rows[key]
	}
	return strings.Join(keys, ","), err
}

// expect checks a read, and waits for its fill and for the messages that are on their way.
func (c *tracked) expect(t *testing.T, key, want string, tier cache.Tier) {
	t.Helper()
	synctest.Wait()
	c.mustGetFrom(t, key, want, tier)
	synctest.Wait()
}

// liveInstance returns an instance whose bus has subscribed.
func (w *world) liveInstance(t *testing.T, change ...func(*setup)) *instance {
	i := w.instance(t, append(change, func(s *setup) { s.config.Heartbeat = 500 * time.Millisecond })...)
	synctest.Wait()
	return i
}

func TestDependencies_OuterEntriesFollowEveryKindOfInvalidation(t *testing.T) {
	for name, invalidate := range invalidationScopes {
		for _, local := range []bool{false, true} {
			t.Run(fmt.Sprint(name, ", OpenLocal ", local), func(t *testing.T) {
				inFakeWorld(t, func(t *testing.T, w *world) {
					open := func() (rows *instance, top *tracked) {
						rows = w.liveInstance(t, tagged, func(s *setup) { s.local = local })
						top = track(t, rows, "level 1", rows.Get)
						for level := 2; level <= 6; level++ {
							top = track(t, rows, fmt.Sprint("level ", level), top.Get)
						}
						return rows, top
					}
					w.put("k", oldRow)
					writer, top := open()
					top.expect(t, "k", oldRow, cache.TierLoader)
					if !local {
						writer = w.liveInstance(t, tagged) // it does not know the outer caches
						_, top = open()
						top.expect(t, "k", oldRow, cache.TierRedis)
					}
					top.expect(t, "k", oldRow, cache.TierLocal)
					w.put("k", newRow)
					mustDo(t, invalidate(t.Context(), writer))
					top.expect(t, "k", newRow, cache.TierLoader)
					top.expect(t, "k", newRow, cache.TierLocal)
				})
			})
		}
	}
}

func TestDependencies_ChangeAffectsOnlyThePagesThatReadTheRow(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		w.put("a", v0)
		w.put("b", v0)
		rows := w.liveInstance(t)
		pages := track(t, rows, "pages", rows.joinRows)
		_, err := pages.GetMany(t.Context(), []string{"a,b", "b,missing"})
		mustDo(t, err)
		w.put("missing", v1)
		synctest.Wait()
		mustDo(t, rows.Invalidate(t.Context(), "missing"))
		pages.expect(t, "a,b", v0+","+v0, cache.TierLocal)
		pages.expect(t, "b,missing", v0+","+v1, cache.TierLoader)

		mustDo(t, rows.Invalidate(t.Context(), "a"))
		rows.mustGet(t, "a", v0)
		pages.expect(t, "a,b", v0+","+v0, cache.TierLocal) // the row was reloaded with the same value
	})
}

func TestDependencies_AbsencesAreDependenciesToo(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		rows := w.liveInstance(t)
		flags := mustNew[string, string](t, rows.client, "flags", nil, cache.Policy{TTL: time.Hour})
		outer := track(t, rows, "outer", func(ctx context.Context, key string) (string, error) {
			if flag, err := flags.Get(ctx, key); !errors.Is(err, cache.ErrNotCached) {
				return flag, err
			}
			return rows.Get(ctx, key)
		})
		for range 3 {
			_, err := outer.Get(t.Context(), "k")
			mustBe(t, err, cache.ErrNotFound)
			synctest.Wait()
			rows.client.DropLocal()
		}
		if n := outer.loads.Load(); n != 1 {
			t.Errorf("%d loads of a missing row", n)
		}
		w.put("k", v0)
		mustDo(t, rows.Invalidate(t.Context(), "k"))
		outer.expect(t, "k", v0, cache.TierLoader)
		mustDo(t, flags.Set(t.Context(), "k", v1))
		outer.expect(t, "k", v1, cache.TierLoader)
	})
}

// The middle entry is reloaded with the same value, but from another row.
func TestDependencies_InnerEntryWithNewDependenciesIsAChange(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		w.put("a", v0)
		w.put("b", v0)
		rows, target := w.liveInstance(t), "a"
		middle := track(t, rows, "middle", func(ctx context.Context, _ string) (string, error) { return rows.Get(ctx, target) })
		outer := track(t, rows, "outer", middle.Get)
		outer.expect(t, "k", v0, cache.TierLoader)
		target = "b"
		mustDo(t, middle.Invalidate(t.Context(), "k"))
		middle.expect(t, "k", v0, cache.TierLoader)
		w.put("b", v1)
		mustDo(t, rows.Invalidate(t.Context(), "b"))
		outer.expect(t, "k", v1, cache.TierLoader)
	})
}

func TestDependencies_IndexLookupFollowsAnyInvalidationOfItsRow(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		w.put("1", "ada|deleted soon")
		w.put("2", "ada|new")
		var log redistest.Log
		rows, owner := w.liveInstance(t, func(s *setup) { s.config.Logger = slog.New(slog.NewTextHandler(&log, nil)) }), "1"
		byName, err := cache.NewIndex(rows.Cache, "name", func(_ context.Context, name string) (string, error) {
			if name != "ada" {
				return "", cache.ErrNotFound
			}
			return owner, nil
		}, func(row string) string { return strings.Split(row, "|")[0] })
		mustDo(t, err)
		outer := track(t, rows, "outer", byName.Get)
		outer.expect(t, "ada", "ada|deleted soon", cache.TierLoader)
		outer.expect(t, "ada", "ada|deleted soon", cache.TierLocal)
		owner = "2"
		mustDo(t, rows.Invalidate(t.Context(), "1"))
		rows.mustGet(t, "1", "ada|deleted soon")
		outer.expect(t, "ada", "ada|new", cache.TierLoader)

		_, err = track(t, rows, "outermost", outer.Get).Get(t.Context(), "nobody")
		if mustBe(t, err, cache.ErrNotFound); outer.Stats().Untrackable != 1 {
			t.Error("a failed lookup was cached")
		}
		if log.Count("cannot be tracked") != 1 || log.Count("has no row for a key") != 1 {
			t.Errorf("want one warning, which names the index: %s", &log)
		}
	})
}

func TestDependencies_FetchAndEntriesOfTheSameCache(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		w.put("root", v0)
		i := w.liveInstance(t, withoutLoader, func(s *setup) { s.policy.TrackDependencies = true })
		var fetch func(ctx context.Context, depth int) (string, error)
		fetch = func(ctx context.Context, depth int) (string, error) {
			return i.Fetch(ctx, fmt.Sprint(depth), func(ctx context.Context) (string, error) {
				if depth > 0 {
					return fetch(ctx, depth-1)
				}
				rows, err := w.load(ctx, []string{"root"})
				return rows["root"], err
			})
		}
		for _, want := range []string{v0, v1} {
			if got, err := fetch(t.Context(), 10); got != want || err != nil {
				t.Errorf("Fetch = %q, %v; want %s", got, err, want)
			}
			synctest.Wait()
			i.mustGetFrom(t, "10", want, cache.TierLocal)
			w.put("root", v1)
			mustDo(t, i.Invalidate(t.Context(), "0"))
		}
	})
}

func TestDependencies_ConsistentReadVerifiesInRedis(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		w.put("k", v0)
		rows, writer := w.instance(t), w.instance(t) // neither has a bus
		pages := track(t, rows, "pages", rows.Get)
		pages.expect(t, "k", v0, cache.TierLoader)
		w.put("k", v1)
		mustDo(t, writer.Invalidate(t.Context(), "k"))
		pages.expect(t, "k", v0, cache.TierLocal)

		// This page is built from the old local copy. It is stored, but no other process accepts it.
		other := track(t, rows, "other", rows.Get)
		other.expect(t, "k", v0, cache.TierLoader)
		track(t, writer, "other", writer.Get).expect(t, "k", v1, cache.TierLoader)

		(<-pages.startGet(cache.Consistent(t.Context()), "k")).must(t, v1)
	})
}

func TestDependencies_CallerDoesNotShareALoadWhoseRowWasInvalidated(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		w.put("k", v0)
		rows, hold := w.liveInstance(t), newGate(t)
		pages := track(t, rows, "pages", func(ctx context.Context, key string) (string, error) {
			row, err := rows.Get(ctx, key)
			if row == v0 {
				err = hold.pass(ctx)
			}
			return row, err
		})
		first := pages.startGet(t.Context(), "k")
		hold.await(t, "the load")
		w.put("k", v1)
		mustDo(t, rows.Invalidate(t.Context(), "k"))
		second := pages.startGet(t.Context(), "k")
		synctest.Wait()
		hold.open()
		(<-first).must(t, v0)
		(<-second).must(t, v1)
	})
}

func TestDependencies_OuterEntryEndsWithTheInnerOne(t *testing.T) {
	for _, local := range []bool{false, true} {
		inFakeWorld(t, func(t *testing.T, w *world) {
			w.put("k", v0)
			rows := w.liveInstance(t, func(s *setup) { s.policy.TTL, s.local = 5*time.Second, local })
			pages := track(t, rows, "pages", rows.Get)
			pages.expect(t, "k", v0, cache.TierLoader)
			w.put("k", v1)
			time.Sleep(5 * time.Second)
			pages.expect(t, "k", v1, cache.TierLoader)
		})
	}
}

func TestDependencies_InvalidatedPageIsNotServedStale(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		w.put("k", v0)
		rows, failure := w.liveInstance(t), error(nil)
		pages := track(t, rows, "pages", func(ctx context.Context, key string) (string, error) {
			row, _ := rows.Get(ctx, key)
			return row, failure
		}, func(s *setup) { s.policy.TTL, s.policy.StaleTTL = time.Second, time.Hour })
		pages.expect(t, "k", v0, cache.TierLoader)
		failure = errors.New("the database is down")
		time.Sleep(2 * time.Second)
		if r, err := pages.GetResult(t.Context(), "k"); r.Value != v0 || !r.Stale || err != nil {
			t.Errorf("GetResult = %+v, %v; want a stale value", r, err)
		}
		w.put("k", v1)
		mustDo(t, rows.Invalidate(t.Context(), "k"))
		_, err := pages.Get(t.Context(), "k")
		mustBe(t, err, failure)
	})
}

func TestDependencies_ValueIsNotCachedIfAReadCannotBeTracked_Long(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		w.put("k", v0)
		rows, foreign := w.liveInstance(t), w.liveInstance(t)
		failing := mustNew(t, rows.client, "failing", cache.Single(func(context.Context, string) (string, error) { return "", errors.ErrUnsupported }), cache.Policy{TTL: time.Hour})
		uncached := mustNew(t, rows.client, "uncached", w.load, cache.Policy{TTL: time.Hour, NegativeTTL: cache.Off})
		for name, read := range map[string]func(context.Context){
			"failure":      func(ctx context.Context) { failing.Get(ctx, "k") },
			"not stored":   func(ctx context.Context) { uncached.Get(ctx, "missing") },
			"other client": func(ctx context.Context) { foreign.Get(ctx, "k") },
			"bypassed":     func(ctx context.Context) { rows.Get(cache.Bypass(ctx), "k") },
			"too many":     func(ctx context.Context) { rows.GetMany(ctx, bulk("row", cache.MaxDependencies+1)) },
		} {
			outer := track(t, rows, name, func(ctx context.Context, key string) (string, error) {
				if key == "excluded" {
					ctx = cache.Untracked(ctx)
				}
				read(ctx)
				return v1, nil
			})
			outer.expect(t, "k", v1, cache.TierLoader)
			outer.expect(t, "k", v1, cache.TierLoader)
			outer.expect(t, "excluded", v1, cache.TierLoader)
			outer.expect(t, "excluded", v1, cache.TierLocal)
			if n := outer.Stats().Untrackable; n != 2 {
				t.Errorf("%s: %d untrackable values, want 2", name, n)
			}
		}
	})
}

func TestDependencies_WritesOnlyInvalidate(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		w.put("k", v0)
		rows := w.liveInstance(t)
		pages := track(t, rows, "pages", rows.Get)
		pages.expect(t, "k", v0, cache.TierLoader)
		mustBe(t, pages.Set(t.Context(), "k", v1), cache.ErrNotKept)
		pages.expect(t, "k", v0, cache.TierLoader)
		if v, err := pages.Update(t.Context(), "k", func(context.Context) (string, error) { return v1, nil }); v != v1 || err != nil {
			t.Errorf("Update = %q, %v", v, err)
		}
		pages.expect(t, "k", v0, cache.TierLoader)
	})
}

func TestDependencies_RolloutOfTheOption(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		w.put("k", v0)
		a, b := w.liveInstance(t), w.liveInstance(t)
		without := track(t, a, "pages", a.Get, func(s *setup) { s.policy.TrackDependencies, s.policy.LocalTTL = false, cache.Off })
		without.expect(t, "k", v0, cache.TierLoader)
		track(t, b, "pages", b.Get).expect(t, "k", v0, cache.TierLoader) // that entry has no list
		without.expect(t, "k", v0, cache.TierRedis)

		client := w.fake.Open(cache.Config{Namespace: w.namespace})
		_, err := mustNew[string, string](t, client, "pages", nil, cache.Policy{TTL: time.Hour}).Get(t.Context(), "k")
		mustBe(t, err, cache.ErrNotCached) // it has not opened the inner cache

		w.put("k", v1)
		mustDo(t, a.Invalidate(t.Context(), "k"))
		without.expect(t, "k", v1, cache.TierLoader)
	})
}

func TestDependencies_LookListsThem(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		rows := w.liveInstance(t)
		pages := track(t, rows, "pages", rows.joinRows)
		pages.expect(t, "b,a", ",", cache.TierLoader)
		for _, current := range []bool{true, false} {
			state, want := pages.Look(t.Context(), "b,a"), []cache.Dependency{{Cache: "users", Key: "a", Current: true}, {Cache: "users", Key: "b", Current: current}}
			for _, tier := range []cache.EntryState{state.Local, state.Redis} {
				if !slices.Equal(tier.Dependencies(), want) || tier.Usable != current {
					t.Errorf("%q has the dependencies %v, want %v", tier.What, tier.Dependencies(), want)
				}
			}
			mustDo(t, rows.Invalidate(t.Context(), "b"))
		}
	})
}

func TestDependencies_RoundTrips(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		open := func() (*instance, *tracked) {
			rows := w.liveInstance(t)
			other := mustNew(t, rows.client, "other", w.load, cache.Policy{TTL: time.Hour})
			pages := track(t, rows, "pages", func(ctx context.Context, _ string) (string, error) {
				_, err := other.GetMany(ctx, bulk("k", 2))
				_, err2 := rows.GetMany(ctx, bulk("k", 3))
				return v1, errors.Join(err, err2)
			}, localTTL(cache.Off))
			return rows, pages
		}
		_, warm := open()
		warm.expect(t, "first", v1, cache.TierLoader)
		before := warm.client.Caches()[0].Stats()
		for _, key := range bulk("page", 100) {
			warm.expect(t, key, v1, cache.TierLoader)
		}
		if after := warm.client.Caches()[0].Stats(); after.LocalHits-before.LocalHits != 200 || after.RedisHits != 0 {
			t.Errorf("100 loads read their inner entries with %+v", after)
		}
		_, cold := open()
		for pages, want := range map[*tracked]uint64{warm: 1, cold: 2} {
			before := pages.client.Stats().RoundTrips
			pages.expect(t, "first", v1, cache.TierRedis)
			if trips := pages.client.Stats().RoundTrips - before; trips != want {
				t.Errorf("a hit in Redis took %d round trips, want %d", trips, want)
			}
		}
	})
}

// pageOfRows returns a cache whose key "page" is stored and depends on n rows.
func pageOfRows(t testing.TB, n int, inner, outer func(*setup)) (rows *instance, pages *tracked) {
	w, keys := newWorld(t), bulk("row", n)
	for _, key := range keys {
		w.put(key, strings.Repeat("x", 200))
	}
	rows = w.instance(t, withHeartbeat(500*time.Millisecond), inner)
	eventually(t, "a live bus", rows.live)
	pages = track(t, rows, "pages", func(ctx context.Context, _ string) (string, error) {
		_, err := rows.GetMany(ctx, keys)
		return v1, err
	}, outer)
	pages.mustGet(t, "page", v1)
	rows.client.Idle(t)
	return rows, pages
}

func BenchmarkDependencies_Hit(b *testing.B) {
	keep := func(*setup) {}
	for _, c := range []struct {
		name         string
		inner, outer func(*setup)
		changed      bool
	}{
		{"local", keep, keep, false},
		{"local after another key changed", keep, keep, true},
		{"Redis with local rows", keep, localTTL(cache.Off), false},
		{"Redis with rows in Redis", localTTL(cache.Off), localTTL(cache.Off), false},
	} {
		for _, n := range []int{0, 1, 50, 1000} {
			b.Run(fmt.Sprint(c.name, "/", n), func(b *testing.B) {
				_, pages := pageOfRows(b, n, c.inner, c.outer)
				b.ReportAllocs()
				for b.Loop() {
					if c.changed {
						pages.client.ChangeOtherKey()
					}
					pages.Get(b.Context(), "page")
				}
				if loads := pages.loads.Load(); loads != 1 {
					b.Fatalf("%d loads", loads)
				}
			})
		}
	}
}
