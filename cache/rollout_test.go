package cache_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/session"
)

func inUncachedModes(t *testing.T, test func(*testing.T, *newsroom)) {
	for _, mode := range []cache.Mode{cache.ModeShadow, cache.ModeOff} {
		t.Run(string(mode), func(t *testing.T) {
			inNewsroom(t, func(t *testing.T, n *newsroom) {
				n.policy = cache.Policy{TTL: time.Hour, Mode: mode}
				test(t, n)
			})
		})
	}
}

func TestShadow_MeasuresAndComparesWithOneLoadPerRead(t *testing.T) {
	inNewsroom(t, func(t *testing.T, n *newsroom) {
		n.policy = cache.Policy{TTL: time.Hour, Mode: cache.ModeShadow}
		c := n.open()
		for _, row := range []article{draft, draft, edited, edited} {
			n.Put(1, row)
			n.read(c, row)
		}
		if s := c.Stats(); s.HitRatio() != 0.75 || s.LocalHits != 3 || n.Calls() != 4 {
			t.Errorf("hit ratio %v, %d local hits and %d queries, want 0.75, 3 and 4", s.HitRatio(), s.LocalHits, n.Calls())
		}
		wantAudits(t, c, auditCounts{matches: 1, mismatches: 1, skipped: 1})
		n.read(c, edited)
		mustDo(t, c.SetMode(cache.ModeOn))
		if r, err := c.GetResult(t.Context(), 1); r.Value != edited || r.Tier != cache.TierLocal {
			t.Errorf("after switching on: %+v, %v, want a warm cache", r, err)
		}
	})
}

func TestShadow_VolatileFieldsDoNotUseUpTheLimit(t *testing.T) {
	inNewsroom(t, func(t *testing.T, n *newsroom) {
		n.policy.Mode, n.hooks.Equal = cache.ModeShadow, func(a, b article) bool { return a.Title == b.Title }
		c := n.open()
		for views := range 100 {
			n.Put(1, article{draft.Title, views})
			n.read(c, article{draft.Title, views})
		}
		n.Put(1, edited)
		n.read(c, edited)
		wantAudits(t, c, auditCounts{matches: 99, mismatches: 1})
	})
}

func TestOff_ReadsWithoutRedis(t *testing.T) {
	inNewsroom(t, func(t *testing.T, n *newsroom) {
		n.policy.Mode, n.loader = cache.ModeOff, nil
		n.policy.AuditRate = 0
		c := n.open()
		mustDo(t, c.Set(t.Context(), 1, edited))
		time.Sleep(time.Millisecond)
		trips := c.Client().Stats().RoundTrips
		if rows, err := c.FetchMany(t.Context(), []int{1, 2}, n.Load); len(rows) != 1 || rows[1] != draft || err != nil {
			t.Errorf("FetchMany: %v, %v", rows, err)
		}
		if _, err := c.Get(t.Context(), 1); !errors.Is(err, cache.ErrNotCached) {
			t.Errorf("Get without a loader: %v", err)
		}
		if more := c.Client().Stats().RoundTrips - trips; more != 0 {
			t.Errorf("%d round trips", more)
		}
		for _, mode := range []cache.Mode{cache.ModeShadow, "", "dark"} {
			if err := c.SetMode(mode); err == nil || c.Mode() != cache.ModeOff {
				t.Errorf("SetMode(%q) returned %v and left the mode %s", mode, err, c.Mode())
			}
		}
	})
}

func TestMode_ReturnsTheResultOfTheLoader(t *testing.T) {
	inUncachedModes(t, func(t *testing.T, n *newsroom) {
		n.policy.TTL, n.policy.StaleTTL, n.policy.Fallback = time.Second, time.Hour, cache.FallbackError
		n.hooks.Codec = cache.NewCodec[article]("lossy", json.Marshal, func([]byte, any) error { return nil })
		c, failure := n.open(), errors.New("database is down")
		n.read(c, draft)
		n.read(c, draft)
		if _, err := c.GetCached(t.Context(), 1); !errors.Is(err, cache.ErrNotCached) {
			t.Errorf("GetCached: %v", err)
		}
		n.Fail(failure)
		for range 2 { // with a fresh entry, and then with a stale one
			if r, err := c.GetResult(t.Context(), 1); !errors.Is(err, failure) || string(r.Why) != string(c.Mode()) {
				t.Errorf("got %+v, %v", r, err)
			}
			time.Sleep(2 * time.Second)
		}
		if n.Calls() != 4 {
			t.Errorf("%d queries for four reads", n.Calls())
		}
		n.Fail(nil)
		n.redis.Down()
		n.read(c, draft)
	})
}

