package mysqlfeed_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/invalidation/mysqlfeed"
)

func TestFullRedis_DoesNotPreventAStart_Long(t *testing.T) {
	w, server := newWorld(t), redistest.Start(t)
	p := w.processAt(t, server.Addr())
	cached(t, p.products, 1)
	server.Config(t, "maxmemory", "1")
	w.SQL(t, "UPDATE products SET name = 'new'")
	p.start(t, mysqlfeed.Config{}).checkCurrent(t, "the start", 1)
}

func TestTakeover_ContinuesFromTheCheckpoint_Long(t *testing.T) {
	w := newWorld(t)
	toDatabase, toRedis := redistest.NewProxy(t, w.Addr), redistest.NewProxy(t, w.redisAddr)
	for _, tc := range []struct {
		name  string
		fault func(*process)
	}{
		{"Redis is unreachable", func(*process) { toRedis.Refuse(true); toRedis.Cut() }},
		{"exit", func(p *process) { p.stop() }}, // while the previous instance reconnects to Redis
		{"host disappears", func(*process) { toDatabase.BlackHole() }},
	} {
		name := tc.name
		first := w.processAt(t, toRedis.Addr()).start(t, mysqlfeed.Config{DSN: "root@tcp(" + toDatabase.Addr() + ")/shop"})
		feedtest.Eventually(t, "the first instance reads", func() bool { return first.feed.Stats().Active })
		second := w.withFeed(t)
		if second.feed.Stats().Active {
			t.Errorf("%s: both instances read", name)
		}
		tc.fault(first)
		if second.change(t, "UPDATE products SET name = '"+name+"'") {
			t.Errorf("%s: a whole cache was invalidated", name)
		}
		first.stop()
		second.stop()
		toDatabase.Heal()
		toRedis.Refuse(false)
	}
}

// The outage lasts until the reader has given up and started again.
func TestRedisOutage_ContinuesFromTheCheckpoint_Long(t *testing.T) {
	w := newWorld(t)
	toRedis := redistest.NewProxy(t, w.redisAddr)
	w.awaitCheckpoint(t)
	p := w.processAt(t, toRedis.Addr()).start(t, mysqlfeed.Config{})
	cached(t, p.products, 1)
	toRedis.Refuse(true)
	toRedis.Cut()
	w.SQL(t, "UPDATE products SET name = 'new'")
	feedtest.Eventually(t, "the feed cannot read the checkpoint", func() bool { return errors.Is(p.feed.Stats().Problem, cache.ErrUnavailable) })
	toRedis.Refuse(false)
	p.sync(t)
	if p.checkCurrent(t, "the outage", 1); p.feed.Stats().Whole > 0 {
		t.Error("a whole cache was invalidated")
	}
}

// No process runs both before and after the loss, so only the checkpoint in the snapshot reveals it.
func TestRedisSnapshot_ContinuesFromItsCheckpoint_Long(t *testing.T) {
	w, server := newWorld(t), redistest.Start(t)
	w.redisAddr = server.Addr()
	w.awaitCheckpoint(t)
	before := w.withFeed(t)
	cached(t, before.products, 1)
	feedtest.Eventually(t, "the row is in Redis", func() bool { return before.products.Look(t.Context(), "1").Redis.Usable })
	must(t, server.Admin().Save(t.Context()).Err())
	before.change(t, "UPDATE products SET name = 'new'")
	before.stop()
	must(t, before.client.Close())

	server.Kill(t)
	server.StartAgain(t)
	after := w.process(t)
	await(t, after.products, 1, "old")
	after.start(t, mysqlfeed.Config{}).sync(t)
	after.checkCurrent(t, "the restart", 1)
	if after.feed.Stats().Whole > 0 {
		t.Error("a whole cache was invalidated")
	}
}

func TestStandby_WaitsWhileRedisIsUnreachable_Long(t *testing.T) {
	w := newWorld(t)
	toRedis := redistest.NewProxy(t, w.redisAddr)
	w.withFeed(t)
	standby := w.processAt(t, toRedis.Addr()).start(t, mysqlfeed.Config{})
	toRedis.Refuse(true)
	toRedis.Cut()
	feedtest.Eventually(t, "the standby sees no progress", func() bool { return standby.feed.Stats().Lag.Seconds() > 11 })
	if problem, found := standby.feed.Stats().Problem, standby.findings(t); problem != nil || strings.Contains(found, "no checkpoint") {
		t.Errorf("problem: %v; findings: %s", problem, found)
	}
}

func TestReleases_WithOtherRulesReadSideBySide_Long(t *testing.T) {
	w := newWorld(t)
	old := w.withFeed(t)
	w.awaitCheckpoint(t)
	p := w.process(t)
	added := p.cacheOf(t, "added", "marks")
	cached(t, added, 1)
	w.SQL(t, "UPDATE marks SET name = 'new'")
	old.sync(t)
	cached(t, p.products, 1)
	p.start(t, mysqlfeed.Config{}, func(f *mysqlfeed.Feed) { mysqlfeed.Keys(f, "marks", added, byID) })
	if got, want := cached(t, added, 1), w.Value(t, "SELECT name FROM marks WHERE id = 1"); got != want {
		t.Errorf("the added cache has %q, want %q", got, want)
	}
	if _, err := p.products.GetCached(t.Context(), 1); err != nil || !p.feed.Stats().Active || !old.feed.Stats().Active {
		t.Errorf("products: %v; stats: %+v, %+v", err, p.feed.Stats(), old.feed.Stats())
	}
}

func TestStandby_ReportsAReaderWithAnotherRedis_Long(t *testing.T) {
	w := newWorld(t)
	w.withFeed(t)
	p := w.processAt(t, redistest.Start(t).Addr())
	p.run(t, mysqlfeed.Config{})
	if p.awaitFinding(t, "its own Config.Name"); p.feed.Stats().CaughtUp {
		t.Error("the standby reports that it has caught up")
	}
}
