package operate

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
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/cache/session"
)

func inUncachedModes(t *testing.T, test func(*testing.T, *Newsroom)) {
	for _, mode := range []cache.Mode{cache.ModeShadow, cache.ModeOff} {
		t.Run(string(mode), func(t *testing.T) {
			InNewsroom(t, func(t *testing.T, n *Newsroom) {
				n.Policy = cache.Policy{TTL: time.Hour, Mode: mode}
				test(t, n)
			})
		})
	}
}

func TestShadow_MeasuresAndComparesWithOneLoadPerRead(t *testing.T) {
	InNewsroom(t, func(t *testing.T, n *Newsroom) {
		n.Policy = cache.Policy{TTL: time.Hour, Mode: cache.ModeShadow}
		c := n.Open()
		for _, row := range []Article{Draft, Draft, Edited, Edited} {
			n.Put(1, row)
			n.Read(c, row)
		}
		if s := c.Stats(); s.HitRatio() != 0.75 || s.LocalHits != 3 || n.Calls() != 4 {
			t.Errorf("hit ratio %v, %d local hits and %d queries, want 0.75, 3 and 4", s.HitRatio(), s.LocalHits, n.Calls())
		}
		WantAudits(t, c, AuditCounts{Matches: 1, Mismatches: 1, Skipped: 1})
		n.Read(c, Edited)
		MustDo(t, c.SetMode(cache.ModeOn))
		if r, err := c.GetResult(t.Context(), 1); r.Value != Edited || r.Tier != cache.TierLocal {
			t.Errorf("after switching on: %+v, %v, want a warm cache", r, err)
		}
	})
}

func TestShadow_VolatileFieldsDoNotUseUpTheLimit(t *testing.T) {
	InNewsroom(t, func(t *testing.T, n *Newsroom) {
		n.Policy.Mode, n.Hooks.Equal = cache.ModeShadow, func(a, b Article) bool { return a.Title == b.Title }
		c := n.Open()
		for views := range 100 {
			n.Put(1, Article{Title: Draft.Title, Views: views})
			n.Read(c, Article{Title: Draft.Title, Views: views})
		}
		n.Put(1, Edited)
		n.Read(c, Edited)
		WantAudits(t, c, AuditCounts{Matches: 99, Mismatches: 1})
	})
}

