package pgfeed_test

import (
	"log/slog"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/invalidation/pgfeed"
)

// withLocalFeed returns a process without Redis whose feed has caught up.
func (w *world) withLocalFeed(t *testing.T) (p *process, f *pgfeed.Feed, stop func()) {
	t.Helper()
	p = &process{pool: w.process(t).pool}
	var err error
	p.client, err = cache.OpenLocal(cache.Config{Namespace: w.namespace})
	if err == nil {
		t.Cleanup(func() { p.client.Close() })
		p.products, err = cache.New(p.client, "products", p.load, cache.Policy{TTL: time.Hour})
	}
	if err != nil {
		t.Fatal(err)
	}
	f = w.feed(t, slog.DiscardHandler)
	pgfeed.Keys(f, "products", p.products, byID)
	stop = feedtest.Run(t, f)
	awaitCaughtUp(t, f)
	return p, f, stop
}

func TestOpenLocal_ServesNothingWhileAnotherProcessReads(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	reader, _, stop := w.withLocalFeed(t)
	standby, f, _ := w.withLocalFeed(t)
	standby.awaitFinding(t, "another process reads the feed shop")
	reader.awaitName(t, 1, "old")
	standby.awaitName(t, 1, "old")
	w.postgres.SQL(t, "DELETE FROM products WHERE id = 1")
	if got := standby.get(t, 1); got != "" {
		t.Errorf("the standby serves %q", got)
	}
	reader.awaitName(t, 1, "")

	stop()
	reads(t, f)
	feedtest.Eventually(t, "the new reader caches", func() bool {
		r, _ := standby.products.GetResult(t.Context(), 2)
		return r.Tier == cache.TierLocal
	})
	w.postgres.SQL(t, "DELETE FROM products WHERE id = 2")
	standby.awaitName(t, 2, "")
}

func TestOpenLocal_ReaderIsReportedByAProcessWithRedis(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.withLocalFeed(t)
	p := w.process(t)
	f := w.feed(t, slog.DiscardHandler)
	pgfeed.Keys(f, "products", p.products, byID)
	feedtest.Run(t, f)
	p.awaitFinding(t, "another program reads the slot")
}
