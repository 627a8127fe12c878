package cache_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache"
)

func TestNested_OuterEntryExpiresWithTheLagMarkerOfAnInnerOne(t *testing.T) {
	for name, c := range map[string]struct{ warm, local, tracked bool }{
		"loaded": {}, "from Redis": {warm: true}, "OpenLocal": {warm: true, local: true}, "tracked": {warm: true, tracked: true},
	} {
		t.Run(name, func(t *testing.T) {
			inFakeWorld(t, func(t *testing.T, w *world) {
				w.put("k", v0) // the replica lags
				rows := w.liveInstance(t, replicaLag(time.Second), func(s *setup) { s.local = c.local })
				pages := track(t, rows, "pages", rows.Get, func(s *setup) { s.policy.TrackDependencies = c.tracked })
				if mustDo(t, rows.Invalidate(t.Context(), "k")); c.warm {
					rows.mustGet(t, "k", v0)
				}
				time.Sleep(500 * time.Millisecond)
				pages.expect(t, "k", v0, cache.TierLoader)
				pages.expect(t, "k", v0, cache.TierLocal)
				w.put("k", v1)
				time.Sleep(510 * time.Millisecond)
				pages.expect(t, "k", v1, cache.TierLoader)
				time.Sleep(10 * time.Second)
				pages.expect(t, "k", v1, cache.TierLocal)
			})
		})
	}
}

// A lagging replica returns the row as it was before the write, so the reloaded row confirms the old page. That must
// count only until the lag has passed, also for stale-if-error and for the entries that are built from the page.
func TestNested_LaggingRowConfirmsAnOlderPageOnlyDuringTheLag(t *testing.T) {
	for name, c := range map[string]struct{ local, remoteRows, readPage, failEarly bool }{
		"local copies": {}, "local copies, page read": {readPage: true}, "rows in Redis": {remoteRows: true, readPage: true},
		"OpenLocal": {local: true}, "OpenLocal, page read": {local: true, readPage: true}, "served stale during the lag": {failEarly: true},
	} {
		t.Run(name, func(t *testing.T) {
			inFakeWorld(t, func(t *testing.T, w *world) {
				w.put("k", v0)
				rows := w.liveInstance(t, replicaLag(time.Second), func(s *setup) {
					if s.local, s.policy.TTL = c.local, 10*time.Second; c.remoteRows {
						s.policy.LocalTTL = cache.Off
					}
				})
				var failure error
				pages := track(t, rows, "pages", func(ctx context.Context, key string) (string, error) {
					row, _ := rows.Get(ctx, key)
					return row, failure
				}, func(s *setup) {
					s.policy.TTL, s.policy.StaleTTL, s.policy.RetryAfter, s.policy.Jitter = 20*time.Second, time.Hour, 30*time.Second, cache.Off
				})
				site := track(t, rows, "site", pages.Get, func(s *setup) { s.policy.TrackDependencies = false })
				pages.expect(t, "k", v0, cache.TierLoader)
				if time.Sleep(15 * time.Second); c.failEarly {
					time.Sleep(6 * time.Second)
				}

				mustDo(t, rows.Invalidate(t.Context(), "k"))
				rows.mustGet(t, "k", v0) // the replica lags
				if synctest.Wait(); c.readPage {
					pages.mustGet(t, "k", v0)
					site.mustGet(t, "k", v0)
				}
				if failure = errors.New("the database is down"); c.failEarly {
					pages.mustGet(t, "k", v0)
				}
				w.put("k", v1)
				time.Sleep(1010 * time.Millisecond)
				for _, outer := range []*tracked{pages, site} {
					if v, err := outer.Get(t.Context(), "k"); !errors.Is(err, failure) {
						t.Errorf("%s returned %q, %v after the lag", outer.Name(), v, err)
					}
				}
			})
		})
	}
}

func TestNested_LagMarkerAppliesToAKeyOfTheSameBatch(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		w.put("parent", v0) // the replica lags
		var tree *instance
		tree = w.liveInstance(t, replicaLag(time.Second), func(s *setup) {
			s.loader = func(ctx context.Context, keys []string) (map[string]string, error) {
				parent, err := w.load(ctx, []string{"parent"})
				if err == nil && slices.Contains(keys, "child") {
					parent["child"], err = tree.Get(ctx, "parent")
				}
				return parent, err
			}
		})
		mustDo(t, tree.Invalidate(t.Context(), "parent"))
		if values, err := tree.GetMany(t.Context(), []string{"parent", "child"}); values["child"] != v0 || err != nil {
			t.Fatalf("GetMany = %v, %v", values, err)
		}
		w.put("parent", v1)
		time.Sleep(time.Second)
		if v, err := tree.Fetch(t.Context(), "child", func(context.Context) (string, error) { return v1, nil }); v != v1 || err != nil {
			t.Errorf("the child is %q, %v after the lag of its parent", v, err)
		}
	})
}

func TestNested_InstancesShareTheLoadOfAnInnerKey(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		w.put("k", v0)
		load := w.hold(t)
		var reads []<-chan answer[string]
		for _, page := range bulk("page", 6) {
			rows := w.liveInstance(t)
			pages := track(t, rows, "pages", func(ctx context.Context, _ string) (string, error) { return rows.Get(ctx, "k") },
				func(s *setup) { s.policy.TrackDependencies = false })
			reads = append(reads, pages.startGet(t.Context(), page), pages.startGet(t.Context(), page+" too"))
		}
		time.Sleep(100 * time.Millisecond)
		synctest.Wait()
		load.open()
		for _, read := range reads {
			(<-read).must(t, v0)
		}
		if n := w.loads(); n != 1 {
			t.Errorf("%d loads, want 1", n)
		}
	})
}
