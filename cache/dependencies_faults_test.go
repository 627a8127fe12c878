package cache_test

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
)

func TestDependencies_FailingLoaderAffectsOnlyItsKey(t *testing.T) {
	for name, fail := range map[string]func(){"panic": func() { panic("broken") }, "Goexit": runtime.Goexit} {
		t.Run(name, func(t *testing.T) {
			inFakeWorld(t, func(t *testing.T, w *world) {
				w.put("k", v0)
				rows, broken := w.liveInstance(t, func(s *setup) { s.config.MaxLoads = 2 }), true
				pages := track(t, rows, "pages", func(ctx context.Context, key string) (string, error) {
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
				pages.expect(t, "a", v0, cache.TierLocal)
				broken = false
				pages.expect(t, "bad", v0, cache.TierLoader)
			})
		})
	}
}

func TestDependencies_ReadAfterTheLoaderReturnedIsNotRecorded(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		w.put("k", v0)
		w.put("late", v0)
		rows := w.liveInstance(t)
		var leaked context.Context
		pages := track(t, rows, "pages", func(ctx context.Context, key string) (string, error) {
			leaked = context.WithoutCancel(ctx)
			return rows.Get(ctx, key)
		})
		pages.expect(t, "k", v0, cache.TierLoader)
		(<-rows.startGet(leaked, "late")).must(t, v0)
		mustDo(t, rows.Invalidate(t.Context(), "late"))
		pages.expect(t, "k", v0, cache.TierLocal)
	})
}

func TestDependencies_CycleFailsAndIsNotCached(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		w.put("k", v0)
		rows := w.liveInstance(t)
		var next func(context.Context, string) (string, error)
		a := track(t, rows, "a", func(ctx context.Context, key string) (string, error) { return next(ctx, key) })
		b := track(t, rows, "b", a.Get)
		next = b.Get
		for _, result := range []<-chan answer[string]{a.startGet(t.Context(), "k"), b.startGet(t.Context(), "k")} {
			mustBe(t, (<-result).err, cache.ErrNested)
		}
		synctest.Wait()
		next = rows.Get
		b.expect(t, "k", v0, cache.TierLoader)
	})
}

func TestDependencies_ReopenedInnerCacheStillInvalidates(t *testing.T) {
	for name, invalidate := range invalidationScopes {
		for _, local := range []bool{false, true} {
			t.Run(fmt.Sprint(name, ", OpenLocal ", local), func(t *testing.T) {
				inFakeWorld(t, func(t *testing.T, w *world) {
					w.put("k", oldRow)
					var hooks cache.Hooks[string, string]
					rows := w.liveInstance(t, tagged, func(s *setup) { s.local, hooks = local, s.hooks })
					pages := track(t, rows, "pages", func(ctx context.Context, key string) (string, error) { return rows.Get(ctx, key) })
					pages.expect(t, "k", oldRow, cache.TierLoader)
					pages.expect(t, "k", oldRow, cache.TierLocal)
					mustDo(t, rows.Close())
					rows.Cache = mustNew(t, rows.client, "users", w.load, cache.Policy{TTL: time.Hour}, hooks)
					w.put("k", newRow)
					mustDo(t, invalidate(t.Context(), rows))
					pages.expect(t, "k", newRow, cache.TierLoader)
				})
			})
		}
	}
}

func TestDependencies_RefreshWithAnUnrelatedContextRecordsThem(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		w.put("k", v0)
		rows := w.liveInstance(t)
		pages := track(t, rows, "pages", rows.Get, func(s *setup) {
			s.policy.RefreshAfter = 0.01
			s.hooks.BackgroundContext = func(context.Context, string) context.Context { return context.Background() }
		})
		pages.expect(t, "k", v0, cache.TierLoader)
		time.Sleep(10 * time.Second)
		pages.expect(t, "k", v0, cache.TierLocal)
		time.Sleep(time.Second)
		if n := pages.Stats().Refreshes; n != 1 {
			t.Fatalf("%d refreshes, want 1", n)
		}
		w.put("k", v1)
		mustDo(t, rows.Invalidate(t.Context(), "k"))
		pages.expect(t, "k", v1, cache.TierLoader)
	})
}

