package load

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

func TestNested_OuterEntryExpiresWithTheLagMarkerOfAnInnerOne(t *testing.T) {
	for name, c := range map[string]struct{ warm, local, tracked bool }{
		"loaded": {}, "from Redis": {warm: true}, "OpenLocal": {warm: true, local: true}, "tracked": {warm: true, tracked: true},
	} {
		t.Run(name, func(t *testing.T) {
			InFakeWorld(t, func(t *testing.T, w *World) {
				w.Put("k", V0) // the replica lags
				rows := w.LiveInstance(t, ReplicaLag(time.Second), func(s *Setup) { s.Local = c.local })
				pages := Track(t, rows, "pages", rows.Get, func(s *Setup) { s.Policy.TrackDependencies = c.tracked })
				if MustDo(t, rows.Invalidate(t.Context(), "k")); c.warm {
					rows.MustGet(t, "k", V0)
				}
				time.Sleep(500 * time.Millisecond)
				pages.Expect(t, "k", V0, cache.TierLoader)
				pages.Expect(t, "k", V0, cache.TierLocal)
				w.Put("k", V1)
				time.Sleep(510 * time.Millisecond)
				pages.Expect(t, "k", V1, cache.TierLoader)
				time.Sleep(10 * time.Second)
				pages.Expect(t, "k", V1, cache.TierLocal)
			})
		})
	}
}

// Without Redis, a loader reads the local tier of the inner cache.
func TestNested_OuterEntryExpiresWithALaggingLocalHitDuringAnOutage(t *testing.T) {
	for name, c := range map[string]struct{ batch, absent, tracked bool }{
		"value": {}, "batch": {batch: true}, "missing row": {batch: true, absent: true}, "tracked": {tracked: true},
	} {
		t.Run(name, func(t *testing.T) {
			InFakeWorld(t, func(t *testing.T, w *World) {
				old := ""
				if !c.absent {
					old = V0
					w.Put("k", old) // the replica lags
				}
				rows := w.LiveInstance(t, ReplicaLag(time.Second))
				load := func(ctx context.Context, key string) (string, error) {
					if !c.batch {
						value, err := rows.Get(ctx, key)
						return "page " + value, err
					}
					values, err := rows.GetMany(ctx, []string{key})
					return "page " + values[key], err
				}
				pages := Track(t, rows, "pages", load, func(s *Setup) { s.Policy.TrackDependencies = c.tracked })

				MustDo(t, rows.Invalidate(t.Context(), "k"))
				w.Fake.Down()
				rows.AwaitBusDown(t)
				Must(rows.GetMany(t.Context(), []string{"k"}))
				pages.MustGet(t, "k", "page "+old)
				w.MustHaveLoaded(t, 1)

				w.Put("k", V1)
				time.Sleep(time.Second)
				pages.MustGet(t, "k", "page "+V1)
				w.Fake.Up()
			})
		})
	}
}

// A copy whose LocalTTL is shorter than the lag can be served stale for the rest of the lag.
func TestNested_OuterEntryExpiresWithALaggingRowThatIsServedStale(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		const lag = 4 * time.Second
		stale := func(s *Setup) {
			s.Policy.StaleTTL = time.Hour
			s.Policy.Fallback = cache.FallbackStale
		}
		w.Put("k", V0) // the replica lags
		writer := w.LiveInstance(t, ReplicaLag(lag), stale)
		rows := w.LiveInstance(t, ReplicaLag(lag), stale, LocalTTL(time.Second))
		pages := Track(t, rows, "pages", rows.Get, func(s *Setup) { s.Policy.TrackDependencies = false })

		MustDo(t, writer.Invalidate(t.Context(), "k"))
		caughtUp := time.Now().Add(lag)
		writer.MustGet(t, "k", V0)
		synctest.Wait()
		rows.MustGetFrom(t, "k", V0, cache.TierRedis)

		time.Sleep(time.Second + 100*time.Millisecond)
		w.Fake.Down()
		rows.AwaitBusDown(t)
		pages.MustGet(t, "k", V0)
		w.MustHaveLoaded(t, 1)

		w.Put("k", V1)
		time.Sleep(time.Until(caughtUp))
		pages.MustGet(t, "k", V1)
		w.Fake.Up()
	})
}

