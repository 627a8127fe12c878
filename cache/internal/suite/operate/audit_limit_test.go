package operate

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

func TestAudit_RespectsItsRateAndLimit(t *testing.T) {
	InNewsroom(t, func(t *testing.T, n *Newsroom) {
		n.Policy.AuditRate = 0.1
		c, keys := n.Open(), make([]int, 1000)
		for i := range keys {
			keys[i] = i
			n.Put(i, Draft)
		}
		for range 2 {
			_, err := c.GetMany(t.Context(), keys)
			MustDo(t, err)
			synctest.Wait()
		}
		if s := c.Stats(); s.AuditMatches != 10 || s.AuditsSkipped < 85 || s.AuditsSkipped > 95 || n.Calls() != 2 {
			t.Errorf("%d matches, %d skipped and %d queries, want 10, about 90, and 2", s.AuditMatches, s.AuditsSkipped, n.Calls())
		}
	})
}

func TestAudit_UsesOnlyIdleSlots(t *testing.T) {
	InNewsroom(t, func(t *testing.T, n *Newsroom) {
		n.Config.MaxLoads = 1
		c := n.Open()
		n.Read(c, Draft)
		_, err := c.Fetch(t.Context(), 2, func(context.Context) (Article, error) { n.Read(c, Draft); return Draft, nil })
		MustDo(t, err)
		_, err = c.GetCached(t.Context(), 1) // it never starts a load
		MustDo(t, err)
		WantAudits(t, c, AuditCounts{Skipped: 1})
	})
}

// The first ten keys of the batch must not use up the limit every time.
func TestAudit_ReachesEveryKeyOfARepeatedBatch(t *testing.T) {
	InNewsroom(t, func(t *testing.T, n *Newsroom) {
		n.Policy.NegativeTTL = time.Hour
		c, keys := n.Open(), make([]int, 50)
		for i := range keys {
			keys[i] = i
		}
		for range 300 {
			_, err := c.GetMany(t.Context(), keys)
			MustDo(t, err)
			for _, key := range keys[20:] {
				n.Put(key, Edited)
			}
			time.Sleep(time.Second)
		}
		if got := c.Stats().AuditMismatches; got != 30 {
			t.Errorf("%d mismatches, want 30", got)
		}
	})
}

func TestAudit_LeavesSlotsWhenTheSourceHangs(t *testing.T) {
	InNewsroom(t, func(t *testing.T, n *Newsroom) {
		n.Config.MaxLoads = 8
		n.Loader = cache.Single(func(ctx context.Context, _ int) (Article, error) { <-ctx.Done(); return Article{}, ctx.Err() })
		c := n.Open()
		for key := range 5 {
			MustDo(t, c.SetMany(t.Context(), map[int]Article{key: Draft, ^key: Draft}))
			_, err := c.GetMany(t.Context(), []int{key, ^key})
			MustDo(t, err)
		}
		if synctest.Wait(); c.Client().Stats().LoadsRunning != 2 {
			t.Errorf("audits hold %d slots, want 2", c.Client().Stats().LoadsRunning)
		}
	})
}

// With a cycle in the data, one hit would keep causing loads.
func TestAudit_CausesNoFurtherAudits(t *testing.T) {
	InNewsroom(t, func(t *testing.T, n *Newsroom) {
		var c *Articles
		n.Loader = cache.Single(func(ctx context.Context, key int) (Article, error) { return c.Get(ctx, 1-key) })
		c = n.Open()
		MustDo(t, c.SetMany(t.Context(), map[int]Article{0: Draft, 1: Draft}))
		n.Read(c, Draft)
		WantAudits(t, c, AuditCounts{Matches: 1, Skipped: 1})
	})
}

