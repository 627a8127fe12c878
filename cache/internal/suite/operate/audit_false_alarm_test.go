package operate

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/cachetest"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// The inner row changes and changes back during each load of the audit, which leaves the outer entry valid.
func TestAudit_IsInconclusiveIfADependencyChangesBack(t *testing.T) {
	for _, mode := range []cache.Mode{cache.ModeOn, cache.ModeShadow} {
		for _, local := range []bool{false, true} {
			InNewsroom(t, func(t *testing.T, n *Newsroom) {
				if n.Policy.AuditRate = 0; local {
					n.Redis = nil
				}
				inner, loads := n.Open(), 0
				write := func(row Article) {
					n.Put(1, row)
					MustDo(t, inner.Invalidate(t.Context(), 1))
				}
				outer := MustNew(t, inner.Client(), "page", cache.Single(func(ctx context.Context, key int) (Article, error) {
					if loads++; loads > 1 {
						write(Edited)
						defer func() { write(Draft); n.Read(inner, Draft) }()
					}
					return inner.Get(ctx, key)
				}), cache.Policy{TTL: time.Hour, TrackDependencies: true, AuditRate: 1, Mode: mode})
				for range 2 {
					Must(outer.Get(t.Context(), 1))
					time.Sleep(time.Second)
				}
				WantAudits(t, outer, AuditCounts{Inconclusive: 1})
			})
		}
	}
}

// The page is built while the inner cache is off, so it is newer than the inner entry, which has missed a write. The
// page is reported first, and converges once the row has been repaired.
func TestAudit_ComparesAPageWithItsInnerEntries(t *testing.T) {
	InNewsroom(t, func(t *testing.T, n *Newsroom) {
		inner := n.Open()
		page := MustNew(t, inner.Client(), "page", cache.Single(inner.Get), n.Policy)
		n.Read(inner, Draft)
		n.Put(1, Edited)
		MustDo(t, inner.SetMode(cache.ModeOff))
		n.Read(page, Edited)
		MustDo(t, inner.SetMode(cache.ModeOn))
		n.Read(page, Edited)
		WantAudits(t, page, AuditCounts{Mismatches: 1})
		n.Read(page, Draft) // the rebuild samples the row
		WantAudits(t, inner, AuditCounts{Mismatches: 1, Skipped: 2})
		n.Read(page, Draft)
		WantAudits(t, page, AuditCounts{Mismatches: 2})
		n.Read(page, Edited)
	})
}

// The reads of the audit succeed, but no process can deliver an invalidation.
func TestAudit_IsInconclusiveWhileRedisRefusesDeletes(t *testing.T) {
	server, rows, ctx := redistest.Start(t), cachetest.NewSource(map[int]Article{1: Draft}), t.Context()
	client := Must(cache.Open(server.Client(t), cache.Config{ReadBudget: Patience, WriteBudget: Patience, Logger: slog.New(slog.DiscardHandler)}))
	defer client.Close()
	c := MustNew(t, client, "article", rows.Load, cache.Policy{TTL: time.Hour, LocalTTL: cache.Off, AuditRate: 1, AuditDelay: 10 * time.Millisecond})
	Must(c.Get(ctx, 1))
	AwaitIdle(t, client)
	rows.Put(1, Edited)
	for i, replicas := range []string{"1", "0"} {
		server.Config(t, "min-replicas-to-write", replicas)
		Must(c.Get(ctx, 1))
		AwaitIdle(t, client)
		if s := c.Stats(); s.AuditsInconclusive != 1 || s.AuditMismatches != uint64(i) {
			t.Errorf("min-replicas-to-write %s: %d inconclusive, %d mismatches", replicas, s.AuditsInconclusive, s.AuditMismatches)
		}
	}
}

// The keys of the batch are in different slots, so the check for refused deletes must not combine them.
func TestAudit_ConfirmsABatchOnACluster(t *testing.T) {
	rows, ctx, keys := cachetest.NewSource(map[int]Article{}), t.Context(), []int{1, 2, 3, 4, 5, 6}
	config := cache.Config{Namespace: NewNamespace(t), ReadBudget: Patience, WriteBudget: Patience, Logger: slog.New(slog.DiscardHandler)}
	client := Must(cache.Open(redistest.SharedCluster(t).Client(t), config))
	defer client.Close()
	c := MustNew(t, client, "article", rows.Load, cache.Policy{TTL: time.Hour, LocalTTL: cache.Off, AuditRate: 1, AuditDelay: 10 * time.Millisecond})
	for _, row := range []Article{Draft, Edited} {
		for _, key := range keys {
			rows.Put(key, row)
		}
		Must(c.GetMany(ctx, keys))
		AwaitIdle(t, client)
	}
	if s := c.Stats(); s.AuditMismatches != uint64(len(keys)) {
		t.Errorf("%d mismatches for %d changed rows; %d audits were skipped and %d inconclusive", s.AuditMismatches, len(keys), s.AuditsSkipped, s.AuditsInconclusive)
	}
}

// Each shadow load races with a write, so its result may come from a lagging replica.
func TestShadow_RacingWritesAreNotFailuresOfTheLoader(t *testing.T) {
	InNewsroom(t, func(t *testing.T, n *Newsroom) {
		n.Policy = cache.Policy{TTL: time.Hour, ReplicaLag: time.Second}
		inner, racing := n.Open(), false
		outer := MustNew(t, inner.Client(), "page", cache.Single(func(ctx context.Context, key int) (Article, error) {
			if racing {
				n.Put(1, Article{Views: n.Calls()})
				MustDo(t, inner.Invalidate(t.Context(), 1))
			}
			return inner.Get(ctx, key)
		}), cache.Policy{TTL: time.Hour, TrackDependencies: true, Mode: cache.ModeShadow})
		for i := range 12 {
			time.Sleep(2 * time.Second)
			racing = i%2 == 1
			Must(outer.Get(t.Context(), 1))
		}
		WantAudits(t, outer, AuditCounts{Inconclusive: 6})
		if found := outer.Client().Check(t.Context()); len(found) != 0 {
			t.Error(found)
		}
	})
}
