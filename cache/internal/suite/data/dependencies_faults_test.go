package data

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

func TestDependencies_FailingLoaderAffectsOnlyItsKey(t *testing.T) {
	for name, fail := range map[string]func(){"panic": func() { panic("broken") }, "Goexit": runtime.Goexit} {
		t.Run(name, func(t *testing.T) {
			InFakeWorld(t, func(t *testing.T, w *World) {
				w.Put("k", V0)
				rows, broken := w.LiveInstance(t, func(s *Setup) { s.Config.MaxLoads = 2 }), true
				pages := Track(t, rows, "pages", func(ctx context.Context, key string) (string, error) {
					row, err := rows.Get(ctx, "k")
					if broken && key == "bad" {
						fail()
					}
					return row, err
				})
				values, err := pages.GetMany(t.Context(), []string{"a", "bad", "b"})
				if failed, ok := errors.AsType[*cache.KeyErrors[string]](err); !ok || len(failed.ByKey) != 1 || len(values) != 2 {
					t.Errorf("GetMany = %v, %v", values, err)
				}
				pages.Expect(t, "a", V0, cache.TierLocal)
				broken = false
				pages.Expect(t, "bad", V0, cache.TierLoader)
			})
		})
	}
}

func TestDependencies_ReadAfterTheLoaderReturnedIsNotRecorded(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		w.Put("k", V0)
		w.Put("late", V0)
		rows := w.LiveInstance(t)
		var leaked context.Context
		pages := Track(t, rows, "pages", func(ctx context.Context, key string) (string, error) {
			leaked = context.WithoutCancel(ctx)
			return rows.Get(ctx, key)
		})
		pages.Expect(t, "k", V0, cache.TierLoader)
		(<-rows.StartGet(leaked, "late")).Must(t, V0)
		MustDo(t, rows.Invalidate(t.Context(), "late"))
		pages.Expect(t, "k", V0, cache.TierLocal)
	})
}

func TestDependencies_CycleFailsAndIsNotCached(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		w.Put("k", V0)
		rows := w.LiveInstance(t)
		var next func(context.Context, string) (string, error)
		a := Track(t, rows, "a", func(ctx context.Context, key string) (string, error) { return next(ctx, key) })
		b := Track(t, rows, "b", a.Get)
		next = b.Get
		for _, result := range []<-chan Answer[string]{a.StartGet(t.Context(), "k"), b.StartGet(t.Context(), "k")} {
			MustBe(t, (<-result).Err, cache.ErrNested)
		}
		synctest.Wait()
		next = rows.Get
		b.Expect(t, "k", V0, cache.TierLoader)
	})
}

func TestDependencies_ReopenedInnerCacheStillInvalidates(t *testing.T) {
	for name, invalidate := range InvalidationScopes {
		for _, local := range []bool{false, true} {
			t.Run(fmt.Sprint(name, ", OpenLocal ", local), func(t *testing.T) {
				InFakeWorld(t, func(t *testing.T, w *World) {
					w.Put("k", OldRow)
					var hooks cache.Hooks[string, string]
					rows := w.LiveInstance(t, Tagged, func(s *Setup) { s.Local, hooks = local, s.Hooks })
					pages := Track(t, rows, "pages", func(ctx context.Context, key string) (string, error) { return rows.Get(ctx, key) })
					pages.Expect(t, "k", OldRow, cache.TierLoader)
					pages.Expect(t, "k", OldRow, cache.TierLocal)
					MustDo(t, rows.Close())
					rows.Cache = MustNew(t, rows.Client, "users", w.Load, cache.Policy{TTL: time.Hour}, hooks)
					w.Put("k", NewRow)
					MustDo(t, invalidate(t.Context(), rows))
					pages.Expect(t, "k", NewRow, cache.TierLoader)
				})
			})
		}
	}
}

