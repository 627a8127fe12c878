package tiers_test

import (
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/tiers"
	. "github.com/go-nearside/nearside/cache/internal/enginetest"
	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/servertime"
)

func TestFillLifetime_EndsAtTheDeadline(t *testing.T) {
	Equal(t, "without a deadline", tiers.FillLifetime(&store.Fill{TTL: 50}, 100), tiers.Lifetime{From: 100, TTL: 50})
	Equal(t, "with a deadline", tiers.FillLifetime(&store.Fill{TTL: 50, Expires: 120}, 100), tiers.Lifetime{From: 100, TTL: 20})
	Equal(t, "with a stale period", tiers.FillLifetime(&store.Fill{TTL: 50, Stale: 5}, 100).StaleEnd, 155)
}

func TestUnverifiedSince_BackdatesALifetimeWithoutALiveBus(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		c := w.Cache()
		life := tiers.Lifetime{From: 100, TTL: 50}
		Equal(t, "with a live bus", c.UnverifiedSince(70, life), life)
		c.Process.SetBus(store.BusDown)
		Equal(t, "without one", c.UnverifiedSince(70, life), tiers.Lifetime{From: 70, TTL: 80})
	})
}

func TestLocalTTL_IsShortWhileTheBusIsDown(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		c := w.Cache()
		Equal(t, "a long TTL", c.LocalTTL(time.Hour, store.BusLive, false), TTL)
		Equal(t, "a short TTL", c.LocalTTL(time.Second, store.BusDisabled, true), time.Second)
		Equal(t, "without the bus", c.LocalTTL(time.Hour, store.BusDown, false), Heartbeat)
		Equal(t, "without the bus and the store", c.LocalTTL(time.Hour, store.BusDown, true), DegradedTTL)
		Equal(t, "without a local tier", w.Cache(WithoutLocal).LocalTTL(time.Hour, store.BusLive, false), 0)
	})
}

func TestLocalExpiry_CountsFromTheEpochOnlyWithoutABus(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		const age = 5 * time.Second
		live, noBus, unshared := w.Cache(), w.Process(WithoutBus).Cache("c"), w.LocalCache()
		w.Sleep(age)
		left := func(c *Cache, item *tiers.Item) time.Duration {
			return time.Duration(c.LocalExpiry(item, lifeOf(c)) - c.Now())
		}

		Equal(t, "a copy", left(live, live.Item("k")), TTL-servertime.Tick)
		Equal(t, "the only entry", left(unshared, unshared.Item("k")), TTL)
		Equal(t, "a copy without a bus", left(noBus, noBus.Item("k")), TTL-age-servertime.Tick)
		Equal(t, "one that was loaded without the epoch", left(noBus, new(tiers.Item)), TTL-servertime.Tick)
	})
}

// builtFrom stands for the dependencies of a row.
type builtFrom struct{ until servertime.Client }

func (builtFrom) Valid() bool                { return true }
func (builtFrom) EndsWithInner() bool        { return false }
func (builtFrom) Len() int                   { return 0 }
func (b builtFrom) Until() servertime.Client { return b.until }

func TestStoreLocal_SetsTheLifetime(t *testing.T) {
	const inner = 20 * time.Second
	derived := func(c *Cache, row *base.Row) { row.Tags = builtFrom{c.Now().Add(inner)} }
	for name, test := range map[string]struct {
		prepare           func(*Cache, *base.Row)
		expires, staleEnd time.Duration
	}{
		"plain":   {func(*Cache, *base.Row) {}, TTL, TTL + StaleTTL},
		"derived": {derived, inner, inner + StaleTTL},
		"derived, served stale": {func(c *Cache, row *base.Row) {
			derived(c, row)
			row.StaleReason = 1
		}, TTL, TTL + StaleTTL},
		"derived from an expired row": {func(c *Cache, row *base.Row) { row.Tags = builtFrom{c.Now() - 1} }, 0, StaleTTL},
		"bus down":                    {func(c *Cache, _ *base.Row) { c.Process.SetBus(store.BusDown) }, Heartbeat, Heartbeat},
		"bus down, FallbackStale": {func(c *Cache, _ *base.Row) {
			c.Process.SetBus(store.BusDown)
			c.Policy.FallbackStale = true
		}, Heartbeat, TTL + StaleTTL},
	} {
		Case(t, name, func(t *testing.T, w *World) {
			c := w.Cache(Stale)
			row, item := NewRow("k", "v"), c.Item("k")
			test.prepare(c, row)
			expires := c.StoreLocal(item, row, 1, tiers.Lifetime{From: c.Now(), TTL: TTL, StaleEnd: c.Now().Add(TTL + StaleTTL)})

			Equal(t, "the stored entry", c.Local.Last(item.Hash), row)
			c.Near("the expiry", expires, test.expires)
			c.Near("the end of the stale period", row.End(), test.staleEnd)
		})
	}
}

func TestStoreLocal_ValueThatIsNeverServedRemovesTheOldOne(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		c := w.Cache()
		old := c.Copy("k", "old")
		brief := tiers.Lifetime{From: c.Now(), TTL: time.Millisecond}

		stale := NewRow("k", "old")
		stale.StaleReason = 1
		Equal(t, "the expiry of a stale value", c.StoreLocal(c.Item("k"), stale, 1, brief), 0)
		Equal(t, "the entry after that", c.LocalRow("k"), old)
		Equal(t, "the expiry of a new value", c.StoreLocal(c.Item("k"), NewRow("k", "new"), 1, brief), 0)
		Equal(t, "the entry after that", c.LocalRow("k"), nil)
	})
}

func TestStoreLocal_SchedulesTheRefresh(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		c := w.Cache(Refreshing)
		row := c.Copy("k", "v")
		Equal(t, "a refresh is scheduled", row.Refreshable(), true)
		c.Near("the refresh", row.RefreshAt(), TTL/2)
	})
}

func TestLagLimit_RecognizesABriefEntry(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		c, without := w.Cache(Lagging), w.Cache()
		w.Sleep(time.Hour)
		at := func(d time.Duration) servertime.Client { return c.Now().Add(d) }

		Equal(t, "a brief entry", c.LagLimit(at(0), at(Lag)), at(Lag))
		Equal(t, "an ordinary entry near its end", c.LagLimit(at(-TTL), at(Lag)), 0)
		Equal(t, "one that outlives any marker", c.LagLimit(at(0), at(Lag+time.Second)), 0)
		Equal(t, "without ReplicaLag", without.LagLimit(at(0), at(0)), 0)
	})
}

func TestNew_LimitsTheLocalTier(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		kept := func(option Option) (n int) {
			c := w.Cache(option)
			for key := range 200 {
				text := string(rune('A' + key))
				c.StoreLocal(c.Item(text), NewRow(text, "v"), 1, lifeOf(c))
			}
			return int(c.Local.Bytes())
		}
		small := func(s *Setup) { s.Policy.LocalBytes = 10 * local.MinEntryBytes }
		withCostHook := func(s *Setup) {
			small(s)
			s.Values.Cost = func(*base.Row) int64 { return 1 }
		}
		withBudget := func(s *Setup) { s.Policy.Budget = local.NewBudget(50) }

		Equal(t, "LocalBytes limits the number of entries", kept(small) <= 10, true)
		Equal(t, "entries with Hooks.Cost", kept(withCostHook), 200)
		Equal(t, "the budget limits the size", kept(withBudget) <= 50, true)
	})
}

// lifeOf returns the lifetime of a value that is stored now.
func lifeOf(c *Cache) tiers.Lifetime { return tiers.Lifetime{From: c.Now(), TTL: TTL} }