// followsKey checks that another process can verify a dependency on a key, and notices its invalidation.
func followsKey[K comparable](t *testing.T, key K, policy cache.Policy) {
	t.Helper()
	inFakeWorld(t, func(t *testing.T, w *world) {
		value := v0
		open := func() (*cache.Cache[K, map[int]string], *tracked) {
			i := w.liveInstance(t)
			rows := mustNew(t, i.client, "rows", cache.Single(func(context.Context, K) (map[int]string, error) {
				return map[int]string{0: value, 1: strings.Repeat("x", 500), 2: "y"}, nil
			}), policy)
			return rows, track(t, i, "pages", func(ctx context.Context, _ string) (string, error) {
				row, err := rows.Get(ctx, key)
				return row[0], err
			})
		}
		rows, first := open()
		_, second := open()
		first.expect(t, "k", v0, cache.TierLoader)
		second.expect(t, "k", v0, cache.TierRedis)
		value = v1
		mustDo(t, rows.Invalidate(t.Context(), key))
		second.expect(t, "k", v1, cache.TierLoader)
		first.expect(t, "k", v1, cache.TierRedis)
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
	inFakeWorld(t, func(t *testing.T, w *world) {
		rows := w.liveInstance(t, func(s *setup) { s.local, s.loader = true, loadText[string] })
		middle := track(t, rows, "middle", func(ctx context.Context, _ string) (string, error) {
			_, err := rows.GetMany(ctx, bulk("row", cache.MaxDependencies))
			return v0, err
		})
		outer := track(t, rows, "outer", middle.Get)
		outer.expect(t, "k", v0, cache.TierLoader)
		outer.expect(t, "k", v0, cache.TierLoader)
		middle.expect(t, "k", v0, cache.TierLocal)
	})
}

func TestDependencies_DamagedEntryDoesNotHideAnInvalidation(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		w.put("k", oldRow)
		rows := w.liveInstance(t, tagged)
		pages := track(t, rows, "pages", rows.Get, localTTL(cache.Off))
		pages.expect(t, "k", oldRow, cache.TierLoader)
		old := w.raw(t, pages.instance, "k")
		w.put("k", newRow)
		mustDo(t, rows.Invalidate(t.Context(), "k"))
		for at := range len(old) {
			damaged := []string{old[:at]}
			for _, mask := range []byte{0x01, 0x80} {
				damaged = append(damaged, old[:at]+string([]byte{old[at] ^ mask})+old[at+1:])
			}
			for _, raw := range damaged {
				mustDo(t, rows.rdb.Set(t.Context(), pages.PhysicalKey(t, "k"), raw, time.Hour).Err())
				if got, err := pages.Get(t.Context(), "k"); got != newRow || err != nil {
					t.Errorf("Get = %q, %v with the entry %q", got, err, raw)
				}
				synctest.Wait()
			}
		}
	})
}

func TestDependencies_InvalidationDuringAnOutageReachesOuterEntries(t *testing.T) {
	for name, invalidate := range invalidationScopes {
		t.Run(name, func(t *testing.T) {
			inFakeWorld(t, func(t *testing.T, w *world) {
				w.put("k", oldRow)
				writer, reader := w.liveInstance(t, tagged), w.liveInstance(t, tagged)
				near, far := track(t, writer, "pages", writer.Get), track(t, reader, "pages", reader.Get)
				near.expect(t, "k", oldRow, cache.TierLoader)
				far.expect(t, "k", oldRow, cache.TierRedis)
				w.fake.Down()
				w.put("k", newRow)
				mustBe(t, invalidate(t.Context(), writer), cache.ErrUnconfirmed)
				near.mustGet(t, "k", newRow)
				w.fake.Up()
				near.mustGet(t, "k", newRow)
				time.Sleep(4 * time.Second)
				far.mustGet(t, "k", newRow)
			})
		})
	}
}

func TestDependencies_RefreshThatChangesARowReachesOuterEntries(t *testing.T) {
	for name, local := range map[string]bool{"Redis": false, "OpenLocal": true} {
		t.Run(name, func(t *testing.T) {
			inFakeWorld(t, func(t *testing.T, w *world) {
				w.put("k", v0)
				rows := w.liveInstance(t, func(s *setup) { s.local, s.policy.RefreshAfter = local, 0.01 })
				pages := track(t, rows, "pages", rows.Get)
				refresh := func() {
					time.Sleep(10 * time.Second)
					rows.mustGet(t, "k", v0)
				}
				pages.expect(t, "k", v0, cache.TierLoader)
				refresh()
				pages.expect(t, "k", v0, cache.TierLocal)
				w.put("k", v1) // without an invalidation
				refresh()
				pages.expect(t, "k", v1, cache.TierLoader)
			})
		})
	}
}

func TestDependencies_StaleTTLCountsFromTheExpiryOfTheRow(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		w.put("k", v0)
		rows := w.liveInstance(t, func(s *setup) { s.policy.TTL = 2 * time.Second })
		pages := track(t, rows, "pages", rows.Get, func(s *setup) { s.policy.StaleTTL = 5 * time.Second })
		pages.expect(t, "k", v0, cache.TierLoader)
		failure := errors.New("the database fails")
		w.fail(failure)
		time.Sleep(3 * time.Second)
		pages.mustGet(t, "k", v0)
		time.Sleep(5 * time.Second)
		_, err := pages.Get(t.Context(), "k")
		mustBe(t, err, failure)
	})
}

func TestDependencies_ValueFromAStaleRowDoesNotRemoveTheStaleEntry(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		w.put("k", v0)
		brief := func(s *setup) { s.policy.TTL, s.policy.StaleTTL = 2*time.Second, time.Hour }
		rows, failure := w.liveInstance(t, brief), error(nil)
		pages := track(t, rows, "pages", func(ctx context.Context, key string) (string, error) {
			if failure != nil {
				return "", failure
			}
			return rows.Get(ctx, key)
		}, brief)
		pages.expect(t, "k", v0, cache.TierLoader)
		w.fail(errors.New("the query for rows fails"))
		time.Sleep(3 * time.Second)
		pages.expect(t, "k", v0, cache.TierLoader)
		failure = errors.New("the query for pages fails too")
		pages.mustGet(t, "k", v0)
	})
}
