package cache_test

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/cachetest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// The inner row changes and changes back during each load of the audit, which leaves the outer entry valid.
func TestAudit_IsInconclusiveIfADependencyChangesBack(t *testing.T) {
	for _, mode := range []cache.Mode{cache.ModeOn, cache.ModeShadow} {
		for _, local := range []bool{false, true} {
			inNewsroom(t, func(t *testing.T, n *newsroom) {
				if n.policy.AuditRate = 0; local {
					n.redis = nil
				}
				inner, loads := n.open(), 0
				write := func(row article) {
					n.Put(1, row)
					mustDo(t, inner.Invalidate(t.Context(), 1))
				}
				outer := mustNew(t, inner.Client(), "page", cache.Single(func(ctx context.Context, key int) (article, error) {
					if loads++; loads > 1 {
						write(edited)
						defer func() { write(draft); n.read(inner, draft) }()
					}
					return inner.Get(ctx, key)
				}), cache.Policy{TTL: time.Hour, TrackDependencies: true, AuditRate: 1, Mode: mode})
				for range 2 {
					must(outer.Get(t.Context(), 1))
					time.Sleep(time.Second)
				}
				wantAudits(t, outer, auditCounts{inconclusive: 1})
			})
		}
	}
}

// The page is built while the inner cache is off, so it is newer than the inner entry, which has missed a write. The
// page is reported first, and converges once the row has been repaired.
func TestAudit_ComparesAPageWithItsInnerEntries(t *testing.T) {
	inNewsroom(t, func(t *testing.T, n *newsroom) {
		inner := n.open()
		page := mustNew(t, inner.Client(), "page", cache.Single(inner.Get), n.policy)
		n.read(inner, draft)
		n.Put(1, edited)
		mustDo(t, inner.SetMode(cache.ModeOff))
		n.read(page, edited)
		mustDo(t, inner.SetMode(cache.ModeOn))
		n.read(page, edited)
		wantAudits(t, page, auditCounts{mismatches: 1})
		n.read(page, draft) // the rebuild samples the row
		wantAudits(t, inner, auditCounts{mismatches: 1, skipped: 2})
		n.read(page, draft)
		wantAudits(t, page, auditCounts{mismatches: 2})
		n.read(page, edited)
	})
}

// The reads of the audit succeed, but no process can deliver an invalidation.
func TestAudit_IsInconclusiveWhileRedisRefusesDeletes(t *testing.T) {
	server, rows, ctx := redistest.Start(t), cachetest.NewSource(map[int]article{1: draft}), t.Context()
	client := must(cache.Open(server.Client(t), cache.Config{ReadBudget: patience, WriteBudget: patience, Logger: slog.New(slog.DiscardHandler)}))
	defer client.Close()
	c := mustNew(t, client, "article", rows.Load, cache.Policy{TTL: time.Hour, LocalTTL: cache.Off, AuditRate: 1, AuditDelay: 10 * time.Millisecond})
	must(c.Get(ctx, 1))
	client.Idle(t)
	rows.Put(1, edited)
	for i, replicas := range []string{"1", "0"} {
		server.Config(t, "min-replicas-to-write", replicas)
		must(c.Get(ctx, 1))
		client.Idle(t)
		if s := c.Stats(); s.AuditsInconclusive != 1 || s.AuditMismatches != uint64(i) {
			t.Errorf("min-replicas-to-write %s: %d inconclusive, %d mismatches", replicas, s.AuditsInconclusive, s.AuditMismatches)
		}
	}
}

// The keys of the batch are in different slots, so the check for refused deletes must not combine them.
func TestAudit_ConfirmsABatchOnACluster(t *testing.T) {
	rows, ctx, keys := cachetest.NewSource(map[int]article{}), t.Context(), []int{1, 2, 3, 4, 5, 6}
	config := cache.Config{Namespace: newNamespace(t), ReadBudget: patience, WriteBudget: patience, Logger: slog.New(slog.DiscardHandler)}
	client := must(cache.Open(redistest.SharedCluster(t).Client(t), config))
	defer client.Close()
	c := mustNew(t, client, "article", rows.Load, cache.Policy{TTL: time.Hour, LocalTTL: cache.Off, AuditRate: 1, AuditDelay: 10 * time.Millisecond})
	for _, row := range []article{draft, edited} {
		for _, key := range keys {
			rows.Put(key, row)
		}
		must(c.GetMany(ctx, keys))
		client.Idle(t)
	}
	if n := c.Stats().AuditMismatches; n != uint64(len(keys)) {
		t.Errorf("%d mismatches for %d changed rows", n, len(keys))
	}
}

// Each shadow load races with a write, so its result may come from a lagging replica.
func TestShadow_RacingWritesAreNotFailuresOfTheLoader(t *testing.T) {
	inNewsroom(t, func(t *testing.T, n *newsroom) {
		n.policy = cache.Policy{TTL: time.Hour, ReplicaLag: time.Second}
		inner, racing := n.open(), false
		outer := mustNew(t, inner.Client(), "page", cache.Single(func(ctx context.Context, key int) (article, error) {
			if racing {
				n.Put(1, article{Views: n.Calls()})
				mustDo(t, inner.Invalidate(t.Context(), 1))
			}
			return inner.Get(ctx, key)
		}), cache.Policy{TTL: time.Hour, TrackDependencies: true, Mode: cache.ModeShadow})
		for i := range 12 {
			time.Sleep(2 * time.Second)
			racing = i%2 == 1
			must(outer.Get(t.Context(), 1))
		}
		wantAudits(t, outer, auditCounts{inconclusive: 6})
		if found := outer.Client().Check(t.Context()); len(found) != 0 {
			t.Error(found)
		}
	})
}
