package redistest_test

import (
	"context"
	"testing"
	"time"

	"github.com/go-nearside/nearside/internal/dev/redistest"
)

func TestCluster_FailsOverAndBack(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	c := redistest.StartCluster(t, "--cluster-replica-no-failover", "yes")
	c.Replicate(t)
	rdb, ctx, key := c.Client(t), context.Background(), "k"
	for _, want := range []string{"one", "two"} { // there, and back
		if err := rdb.Set(ctx, key, want, time.Minute).Err(); err != nil {
			t.Fatal(err)
		}
		before := c.NodeFor(key)
		c.Failover(t, before)
		after := c.NodeFor(key)
		if got, err := after.Admin().Get(ctx, key).Result(); after == before || got != want || err != nil {
			t.Errorf("the new master is %s, before %s, and has %q, %v; want %s", after.Addr(), before.Addr(), got, err, want)
		}
		if got, err := rdb.Get(ctx, key).Result(); got != want || err != nil {
			t.Errorf("a client reads %q, %v; want %s", got, err, want)
		}
	}
}
