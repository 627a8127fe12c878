package data

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// joinRows builds a page whose key lists its rows.
func joinRows(i *Instance) func(context.Context, string) (string, error) {
	return func(ctx context.Context, page string) (string, error) {
		keys := strings.Split(page, ",")
		rows, err := i.GetMany(ctx, keys)
		for n, key := range keys {
			keys[n] = rows[key]
		}
		return strings.Join(keys, ","), err
	}
}

func TestDependencies_OuterEntriesFollowEveryKindOfInvalidation(t *testing.T) {
	for name, invalidate := range InvalidationScopes {
		for _, local := range []bool{false, true} {
			t.Run(fmt.Sprint(name, ", OpenLocal ", local), func(t *testing.T) {
				InFakeWorld(t, func(t *testing.T, w *World) {
					open := func() (rows *Instance, top *Tracked) {
						rows = w.LiveInstance(t, Tagged, func(s *Setup) { s.Local = local })
						top = Track(t, rows, "level 1", rows.Get)
						for level := 2; level <= 6; level++ {
							top = Track(t, rows, fmt.Sprint("level ", level), top.Get)
						}
						return rows, top
					}
					w.Put("k", OldRow)
					writer, top := open()
					top.Expect(t, "k", OldRow, cache.TierLoader)
					if !local {
						writer = w.LiveInstance(t, Tagged) // it does not know the outer caches
						_, top = open()
						top.Expect(t, "k", OldRow, cache.TierRedis)
					}
					top.Expect(t, "k", OldRow, cache.TierLocal)
					w.Put("k", NewRow)
					MustDo(t, invalidate(t.Context(), writer))
					top.Expect(t, "k", NewRow, cache.TierLoader)
					top.Expect(t, "k", NewRow, cache.TierLocal)
				})
			})
		}
	}
}

func TestDependencies_ChangeAffectsOnlyThePagesThatReadTheRow(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		w.Put("a", V0)
		w.Put("b", V0)
		rows := w.LiveInstance(t)
		pages := Track(t, rows, "pages", joinRows(rows))
		_, err := pages.GetMany(t.Context(), []string{"a,b", "b,missing"})
		MustDo(t, err)
		w.Put("missing", V1)
		synctest.Wait()
		MustDo(t, rows.Invalidate(t.Context(), "missing"))
		pages.Expect(t, "a,b", V0+","+V0, cache.TierLocal)
		pages.Expect(t, "b,missing", V0+","+V1, cache.TierLoader)

		MustDo(t, rows.Invalidate(t.Context(), "a"))
		rows.MustGet(t, "a", V0)
		pages.Expect(t, "a,b", V0+","+V0, cache.TierLocal) // the row was reloaded with the same value
	})
}

func TestDependencies_AbsencesAreDependenciesToo(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		rows := w.LiveInstance(t)
		flags := MustNew[string, string](t, rows.Client, "flags", nil, cache.Policy{TTL: time.Hour})
		outer := Track(t, rows, "outer", func(ctx context.Context, key string) (string, error) {
			if flag, err := flags.Get(ctx, key); !errors.Is(err, cache.ErrNotCached) {
				return flag, err
			}
			return rows.Get(ctx, key)
		})
		for range 3 {
			_, err := outer.Get(t.Context(), "k")
			MustBe(t, err, cache.ErrNotFound)
			synctest.Wait()
			DropLocal(rows.Client)
		}
		if n := outer.Loads.Load(); n != 1 {
			t.Errorf("%d loads of a missing row", n)
		}
		w.Put("k", V0)
		MustDo(t, rows.Invalidate(t.Context(), "k"))
		outer.Expect(t, "k", V0, cache.TierLoader)
		MustDo(t, flags.Set(t.Context(), "k", V1))
		outer.Expect(t, "k", V1, cache.TierLoader)
	})
}

// The middle entry is reloaded with the same value, but from another row.
func TestDependencies_InnerEntryWithNewDependenciesIsAChange(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		w.Put("a", V0)
		w.Put("b", V0)
		rows, target := w.LiveInstance(t), "a"
		middle := Track(t, rows, "middle", func(ctx context.Context, _ string) (string, error) { return rows.Get(ctx, target) })
		outer := Track(t, rows, "outer", middle.Get)
		outer.Expect(t, "k", V0, cache.TierLoader)
		target = "b"
		MustDo(t, middle.Invalidate(t.Context(), "k"))
		middle.Expect(t, "k", V0, cache.TierLoader)
		w.Put("b", V1)
		MustDo(t, rows.Invalidate(t.Context(), "b"))
		outer.Expect(t, "k", V1, cache.TierLoader)
	})
}

