package cache_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache"
)

func TestAudit_RespectsItsRateAndLimit(t *testing.T) {
	inNewsroom(t, func(t *testing.T, n *newsroom) {
		n.policy.AuditRate = 0.1
		c, keys := n.open(), make([]int, 1000)
		for i := range keys {
			keys[i] = i
			n.Put(i, draft)
		}
		for range 2 {
			_, err := c.GetMany(t.Context(), keys)
			mustDo(t, err)
			synctest.Wait()
		}
		if s := c.Stats(); s.AuditMatches != 10 || s.AuditsSkipped < 85 || s.AuditsSkipped > 95 || n.Calls() != 2 {
			t.Errorf("%d matches, %d skipped and %d queries, want 10, about 90, and 2", s.AuditMatches, s.AuditsSkipped, n.Calls())
		}
	})
}

func TestAudit_UsesOnlyIdleSlots(t *testing.T) {
	inNewsroom(t, func(t *testing.T, n *newsroom) {
		n.config.MaxLoads = 1
		c := n.open()
		n.read(c, draft)
		_, err := c.Fetch(t.Context(), 2, func(context.Context) (article, error) { n.read(c, draft); return draft, nil })
		mustDo(t, err)
		_, err = c.GetCached(t.Context(), 1) // it never starts a load
		mustDo(t, err)
		wantAudits(t, c, auditCounts{skipped: 1})
	})
}

// The first ten keys of the batch must not use up the limit every time.
func TestAudit_ReachesEveryKeyOfARepeatedBatch(t *testing.T) {
	inNewsroom(t, func(t *testing.T, n *newsroom) {
		n.policy.NegativeTTL = time.Hour
		c, keys := n.open(), make([]int, 50)
		for i := range keys {
			keys[i] = i
		}
		for range 300 {
			_, err := c.GetMany(t.Context(), keys)
			mustDo(t, err)
			for _, key := range keys[20:] {
				n.Put(key, edited)
			}
			time.Sleep(time.Second)
		}
		if got := c.Stats().AuditMismatches; got != 30 {
			t.Errorf("%d mismatches, want 30", got)
		}
	})
}

func TestAudit_LeavesSlotsWhenTheSourceHangs(t *testing.T) {
	inNewsroom(t, func(t *testing.T, n *newsroom) {
		n.config.MaxLoads = 8
		n.loader = cache.Single(func(ctx context.Context, _ int) (article, error) { <-ctx.Done(); return article{}, ctx.Err() })
		c := n.open()
		for key := range 5 {
			mustDo(t, c.SetMany(t.Context(), map[int]article{key: draft, ^key: draft}))
			_, err := c.GetMany(t.Context(), []int{key, ^key})
			mustDo(t, err)
		}
		if synctest.Wait(); c.Client().Stats().LoadsRunning != 2 {
			t.Errorf("audits hold %d slots, want 2", c.Client().Stats().LoadsRunning)
		}
	})
}

// With a cycle in the data, one hit would keep causing loads.
func TestAudit_CausesNoFurtherAudits(t *testing.T) {
	inNewsroom(t, func(t *testing.T, n *newsroom) {
		var c *articles
		n.loader = cache.Single(func(ctx context.Context, key int) (article, error) { return c.Get(ctx, 1-key) })
		c = n.open()
		mustDo(t, c.SetMany(t.Context(), map[int]article{0: draft, 1: draft}))
		n.read(c, draft)
		wantAudits(t, c, auditCounts{matches: 1, skipped: 1})
	})
}

// A new or rarely read cache must be sampled too. About 50 of these 1,000 hits are.
func TestAudit_SamplesTheFirstHits(t *testing.T) {
	inNewsroom(t, func(t *testing.T, n *newsroom) {
		client, sampled := n.redis.Open(n.config), uint64(0)
		for i := range 100 {
			c, err := cache.New(client, fmt.Sprint(i), n.Load, cache.Policy{TTL: time.Hour, AuditRate: 0.05})
			mustDo(t, err)
			for range 11 {
				n.read(c, draft)
			}
			sampled += c.Stats().AuditMatches
		}
		if sampled == 0 {
			t.Error("no hit was sampled")
		}
	})
}