func TestDependencies_RefreshWithAnUnrelatedContextRecordsThem(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		w.Put("k", V0)
		rows := w.LiveInstance(t)
		pages := Track(t, rows, "pages", rows.Get, func(s *Setup) {
			s.Policy.RefreshAfter = 0.01
			s.Hooks.BackgroundContext = func(context.Context, string) context.Context { return context.Background() }
		})
		pages.Expect(t, "k", V0, cache.TierLoader)
		time.Sleep(10 * time.Second)
		pages.Expect(t, "k", V0, cache.TierLocal)
		time.Sleep(time.Second)
		if n := pages.Stats().Refreshes; n != 1 {
			t.Fatalf("%d refreshes, want 1", n)
		}
		w.Put("k", V1)
		MustDo(t, rows.Invalidate(t.Context(), "k"))
		pages.Expect(t, "k", V1, cache.TierLoader)
	})
}

// followsKey checks that another process can verify a dependency on a key, and notices its invalidation.
func followsKey[K comparable](t *testing.T, key K, policy cache.Policy) {
	t.Helper()
	InFakeWorld(t, func(t *testing.T, w *World) {
		value := V0
		open := func() (*cache.Cache[K, map[int]string], *Tracked) {
			i := w.LiveInstance(t)
			rows := MustNew(t, i.Client, "rows", cache.Single(func(context.Context, K) (map[int]string, error) {
				return map[int]string{0: value, 1: strings.Repeat("x", 500), 2: "y"}, nil
			}), policy)
			return rows, Track(t, i, "pages", func(ctx context.Context, _ string) (string, error) {
				row, err := rows.Get(ctx, key)
				return row[0], err
			})
		}
		rows, first := open()
		_, second := open()
		first.Expect(t, "k", V0, cache.TierLoader)
		second.Expect(t, "k", V0, cache.TierRedis)
		value = V1
		MustDo(t, rows.Invalidate(t.Context(), key))
		second.Expect(t, "k", V1, cache.TierLoader)
		first.Expect(t, "k", V1, cache.TierRedis)
	})
}

func TestDependencies_UnusualInnerKeysAndPolicies(t *testing.T) {
	type composite struct {
		Tenant string
		ID     int64
	}
	plain := cache.Policy{TTL: time.Hour}
	for _, key := range []string{"\x00\xff{a}:\r\n*", strings.Repeat("long", 200)} {
		followsKey(t, key, plain)
	}
	followsKey(t, -1, plain)
	followsKey(t, [16]byte{1, 0xff}, plain)
	followsKey(t, composite{"a:b", -7}, plain)
	followsKey(t, "k", cache.Policy{TTL: time.Hour, CompressAbove: 16, Schema: 3})
	followsKey(t, "k", cache.Policy{TTL: time.Hour, LocalTTL: cache.Off})
	followsKey(t, "k", cache.Resilient(time.Hour))
}

func TestDependencies_LimitIncludesIndirectOnes(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		rows := w.LiveInstance(t, func(s *Setup) { s.Local, s.Loader = true, LoadText[string] })
		middle := Track(t, rows, "middle", func(ctx context.Context, _ string) (string, error) {
			_, err := rows.GetMany(ctx, Bulk("row", cache.MaxDependencies))
			return V0, err
		})
		outer := Track(t, rows, "outer", middle.Get)
		outer.Expect(t, "k", V0, cache.TierLoader)
		outer.Expect(t, "k", V0, cache.TierLoader)
		middle.Expect(t, "k", V0, cache.TierLocal)
	})
}

func TestDependencies_DamagedEntryDoesNotHideAnInvalidation(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		w.Put("k", OldRow)
		rows := w.LiveInstance(t, Tagged)
		pages := Track(t, rows, "pages", rows.Get, LocalTTL(cache.Off))
		pages.Expect(t, "k", OldRow, cache.TierLoader)
		old := w.Raw(t, pages.Instance, "k")
		w.Put("k", NewRow)
		MustDo(t, rows.Invalidate(t.Context(), "k"))
		for at := range len(old) {
			damaged := []string{old[:at]}
			for _, mask := range []byte{0x01, 0x80} {
				damaged = append(damaged, old[:at]+string([]byte{old[at] ^ mask})+old[at+1:])
			}
			for _, raw := range damaged {
				MustDo(t, rows.RDB.Set(t.Context(), PhysicalKey(t, pages.Instance.Cache, "k"), raw, time.Hour).Err())
				if got, err := pages.Get(t.Context(), "k"); got != NewRow || err != nil {
					t.Errorf("Get = %q, %v with the entry %q", got, err, raw)
				}
				synctest.Wait()
			}
		}
	})
}