func TestDependencies_IndexLookupFollowsAnyInvalidationOfItsRow(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		w.Put("1", "ada|deleted soon")
		w.Put("2", "ada|new")
		var log redistest.Log
		rows, owner := w.LiveInstance(t, func(s *Setup) { s.Config.Logger = slog.New(slog.NewTextHandler(&log, nil)) }), "1"
		byName, err := cache.NewIndex(rows.Cache, "name", func(_ context.Context, name string) (string, error) {
			if name != "ada" {
				return "", cache.ErrNotFound
			}
			return owner, nil
		}, func(row string) string { return strings.Split(row, "|")[0] })
		MustDo(t, err)
		outer := Track(t, rows, "outer", byName.Get)
		outer.Expect(t, "ada", "ada|deleted soon", cache.TierLoader)
		outer.Expect(t, "ada", "ada|deleted soon", cache.TierLocal)
		owner = "2"
		MustDo(t, rows.Invalidate(t.Context(), "1"))
		rows.MustGet(t, "1", "ada|deleted soon")
		outer.Expect(t, "ada", "ada|new", cache.TierLoader)

		_, err = Track(t, rows, "outermost", outer.Get).Get(t.Context(), "nobody")
		if MustBe(t, err, cache.ErrNotFound); outer.Stats().Untrackable != 1 {
			t.Error("a failed lookup was cached")
		}
		if log.Count("cannot be tracked") != 1 || log.Count("has no row for a key") != 1 {
			t.Errorf("want one warning, which names the index: %s", &log)
		}
	})
}

func TestDependencies_FetchAndEntriesOfTheSameCache(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		w.Put("root", V0)
		i := w.LiveInstance(t, WithoutLoader, func(s *Setup) { s.Policy.TrackDependencies = true })
		var fetch func(ctx context.Context, depth int) (string, error)
		fetch = func(ctx context.Context, depth int) (string, error) {
			return i.Fetch(ctx, fmt.Sprint(depth), func(ctx context.Context) (string, error) {
				if depth > 0 {
					return fetch(ctx, depth-1)
				}
				rows, err := w.Load(ctx, []string{"root"})
				return rows["root"], err
			})
		}
		for _, want := range []string{V0, V1} {
			if got, err := fetch(t.Context(), 10); got != want || err != nil {
				t.Errorf("Fetch = %q, %v; want %s", got, err, want)
			}
			synctest.Wait()
			i.MustGetFrom(t, "10", want, cache.TierLocal)
			w.Put("root", V1)
			MustDo(t, i.Invalidate(t.Context(), "0"))
		}
	})
}

func TestDependencies_ConsistentReadVerifiesInRedis(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		w.Put("k", V0)
		rows, writer := w.Instance(t), w.Instance(t) // neither has a bus
		pages := Track(t, rows, "pages", rows.Get)
		pages.Expect(t, "k", V0, cache.TierLoader)
		w.Put("k", V1)
		MustDo(t, writer.Invalidate(t.Context(), "k"))
		pages.Expect(t, "k", V0, cache.TierLocal)

		// This page is built from the old local copy. It is stored, but no other process accepts it.
		other := Track(t, rows, "other", rows.Get)
		other.Expect(t, "k", V0, cache.TierLoader)
		Track(t, writer, "other", writer.Get).Expect(t, "k", V1, cache.TierLoader)

		(<-pages.StartGet(cache.Consistent(t.Context()), "k")).Must(t, V1)
	})
}

func TestDependencies_CallerDoesNotShareALoadWhoseRowWasInvalidated(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		w.Put("k", V0)
		rows, hold := w.LiveInstance(t), NewGate(t)
		pages := Track(t, rows, "pages", func(ctx context.Context, key string) (string, error) {
			row, err := rows.Get(ctx, key)
			if row == V0 {
				err = hold.Pass(ctx)
			}
			return row, err
		})
		first := pages.StartGet(t.Context(), "k")
		hold.Await(t, "the load")
		w.Put("k", V1)
		MustDo(t, rows.Invalidate(t.Context(), "k"))
		second := pages.StartGet(t.Context(), "k")
		synctest.Wait()
		hold.Open()
		(<-first).Must(t, V0)
		(<-second).Must(t, V1)
	})
}

func TestDependencies_OuterEntryEndsWithTheInnerOne(t *testing.T) {
	for _, local := range []bool{false, true} {
		InFakeWorld(t, func(t *testing.T, w *World) {
			w.Put("k", V0)
			rows := w.LiveInstance(t, func(s *Setup) { s.Policy.TTL, s.Local = 5*time.Second, local })
			pages := Track(t, rows, "pages", rows.Get)
			pages.Expect(t, "k", V0, cache.TierLoader)
			w.Put("k", V1)
			time.Sleep(5 * time.Second)
			pages.Expect(t, "k", V1, cache.TierLoader)
		})
	}
}