// A lagging replica returns the row as it was before the write, so the reloaded row confirms the old page. That must
// count only until the lag has passed, also for stale-if-error and for the entries that are built from the page.
func TestNested_LaggingRowConfirmsAnOlderPageOnlyDuringTheLag(t *testing.T) {
	for name, c := range map[string]struct{ local, remoteRows, readPage, failEarly bool }{
		"local copies": {}, "local copies, page read": {readPage: true}, "rows in Redis": {remoteRows: true, readPage: true},
		"OpenLocal": {local: true}, "OpenLocal, page read": {local: true, readPage: true}, "served stale during the lag": {failEarly: true},
	} {
		t.Run(name, func(t *testing.T) {
			InFakeWorld(t, func(t *testing.T, w *World) {
				w.Put("k", V0)
				rows := w.LiveInstance(t, ReplicaLag(time.Second), func(s *Setup) {
					if s.Local, s.Policy.TTL = c.local, 10*time.Second; c.remoteRows {
						s.Policy.LocalTTL = cache.Off
					}
				})
				var failure error
				pages := Track(t, rows, "pages", func(ctx context.Context, key string) (string, error) {
					row, _ := rows.Get(ctx, key)
					return row, failure
				}, func(s *Setup) {
					s.Policy.TTL, s.Policy.StaleTTL, s.Policy.RetryAfter, s.Policy.Jitter = 20*time.Second, time.Hour, 30*time.Second, cache.Off
				})
				site := Track(t, rows, "site", pages.Get, func(s *Setup) { s.Policy.TrackDependencies = false })
				pages.Expect(t, "k", V0, cache.TierLoader)
				if time.Sleep(15 * time.Second); c.failEarly {
					time.Sleep(6 * time.Second)
				}

				MustDo(t, rows.Invalidate(t.Context(), "k"))
				rows.MustGet(t, "k", V0) // the replica lags
				if synctest.Wait(); c.readPage {
					pages.MustGet(t, "k", V0)
					site.MustGet(t, "k", V0)
				}
				if failure = errors.New("the database is down"); c.failEarly {
					pages.MustGet(t, "k", V0)
				}
				w.Put("k", V1)
				time.Sleep(1010 * time.Millisecond)
				for _, outer := range []*Tracked{pages, site} {
					if v, err := outer.Get(t.Context(), "k"); !errors.Is(err, failure) {
						t.Errorf("%s returned %q, %v after the lag", outer.Name(), v, err)
					}
				}
			})
		})
	}
}

func TestNested_LagMarkerAppliesToAKeyOfTheSameBatch(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		w.Put("parent", V0) // the replica lags
		var tree *Instance
		tree = w.LiveInstance(t, ReplicaLag(time.Second), func(s *Setup) {
			s.Loader = func(ctx context.Context, keys []string) (map[string]string, error) {
				parent, err := w.Load(ctx, []string{"parent"})
				if err == nil && slices.Contains(keys, "child") {
					parent["child"], err = tree.Get(ctx, "parent")
				}
				return parent, err
			}
		})
		MustDo(t, tree.Invalidate(t.Context(), "parent"))
		if values, err := tree.GetMany(t.Context(), []string{"parent", "child"}); values["child"] != V0 || err != nil {
			t.Fatalf("GetMany = %v, %v", values, err)
		}
		w.Put("parent", V1)
		time.Sleep(time.Second)
		if v, err := tree.Fetch(t.Context(), "child", func(context.Context) (string, error) { return V1, nil }); v != V1 || err != nil {
			t.Errorf("the child is %q, %v after the lag of its parent", v, err)
		}
	})
}

func TestNested_InstancesShareTheLoadOfAnInnerKey(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		w.Put("k", V0)
		load := w.Hold(t)
		var reads []<-chan Answer[string]
		for _, page := range Bulk("page", 6) {
			rows := w.LiveInstance(t)
			pages := Track(t, rows, "pages", func(ctx context.Context, _ string) (string, error) { return rows.Get(ctx, "k") },
				func(s *Setup) { s.Policy.TrackDependencies = false })
			reads = append(reads, pages.StartGet(t.Context(), page), pages.StartGet(t.Context(), page+" too"))
		}
		synctest.Sleep(100 * time.Millisecond)
		load.Open()
		for _, read := range reads {
			(<-read).Must(t, V0)
		}
		if n := w.Loads(); n != 1 {
			t.Errorf("%d loads, want 1", n)
		}
	})
}