func TestDependencies_InvalidationDuringAnOutageReachesOuterEntries(t *testing.T) {
	for name, invalidate := range InvalidationScopes {
		t.Run(name, func(t *testing.T) {
			InFakeWorld(t, func(t *testing.T, w *World) {
				w.Put("k", OldRow)
				writer, reader := w.LiveInstance(t, Tagged), w.LiveInstance(t, Tagged)
				near, far := Track(t, writer, "pages", writer.Get), Track(t, reader, "pages", reader.Get)
				near.Expect(t, "k", OldRow, cache.TierLoader)
				far.Expect(t, "k", OldRow, cache.TierRedis)
				w.Fake.Down()
				w.Put("k", NewRow)
				MustBe(t, invalidate(t.Context(), writer), cache.ErrUnconfirmed)
				near.MustGet(t, "k", NewRow)
				w.Fake.Up()
				near.MustGet(t, "k", NewRow)
				time.Sleep(4 * time.Second)
				far.MustGet(t, "k", NewRow)
			})
		})
	}
}

func TestDependencies_RefreshThatChangesARowReachesOuterEntries(t *testing.T) {
	for name, local := range map[string]bool{"Redis": false, "OpenLocal": true} {
		t.Run(name, func(t *testing.T) {
			InFakeWorld(t, func(t *testing.T, w *World) {
				w.Put("k", V0)
				rows := w.LiveInstance(t, func(s *Setup) { s.Local, s.Policy.RefreshAfter = local, 0.01 })
				pages := Track(t, rows, "pages", rows.Get)
				refresh := func() {
					time.Sleep(10 * time.Second)
					rows.MustGet(t, "k", V0)
				}
				pages.Expect(t, "k", V0, cache.TierLoader)
				refresh()
				pages.Expect(t, "k", V0, cache.TierLocal)
				w.Put("k", V1) // without an invalidation
				refresh()
				pages.Expect(t, "k", V1, cache.TierLoader)
			})
		})
	}
}

func TestDependencies_StaleTTLCountsFromTheExpiryOfTheRow(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		w.Put("k", V0)
		rows := w.LiveInstance(t, func(s *Setup) { s.Policy.TTL = 2 * time.Second })
		pages := Track(t, rows, "pages", rows.Get, func(s *Setup) { s.Policy.StaleTTL = 5 * time.Second })
		pages.Expect(t, "k", V0, cache.TierLoader)
		failure := errors.New("the database fails")
		w.Fail(failure)
		time.Sleep(3 * time.Second)
		pages.MustGet(t, "k", V0)
		time.Sleep(5 * time.Second)
		_, err := pages.Get(t.Context(), "k")
		MustBe(t, err, failure)
	})
}

func TestDependencies_ValueFromAStaleRowDoesNotRemoveTheStaleEntry(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		w.Put("k", V0)
		brief := func(s *Setup) { s.Policy.TTL, s.Policy.StaleTTL = 2*time.Second, time.Hour }
		rows, failure := w.LiveInstance(t, brief), error(nil)
		pages := Track(t, rows, "pages", func(ctx context.Context, key string) (string, error) {
			if failure != nil {
				return "", failure
			}
			return rows.Get(ctx, key)
		}, brief)
		pages.Expect(t, "k", V0, cache.TierLoader)
		w.Fail(errors.New("the query for rows fails"))
		time.Sleep(3 * time.Second)
		pages.Expect(t, "k", V0, cache.TierLoader)
		failure = errors.New("the query for pages fails too")
		pages.MustGet(t, "k", V0)
	})
}