func TestDependencies_InvalidatedPageIsNotServedStale(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		w.Put("k", V0)
		rows, failure := w.LiveInstance(t), error(nil)
		pages := Track(t, rows, "pages", func(ctx context.Context, key string) (string, error) {
			row, _ := rows.Get(ctx, key)
			return row, failure
		}, func(s *Setup) { s.Policy.TTL, s.Policy.StaleTTL = time.Second, time.Hour })
		pages.Expect(t, "k", V0, cache.TierLoader)
		failure = errors.New("the database is down")
		time.Sleep(2 * time.Second)
		if r, err := pages.GetResult(t.Context(), "k"); r.Value != V0 || !r.Stale || err != nil {
			t.Errorf("GetResult = %+v, %v; want a stale value", r, err)
		}
		w.Put("k", V1)
		MustDo(t, rows.Invalidate(t.Context(), "k"))
		_, err := pages.Get(t.Context(), "k")
		MustBe(t, err, failure)
	})
}

func TestDependencies_ValueIsNotCachedIfAReadCannotBeTracked_Long(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		w.Put("k", V0)
		rows, foreign := w.LiveInstance(t), w.LiveInstance(t)
		failing := MustNew(t, rows.Client, "failing", cache.Single(func(context.Context, string) (string, error) { return "", errors.ErrUnsupported }), cache.Policy{TTL: time.Hour})
		uncached := MustNew(t, rows.Client, "uncached", w.Load, cache.Policy{TTL: time.Hour, NegativeTTL: cache.Off})
		for name, read := range map[string]func(context.Context){
			"failure":      func(ctx context.Context) { failing.Get(ctx, "k") },
			"not stored":   func(ctx context.Context) { uncached.Get(ctx, "missing") },
			"other client": func(ctx context.Context) { foreign.Get(ctx, "k") },
			"bypassed":     func(ctx context.Context) { rows.Get(cache.Bypass(ctx), "k") },
			"too many":     func(ctx context.Context) { rows.GetMany(ctx, Bulk("row", cache.MaxDependencies+1)) },
		} {
			outer := Track(t, rows, name, func(ctx context.Context, key string) (string, error) {
				if key == "excluded" {
					ctx = cache.Untracked(ctx)
				}
				read(ctx)
				return V1, nil
			})
			outer.Expect(t, "k", V1, cache.TierLoader)
			outer.Expect(t, "k", V1, cache.TierLoader)
			outer.Expect(t, "excluded", V1, cache.TierLoader)
			outer.Expect(t, "excluded", V1, cache.TierLocal)
			if n := outer.Stats().Untrackable; n != 2 {
				t.Errorf("%s: %d untrackable values, want 2", name, n)
			}
		}
	})
}

func TestDependencies_WritesOnlyInvalidate(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		w.Put("k", V0)
		rows := w.LiveInstance(t)
		pages := Track(t, rows, "pages", rows.Get)
		pages.Expect(t, "k", V0, cache.TierLoader)
		MustBe(t, pages.Set(t.Context(), "k", V1), cache.ErrNotKept)
		pages.Expect(t, "k", V0, cache.TierLoader)
		if v, err := pages.Update(t.Context(), "k", func(context.Context) (string, error) { return V1, nil }); v != V1 || err != nil {
			t.Errorf("Update = %q, %v", v, err)
		}
		pages.Expect(t, "k", V0, cache.TierLoader)
	})
}

func TestDependencies_RolloutOfTheOption(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		w.Put("k", V0)
		a, b := w.LiveInstance(t), w.LiveInstance(t)
		without := Track(t, a, "pages", a.Get, func(s *Setup) { s.Policy.TrackDependencies, s.Policy.LocalTTL = false, cache.Off })
		without.Expect(t, "k", V0, cache.TierLoader)
		Track(t, b, "pages", b.Get).Expect(t, "k", V0, cache.TierLoader) // that entry has no list
		without.Expect(t, "k", V0, cache.TierRedis)

		client := w.Fake.Open(cache.Config{Namespace: w.Namespace})
		_, err := MustNew[string, string](t, client, "pages", nil, cache.Policy{TTL: time.Hour}).Get(t.Context(), "k")
		MustBe(t, err, cache.ErrNotCached) // it has not opened the inner cache

		w.Put("k", V1)
		MustDo(t, a.Invalidate(t.Context(), "k"))
		without.Expect(t, "k", V1, cache.TierLoader)
	})
}