// A hot key that is waiting for confirmation must not keep other keys from being audited.
func TestAudit_KeyUnderAuditDoesNotUseUpTheLimit(t *testing.T) {
	inNewsroom(t, func(t *testing.T, n *newsroom) {
		c := n.suspect()
		mustDo(t, c.Set(t.Context(), 2, draft))
		n.Put(2, edited)
		for range 50 {
			n.read(c, draft)
		}
		_, err := c.Get(t.Context(), 2)
		mustDo(t, err)
		wantAudits(t, c, auditCounts{mismatches: 2, skipped: 50})
	})
}

func TestAudit_BoundsTheKeysUnderAudit_Long(t *testing.T) {
	inNewsroom(t, func(t *testing.T, n *newsroom) {
		n.policy.AuditLimit = 1000
		c, keys := n.open(), make([]int, 300)
		for _, row := range []article{draft, edited} {
			for i := range keys {
				keys[i] = i
				n.Put(i, row)
			}
			_, err := c.GetMany(t.Context(), keys)
			mustDo(t, err)
			synctest.Wait()
		}
		wantAudits(t, c, auditCounts{mismatches: 256, skipped: 44})
	})
}

func TestAudit_ConfirmationWaitsForASlot(t *testing.T) {
	for busy, want := range map[time.Duration]auditCounts{auditDelay * 3 / 2: {mismatches: 1}, auditDelay * 5 / 2: {inconclusive: 1}} {
		inNewsroom(t, func(t *testing.T, n *newsroom) {
			n.config.MaxLoads, n.policy.LoadTimeout = 1, time.Minute
			c := n.suspect()
			<-fetchFor(t.Context(), c, 2, busy)
			wantAudits(t, c, want)
		})
	}
}

// Audits have one slot here, and each request reads three rows before the first audit has ended.
func TestAudit_WaitsBehindOtherAudits(t *testing.T) {
	for query, want := range map[time.Duration]auditCounts{time.Millisecond: {matches: 3}, auditDelay / 5: {matches: 1, skipped: 2}} {
		inNewsroom(t, func(t *testing.T, n *newsroom) {
			n.config.MaxLoads = 4
			n.loader = cache.Single(func(context.Context, int) (article, error) { time.Sleep(query); return draft, nil })
			c := n.open()
			for range 2 {
				for key := range 3 {
					must(c.Get(t.Context(), key))
				}
				synctest.Wait()
			}
			wantAudits(t, c, want)
		})
	}
}

// The audits of another cache arrive faster than the only slot serves them, and can wait ten times as long.
func TestAudit_ConfirmationGoesBeforeNewAudits(t *testing.T) {
	inNewsroom(t, func(t *testing.T, n *newsroom) {
		n.config.MaxLoads, n.policy.AuditDelay = 4, time.Second
		c := n.suspect()
		slow := cache.Single(func(context.Context, int) (article, error) { time.Sleep(130 * time.Millisecond); return draft, nil })
		busy := mustNew(t, c.Client(), "busy", slow, cache.Policy{TTL: time.Hour, AuditRate: 1, AuditLimit: 100})
		for key := range 100 {
			mustDo(t, busy.Set(t.Context(), key, draft))
			must(busy.Get(t.Context(), key))
			time.Sleep(53 * time.Millisecond)
		}
		wantAudits(t, c, auditCounts{mismatches: 1})
		before := busy.Stats().AuditMatches
		if n.read(busy, draft); before == 0 {
			t.Error("the other cache was not audited")
		}
		if time.Sleep(time.Second); busy.Stats().AuditMatches != before+1 {
			t.Error("audits did not resume after the confirmation")
		}
	})
}