func TestOff_ReadsWithoutRedis(t *testing.T) {
	InNewsroom(t, func(t *testing.T, n *Newsroom) {
		n.Policy.Mode, n.Loader = cache.ModeOff, nil
		n.Policy.AuditRate = 0
		c := n.Open()
		MustDo(t, c.Set(t.Context(), 1, Edited))
		time.Sleep(time.Millisecond)
		trips := c.Client().Stats().RoundTrips
		if rows, err := c.FetchMany(t.Context(), []int{1, 2}, n.Load); len(rows) != 1 || rows[1] != Draft || err != nil {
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
	inUncachedModes(t, func(t *testing.T, n *Newsroom) {
		n.Policy.TTL, n.Policy.StaleTTL, n.Policy.Fallback = time.Second, time.Hour, cache.FallbackError
		n.Hooks.Codec = cache.NewCodec[Article]("lossy", json.Marshal, func([]byte, any) error { return nil })
		c, failure := n.Open(), errors.New("database is down")
		n.Read(c, Draft)
		n.Read(c, Draft)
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
		n.Redis.Down()
		n.Read(c, Draft)
	})
}

// These reads go to the source in every mode, but use the codec if the cache is on.
func TestMode_DirectReadsSkipTheCodec(t *testing.T) {
	inUncachedModes(t, func(t *testing.T, n *Newsroom) {
		n.Hooks.Codec = cache.NewCodec[Article]("lossy", json.Marshal, func([]byte, any) error { return nil })
		c := n.Open()
		tx, finish := cache.InTx(session.Resume(t.Context(), ""))
		MustDo(t, c.Invalidate(tx, 1))
		job := session.Resume(t.Context(), session.Token(tx))
		MustDo(t, finish())
		if got, err := c.Get(job, 1); got != Draft {
			t.Errorf("the job of a transaction got %v, %v", got, err)
		}
		owners := []int{9, 1} // the key moves between two queries
		index := Must(cache.NewIndex(c, "title", func(context.Context, string) (owner int, _ error) {
			owner, owners = owners[0], owners[len(owners)-1:]
			return owner, nil
		}, func(a Article) string { return a.Title }))
		if got, err := index.Get(t.Context(), Draft.Title); got != Draft {
			t.Errorf("the index found %v, %v", got, err)
		}
	})
}

func TestMode_SharesAndLimitsLoads(t *testing.T) {
	inUncachedModes(t, func(t *testing.T, n *Newsroom) {
		var running atomic.Int64
		n.Config.MaxLoads = 2
		n.Loader = func(ctx context.Context, keys []int) (map[int]Article, error) {
			if running.Add(1) > 2 {
				t.Error("MaxLoads was exceeded")
			}
			defer running.Add(-1)
			defer time.Sleep(100 * time.Millisecond)
			return n.Load(ctx, keys)
		}
		c := n.Open()
		var readers sync.WaitGroup
		for i := range 90 {
			n.Put(i%3, Article{Views: i})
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
	inUncachedModes(t, func(t *testing.T, n *Newsroom) {
		a, b := n.Open(), n.Open()
		MustDo(t, errors.Join(a.SetMode(cache.ModeOn), b.SetMode("ON")))
		for i, writer := range []*Articles{a, b, a, b} {
			MustDo(t, a.SetMode(n.Policy.Mode))
			n.Put(1, Article{Views: i})
			MustDo(t, writer.Invalidate(t.Context(), 1))
			time.Sleep(time.Millisecond)
			MustDo(t, a.SetMode(cache.ModeOn))
			n.Read(a, Article{Views: i})
			n.Read(b, Article{Views: i})
		}
	})
}

// Sending every read to the primary during an incident would cause another one.
func TestMode_KeepsReadingTheReplica(t *testing.T) {
	inUncachedModes(t, func(t *testing.T, n *Newsroom) {
		n.Policy.ReplicaLag = time.Second
		n.Loader = cache.Single(func(ctx context.Context, _ int) (Article, error) {
			if cache.RecentlyInvalidated(ctx) {
				return Edited, nil
			}
			return Draft, nil
		})
		c := n.Open()
		for _, want := range []Article{Draft, Edited} {
			n.Read(c, want)
			n.Read(c, want)
			MustDo(t, c.Invalidate(t.Context(), 1))
		}
	})
}

func TestMode_AppliesToIndexes(t *testing.T) {
	inUncachedModes(t, func(t *testing.T, n *Newsroom) {
		c := n.Open()
		var finds, owner atomic.Int64
		index, err := cache.NewIndex(c, "title", func(context.Context, string) (int, error) {
			if finds.Add(1); owner.Load() == 0 {
				return 0, cache.ErrNotFound
			}
			return int(owner.Load()), nil
		}, func(a Article) string { return a.Title }, cache.IndexHooks[string]{NegativeTTL: time.Hour})
		MustDo(t, errors.Join(err, c.SetMode(cache.ModeOn)))
		lookup := func(want Article, queries int64) {
			t.Helper()
			if got, err := index.Get(t.Context(), Draft.Title); got != want || finds.Swap(0) != queries {
				t.Errorf("got %v, %v, want %v after %d queries", got, err, want, queries)
			}
			time.Sleep(time.Millisecond)
		}
		lookup(Article{}, 1)
		owner.Store(1)
		lookup(Article{}, 0)
		for _, each := range c.Client().Caches() {
			MustDo(t, each.SetMode(n.Policy.Mode))
		}
		lookup(Draft, 1)
		lookup(Draft, 1)
		MustDo(t, c.SetMode(cache.ModeOn))
		lookup(Article{}, 0) // the failed lookup was never invalidated
	})
}

func TestMode_OfAnInnerCache(t *testing.T) {
	inUncachedModes(t, func(t *testing.T, n *Newsroom) {
		inner := n.Open()
		outer, err := cache.New(inner.Client(), "page", cache.Single(inner.Get), cache.Policy{TTL: time.Hour, TrackDependencies: true})
		MustDo(t, err)
		n.Read(inner, Draft)
		n.Read(outer, Draft)
		n.Read(outer, Draft)
		if hit := outer.Stats().LocalHits == 1; hit != (inner.Mode() == cache.ModeShadow) || n.Log.Count("WARN") > 0 {
			t.Errorf("the page was cached: %v; log: %s", hit, &n.Log)
		}
		n.Put(1, Edited)
		MustDo(t, inner.Invalidate(t.Context(), 1))
		n.Read(outer, Edited)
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
	inUncachedModes(t, func(t *testing.T, n *Newsroom) {
		slow, c := n.Open(), n.Open()
		MustDo(t, slow.SetMode(cache.ModeOn))
		_, err := slow.Fetch(t.Context(), 1, func(context.Context) (Article, error) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
			defer cancel()
			return c.Get(ctx, 1)
		})
		MustDo(t, err)
	})
}

func TestShadow_CheckReportsATTLTooShortForAudits(t *testing.T) {
	InNewsroom(t, func(t *testing.T, n *Newsroom) {
		n.Policy = cache.Policy{TTL: AuditDelay}
		c := n.Open()
		for mode, want := range map[cache.Mode]bool{cache.ModeOn: false, cache.ModeShadow: true} {
			MustDo(t, c.SetMode(mode))
			if report := fmt.Sprint(c.Client().Check(t.Context())); strings.Contains(report, "expire before an audit") != want {
				t.Errorf("mode %s: %s", mode, report)
			}
		}
	})
}

func TestShadow_CheckAsksForEqualToCompareLiveObjects(t *testing.T) {
	InNewsroom(t, func(t *testing.T, n *Newsroom) {
		n.Policy = cache.Policy{TTL: time.Hour, LocalOnly: true, Mode: cache.ModeShadow}
		if found := n.Open().Client().Check(t.Context()); len(found) != 1 || found[0].Do != "set Hooks.Equal" {
			t.Errorf("without Equal: %v", found)
		}
		n.Hooks.Equal = func(a, b Article) bool { return a == b }
		if found := n.Open().Client().Check(t.Context()); len(found) != 0 {
			t.Errorf("with Equal: %v", found)
		}
	})
}

// A cache that is left off after an incident would otherwise look healthy.
func TestOff_IsReportedByCheck(t *testing.T) {
	InNewsroom(t, func(t *testing.T, n *Newsroom) {
		c := n.Open()
		Must(cache.NewIndex(c, "title", func(context.Context, string) (int, error) { return 1, nil }, func(a Article) string { return a.Title }))
		for mode, want := range map[cache.Mode]int{cache.ModeOn: 0, cache.ModeShadow: 0, cache.ModeOff: 1} {
			MustDo(t, c.SetMode(mode))
			if found := c.Client().Check(t.Context()); len(found) != want || want == 1 && found[0].What != `cache "article" is switched off` {
				t.Errorf("mode %s: %v", mode, found)
			}
		}
	})
}