func TestDependencies_LookListsThem(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		rows := w.LiveInstance(t)
		pages := Track(t, rows, "pages", joinRows(rows))
		pages.Expect(t, "b,a", ",", cache.TierLoader)
		for _, current := range []bool{true, false} {
			state, want := pages.Look(t.Context(), "b,a"), []cache.Dependency{{Cache: "users", Key: "a", Current: true}, {Cache: "users", Key: "b", Current: current}}
			for _, tier := range []cache.EntryState{state.Local, state.Redis} {
				if !slices.Equal(tier.Dependencies(), want) || tier.Usable != current {
					t.Errorf("%q has the dependencies %v, want %v", tier.What, tier.Dependencies(), want)
				}
			}
			MustDo(t, rows.Invalidate(t.Context(), "b"))
		}
	})
}

func TestDependencies_RoundTrips(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		open := func() (*Instance, *Tracked) {
			rows := w.LiveInstance(t)
			other := MustNew(t, rows.Client, "other", w.Load, cache.Policy{TTL: time.Hour})
			pages := Track(t, rows, "pages", func(ctx context.Context, _ string) (string, error) {
				_, err := other.GetMany(ctx, Bulk("k", 2))
				_, err2 := rows.GetMany(ctx, Bulk("k", 3))
				return V1, errors.Join(err, err2)
			}, LocalTTL(cache.Off))
			return rows, pages
		}
		_, warm := open()
		warm.Expect(t, "first", V1, cache.TierLoader)
		before := warm.Client.Caches()[0].Stats()
		for _, key := range Bulk("page", 100) {
			warm.Expect(t, key, V1, cache.TierLoader)
		}
		if after := warm.Client.Caches()[0].Stats(); after.LocalHits-before.LocalHits != 200 || after.RedisHits != 0 {
			t.Errorf("100 loads read their inner entries with %+v", after)
		}
		_, cold := open()
		for pages, want := range map[*Tracked]uint64{warm: 1, cold: 2} {
			before := pages.Client.Stats().RoundTrips
			pages.Expect(t, "first", V1, cache.TierRedis)
			if trips := pages.Client.Stats().RoundTrips - before; trips != want {
				t.Errorf("a hit in Redis took %d round trips, want %d", trips, want)
			}
		}
	})
}

// pageOfRows returns a cache whose key "page" is stored and depends on n rows.
func pageOfRows(t testing.TB, n int, inner, outer func(*Setup)) (rows *Instance, pages *Tracked) {
	w, keys := NewWorld(t), Bulk("row", n)
	for _, key := range keys {
		w.Put(key, strings.Repeat("x", 200))
	}
	rows = w.Instance(t, WithHeartbeat(500*time.Millisecond), inner)
	Eventually(t, "a live bus", rows.Live)
	pages = Track(t, rows, "pages", func(ctx context.Context, _ string) (string, error) {
		_, err := rows.GetMany(ctx, keys)
		return V1, err
	}, outer)
	pages.MustGet(t, "page", V1)
	AwaitIdle(t, rows.Client)
	return rows, pages
}

func BenchmarkDependencies_Hit(b *testing.B) {
	keep := func(*Setup) {}
	for _, c := range []struct {
		name         string
		inner, outer func(*Setup)
		changed      bool
	}{
		{"local", keep, keep, false},
		{"local after another key changed", keep, keep, true},
		{"Redis with local rows", keep, LocalTTL(cache.Off), false},
		{"Redis with rows in Redis", LocalTTL(cache.Off), LocalTTL(cache.Off), false},
	} {
		for _, n := range []int{0, 1, 50, 1000} {
			b.Run(fmt.Sprint(c.name, "/", n), func(b *testing.B) {
				_, pages := pageOfRows(b, n, c.inner, c.outer)
				changeOtherKey := OtherKeyChanger(pages.Client)
				b.ReportAllocs()
				for b.Loop() {
					if c.changed {
						changeOtherKey()
					}
					pages.Get(b.Context(), "page")
				}
				if loads := pages.Loads.Load(); loads != 1 {
					b.Fatalf("%d loads", loads)
				}
			})
		}
	}
}

// After a failover to a clock that is ahead, a process without a bus finds entries from its future.
func TestDependencies_AreConfirmedWithAnOutdatedEstimateOfTheClock(t *testing.T) {
	for _, key := range []string{"present", "missing"} {
		InFakeWorld(t, func(t *testing.T, w *World) {
			w.Put("present", V1)
			writer, reader := w.Instance(t), w.Instance(t)
			slowPage := func(ctx context.Context, page string) (string, error) {
				time.Sleep(time.Second) // only the row is from the future
				return joinRows(writer)(ctx, page)
			}
			want := Must(Track(t, writer, "pages", slowPage).Get(t.Context(), key))
			synctest.Wait()
			pages := Track(t, reader, "pages", joinRows(reader))
			ShiftServerClock(reader.Client, -time.Second/2)
			pages.Expect(t, key, want, cache.TierRedis)
		})
	}
}