// These reads go to the source in every mode, but use the codec if the cache is on.
func TestMode_DirectReadsSkipTheCodec(t *testing.T) {
	inUncachedModes(t, func(t *testing.T, n *newsroom) {
		n.hooks.Codec = cache.NewCodec[article]("lossy", json.Marshal, func([]byte, any) error { return nil })
		c := n.open()
		tx, finish := cache.InTx(session.Resume(t.Context(), ""))
		mustDo(t, c.Invalidate(tx, 1))
		job := session.Resume(t.Context(), session.Token(tx))
		mustDo(t, finish())
		if got, err := c.Get(job, 1); got != draft {
			t.Errorf("the job of a transaction got %v, %v", got, err)
		}
		owners := []int{9, 1} // the key moves between two queries
		index := must(cache.NewIndex(c, "title", func(context.Context, string) (owner int, _ error) {
			owner, owners = owners[0], owners[len(owners)-1:]
			return owner, nil
		}, func(a article) string { return a.Title }))
		if got, err := index.Get(t.Context(), draft.Title); got != draft {
			t.Errorf("the index found %v, %v", got, err)
		}
	})
}

func TestMode_SharesAndLimitsLoads(t *testing.T) {
	inUncachedModes(t, func(t *testing.T, n *newsroom) {
		var running atomic.Int64
		n.config.MaxLoads = 2
		n.loader = func(ctx context.Context, keys []int) (map[int]article, error) {
			if running.Add(1) > 2 {
				t.Error("MaxLoads was exceeded")
			}
			defer running.Add(-1)
			defer time.Sleep(100 * time.Millisecond)
			return n.Load(ctx, keys)
		}
		c := n.open()
		var readers sync.WaitGroup
		for i := range 90 {
			n.Put(i%3, article{Views: i})
			readers.Go(func() {
				if got, err := c.Get(t.Context(), i%3); got.Views < i || err != nil {
					t.Errorf("got %v, %v after write %d", got, err, i)
				}
			})
			time.Sleep(time.Millisecond)
		}
		if readers.Wait(); n.Calls() != 6 {
			t.Errorf("%d queries for three keys, want two each", n.Calls())
		}
		if s := c.Stats(); s.Joined+s.Loads-s.AuditLoads != 90 {
			t.Errorf("the reads are not counted once each: %+v", s)
		}
	})
}

func TestMode_DeliversInvalidations(t *testing.T) {
	inUncachedModes(t, func(t *testing.T, n *newsroom) {
		a, b := n.open(), n.open()
		mustDo(t, errors.Join(a.SetMode(cache.ModeOn), b.SetMode("ON")))
		for i, writer := range []*articles{a, b, a, b} {
			mustDo(t, a.SetMode(n.policy.Mode))
			n.Put(1, article{Views: i})
			mustDo(t, writer.Invalidate(t.Context(), 1))
			time.Sleep(time.Millisecond)
			mustDo(t, a.SetMode(cache.ModeOn))
			n.read(a, article{Views: i})
			n.read(b, article{Views: i})
		}
	})
}

// Sending every read to the primary during an incident would cause another one.
func TestMode_KeepsReadingTheReplica(t *testing.T) {
	inUncachedModes(t, func(t *testing.T, n *newsroom) {
		n.policy.ReplicaLag = time.Second
		n.loader = cache.Single(func(ctx context.Context, _ int) (article, error) {
			if cache.RecentlyInvalidated(ctx) {
				return edited, nil
			}
			return draft, nil
		})
		c := n.open()
		for _, want := range []article{draft, edited} {
			n.read(c, want)
			n.read(c, want)
			mustDo(t, c.Invalidate(t.Context(), 1))
		}
	})
}

func TestMode_AppliesToIndexes(t *testing.T) {
	inUncachedModes(t, func(t *testing.T, n *newsroom) {
		c := n.open()
		var finds, owner atomic.Int64
		index, err := cache.NewIndex(c, "title", func(context.Context, string) (int, error) {
			if finds.Add(1); owner.Load() == 0 {
				return 0, cache.ErrNotFound
			}
			return int(owner.Load()), nil
		}, func(a article) string { return a.Title }, cache.IndexHooks[string]{NegativeTTL: time.Hour})
		mustDo(t, errors.Join(err, c.SetMode(cache.ModeOn)))
		lookup := func(want article, queries int64) {
			t.Helper()
			if got, err := index.Get(t.Context(), draft.Title); got != want || finds.Swap(0) != queries {
				t.Errorf("got %v, %v, want %v after %d queries", got, err, want, queries)
			}
			time.Sleep(time.Millisecond)
		}
		lookup(article{}, 1)
		owner.Store(1)
		lookup(article{}, 0)
		for _, each := range c.Client().Caches() {
			mustDo(t, each.SetMode(n.policy.Mode))
		}
		lookup(draft, 1)
		lookup(draft, 1)
		mustDo(t, c.SetMode(cache.ModeOn))
		lookup(article{}, 0) // the failed lookup was never invalidated
	})
}

