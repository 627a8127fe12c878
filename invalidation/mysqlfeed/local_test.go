package mysqlfeed_test

import (
	"testing"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/invalidation/mysqlfeed"
)

// withLocalFeed returns a process without Redis whose feed has caught up.
func (w *world) withLocalFeed(t *testing.T) *process {
	client, err := cache.OpenLocal(cache.Config{Namespace: w.namespace})
	must(t, err)
	t.Cleanup(func() { client.Close() })
	p := &process{world: w, client: client}
	p.db.Store(w.DB)
	p.products, p.marks = p.cacheOf(t, "products", "products"), p.cacheOf(t, "marks", "marks")
	return p.start(t, mysqlfeed.Config{})
}

func TestOpenLocal_ServesNothingWhileAnotherProcessReads_Long(t *testing.T) {
	w := newWorld(t)
	reader := w.withLocalFeed(t)
	standby := w.withLocalFeed(t)
	shared := w.withFeed(t) // it does not wait for a reader that cannot invalidate its entries
	standby.awaitFinding(t, "another process reads the feed shop")
	standby.checkCurrent(t, "the start", 1)
	cached(t, shared.products, 1)
	reader.change(t, "DELETE FROM products WHERE id = 1")
	standby.checkCurrent(t, "the delete", 1)
	await(t, shared.products, 1, "none")

	reader.stop()
	feedtest.Eventually(t, "the standby takes over", func() bool { return standby.feed.Stats().Active })
	standby.change(t, "DELETE FROM products WHERE id = 2")
}
