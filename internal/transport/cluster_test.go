package transport_test

import (
	"context"
	"fmt"
	"net"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/transport"
)

// TestCluster_LargeBatchGetsFullBudget checks that a batch succeeds although its replies take longer than a
// direct read may.
func TestCluster_LargeBatchGetsFullBudget(t *testing.T) {
	redistest.Slow(t)
	rdb := redistest.StartCluster(t).Client(t)
	c := open(t, rdb, ample)
	ctx, value := context.Background(), strings.Repeat("x", 300_000)
	keys := make([]string, 100)
	for n := range keys {
		keys[n] = fmt.Sprint("k", n)
		if err := rdb.Set(ctx, keys[n], value, 0).Err(); err != nil {
			t.Fatal(err)
		}
	}
	for range 2 { // the first round may precede the discovery of the nodes
		reads := make([]transport.Read, len(keys))
		if err := c.GetMany(ctx, keys, 0, reads); err != nil {
			t.Fatal(err)
		}
		for i, r := range reads {
			if r.Err != nil || len(r.Value) != len(value) {
				t.Fatalf("%s: %d bytes, %v", keys[i], len(r.Value), r.Err)
			}
		}
	}
}

// TestCluster_FindsMigratingKeys checks that keys are found during a slot migration (ASK) and after it
// (MOVED).
func TestCluster_FindsMigratingKeys(t *testing.T) {
	redistest.Slow(t)
	cluster := redistest.StartCluster(t)
	rdb := cluster.Client(t)
	c := open(t, rdb, ample)
	ctx := context.Background()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	const moving, staying = "{tag}a", "{tag}b" // in one slot
	from := cluster.NodeFor(moving)
	var to *redistest.Server
	for _, n := range cluster.Nodes() {
		if n != from {
			to = n
		}
	}
	must(rdb.Set(ctx, staying, "b", 0).Err())
	if v, err := c.Get(ctx, staying); v != "b" {
		t.Fatal(v, err)
	}
	fromID, toID := from.Admin().ClusterMyID(ctx).Val(), to.Admin().ClusterMyID(ctx).Val()
	slot := from.Admin().ClusterKeySlot(ctx, moving).Val()
	must(to.Admin().Do(ctx, "cluster", "setslot", slot, "importing", fromID).Err())
	must(from.Admin().Do(ctx, "cluster", "setslot", slot, "migrating", toID).Err())
	asking := to.Admin().Pipeline()
	asking.Do(ctx, "asking")
	asking.Do(ctx, "set", moving, "a")
	_, err := asking.Exec(ctx)
	must(err)
	check := func(when string) {
		t.Helper()
		if v, err := c.Get(ctx, moving); v != "a" {
			t.Errorf("%s: Get: %q, %v", when, v, err)
		}
		reads := make([]transport.Read, 3)
		err := c.GetMany(ctx, []string{moving, "elsewhere", staying}, 0, reads)
		if err != nil || reads[0].Value != "a" || reads[1].Err != redis.Nil || reads[2].Value != "b" {
			t.Errorf("%s: GetMany: %v, %v", when, reads, err)
		}
		cmds := []*transport.Command{
			transport.NewCommand(ctx, "get", moving), transport.NewCommand(ctx, "set", moving, "x", "nx", "px", "1000"), transport.NewCommand(ctx, "get", "elsewhere"),
		}
		if err := c.Do(ctx, cmds...); err != nil || cmds[0].Val() != "a" || cmds[1].Err() != redis.Nil {
			t.Errorf("%s: Do: %v, %v", when, cmds, err)
		}
	}
	check("during the migration")
	host, port, err := net.SplitHostPort(to.Addr())
	must(err)
	must(from.Admin().Do(ctx, "migrate", host, port, staying, 0, 1000).Err())
	must(to.Admin().Do(ctx, "cluster", "setslot", slot, "node", toID).Err())
	for _, n := range cluster.Nodes() {
		must(n.Admin().Do(ctx, "cluster", "setslot", slot, "node", toID).Err())
	}
	check("after the migration")
	check("with the new slot map")
}