func TestMode_OfAnInnerCache(t *testing.T) {
	inUncachedModes(t, func(t *testing.T, n *newsroom) {
		inner := n.open()
		outer, err := cache.New(inner.Client(), "page", cache.Single(inner.Get), cache.Policy{TTL: time.Hour, TrackDependencies: true})
		mustDo(t, err)
		n.read(inner, draft)
		n.read(outer, draft)
		n.read(outer, draft)
		if hit := outer.Stats().LocalHits == 1; hit != (inner.Mode() == cache.ModeShadow) || n.log.Count("WARN") > 0 {
			t.Errorf("the page was cached: %v; log: %s", hit, &n.log)
		}
		n.Put(1, edited)
		mustDo(t, inner.Invalidate(t.Context(), 1))
		n.read(outer, edited)
	})
}

func TestMode_UnmarshalText(t *testing.T) {
	for text, want := range map[string]cache.Mode{
		"Shadow": cache.ModeShadow, "ModeOff": cache.ModeOff, "off\n": cache.ModeOff, "false": cache.ModeOff, "No": cache.ModeOff, "true": cache.ModeOn,
		"mode": "", "dark": "", " ": "",
	} {
		var got cache.Mode
		if err := got.UnmarshalText([]byte(text)); got != want || (err != nil) != (want == "") {
			t.Errorf("%q: got %q, %v", text, got, err)
		}
	}
}

func TestMode_DoesNotWaitForAnotherProcess(t *testing.T) {
	inUncachedModes(t, func(t *testing.T, n *newsroom) {
		slow, c := n.open(), n.open()
		mustDo(t, slow.SetMode(cache.ModeOn))
		_, err := slow.Fetch(t.Context(), 1, func(context.Context) (article, error) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
			defer cancel()
			return c.Get(ctx, 1)
		})
		mustDo(t, err)
	})
}

func TestShadow_CheckReportsATTLTooShortForAudits(t *testing.T) {
	inNewsroom(t, func(t *testing.T, n *newsroom) {
		n.policy = cache.Policy{TTL: auditDelay}
		c := n.open()
		for mode, want := range map[cache.Mode]bool{cache.ModeOn: false, cache.ModeShadow: true} {
			mustDo(t, c.SetMode(mode))
			if report := fmt.Sprint(c.Client().Check(t.Context())); strings.Contains(report, "expire before an audit") != want {
				t.Errorf("mode %s: %s", mode, report)
			}
		}
	})
}

func TestShadow_CheckAsksForEqualToCompareLiveObjects(t *testing.T) {
	inNewsroom(t, func(t *testing.T, n *newsroom) {
		n.policy = cache.Policy{TTL: time.Hour, LocalOnly: true, Mode: cache.ModeShadow}
		if found := n.open().Client().Check(t.Context()); len(found) != 1 || found[0].Do != "set Hooks.Equal" {
			t.Errorf("without Equal: %v", found)
		}
		n.hooks.Equal = func(a, b article) bool { return a == b }
		if found := n.open().Client().Check(t.Context()); len(found) != 0 {
			t.Errorf("with Equal: %v", found)
		}
	})
}

// A cache that is left off after an incident would otherwise look healthy.
func TestOff_IsReportedByCheck(t *testing.T) {
	inNewsroom(t, func(t *testing.T, n *newsroom) {
		c := n.open()
		must(cache.NewIndex(c, "title", func(context.Context, string) (int, error) { return 1, nil }, func(a article) string { return a.Title }))
		for mode, want := range map[cache.Mode]int{cache.ModeOn: 0, cache.ModeShadow: 0, cache.ModeOff: 1} {
			mustDo(t, c.SetMode(mode))
			if found := c.Client().Check(t.Context()); len(found) != want || want == 1 && found[0].What != `cache "article" is switched off` {
				t.Errorf("mode %s: %v", mode, found)
			}
		}
	})
}