// A new or rarely read cache must be sampled too. About 50 of these 1,000 hits are.
func TestAudit_SamplesTheFirstHits(t *testing.T) {
	InNewsroom(t, func(t *testing.T, n *Newsroom) {
		client, sampled := n.Redis.Open(n.Config), uint64(0)
		for i := range 100 {
			c, err := cache.New(client, fmt.Sprint(i), n.Load, cache.Policy{TTL: time.Hour, AuditRate: 0.05})
			MustDo(t, err)
			for range 11 {
				n.Read(c, Draft)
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
	InNewsroom(t, func(t *testing.T, n *Newsroom) {
		c := n.Suspect()
		WriteThrough(t, c, 2, Draft)
		n.Put(2, Edited)
		for range 50 {
			n.Read(c, Draft)
		}
		_, err := c.Get(t.Context(), 2)
		MustDo(t, err)
		WantAudits(t, c, AuditCounts{Mismatches: 2, Skipped: 50})
	})
}

func TestAudit_BoundsTheKeysUnderAudit_Long(t *testing.T) {
	InNewsroom(t, func(t *testing.T, n *Newsroom) {
		n.Policy.AuditLimit = 1000
		c, keys := n.Open(), make([]int, 300)
		for _, row := range []Article{Draft, Edited} {
			for i := range keys {
				keys[i] = i
				n.Put(i, row)
			}
			_, err := c.GetMany(t.Context(), keys)
			MustDo(t, err)
			synctest.Wait()
		}
		WantAudits(t, c, AuditCounts{Mismatches: 256, Skipped: 44})
	})
}

func TestAudit_ConfirmationWaitsForASlot(t *testing.T) {
	for busy, want := range map[time.Duration]AuditCounts{AuditDelay * 3 / 2: {Mismatches: 1}, AuditDelay * 5 / 2: {Inconclusive: 1}} {
		InNewsroom(t, func(t *testing.T, n *Newsroom) {
			n.Config.MaxLoads, n.Policy.LoadTimeout = 1, time.Minute
			c := n.Suspect()
			<-FetchFor(t.Context(), c, 2, busy)
			WantAudits(t, c, want)
		})
	}
}

// Audits have one slot here, and each request reads three rows before the first audit has ended.
func TestAudit_WaitsBehindOtherAudits(t *testing.T) {
	for query, want := range map[time.Duration]AuditCounts{time.Millisecond: {Matches: 3}, AuditDelay / 5: {Matches: 1, Skipped: 2}} {
		InNewsroom(t, func(t *testing.T, n *Newsroom) {
			n.Config.MaxLoads = 4
			n.Loader = cache.Single(func(context.Context, int) (Article, error) { time.Sleep(query); return Draft, nil })
			c := n.Open()
			for range 2 {
				for key := range 3 {
					Must(c.Get(t.Context(), key))
				}
				synctest.Wait()
			}
			WantAudits(t, c, want)
		})
	}
}

// The audits of another cache arrive faster than the only slot serves them, and can wait ten times as long.
func TestAudit_ConfirmationGoesBeforeNewAudits(t *testing.T) {
	InNewsroom(t, func(t *testing.T, n *Newsroom) {
		n.Config.MaxLoads, n.Policy.AuditDelay = 4, time.Second
		c := n.Suspect()
		slow := cache.Single(func(context.Context, int) (Article, error) { time.Sleep(130 * time.Millisecond); return Draft, nil })
		busy := MustNew(t, c.Client(), "busy", slow, cache.Policy{TTL: time.Hour, AuditRate: 1, AuditLimit: 100})
		for key := range 100 {
			WriteThrough(t, busy, key, Draft)
			Must(busy.Get(t.Context(), key))
			time.Sleep(53 * time.Millisecond)
		}
		WantAudits(t, c, AuditCounts{Mismatches: 1})
		before := busy.Stats().AuditMatches
		if n.Read(busy, Draft); before == 0 {
			t.Error("the other cache was not audited")
		}
		if time.Sleep(time.Second); busy.Stats().AuditMatches != before+1 {
			t.Error("audits did not resume after the confirmation")
		}
	})
}
