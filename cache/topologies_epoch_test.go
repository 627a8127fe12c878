package cache_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// A process that starts while that node is down uses the entries on the other nodes, except those that
// InvalidateAll has invalidated.
func TestTopology_ReadsDoNotDependOnTheEpochNode(t *testing.T) {
	redistest.Slow(t)
	cluster := redistest.StartCluster(t, "--cluster-require-full-coverage", "no")
	config := cache.Config{Namespace: "ns", Heartbeat: fastHeartbeat, ReadBudget: time.Second, WriteBudget: time.Second}
	policy := cache.Policy{TTL: time.Hour, LocalTTL: cache.Off}
	a := open(t, cluster.Client(t), config)
	rows := mustNew(t, a, "row", loadText[int], policy)
	dead := cluster.NodeFor(cache.EpochKey("ns", "row"))
	var old, kept []int
	for key := 0; len(kept) < 20; key++ {
		if cluster.NodeFor(rows.PhysicalKey(t, key)) == dead {
			continue
		}
		if old = append(old, key); len(old) > 20 {
			old, kept = old[:20], append(kept, key)
		}
	}
	_, err := rows.GetMany(t.Context(), old)
	mustDo(t, err)
	a.Idle(t)
	mustDo(t, rows.InvalidateAll(t.Context()))
	_, err = rows.GetMany(t.Context(), kept)
	mustDo(t, err)
	a.Idle(t)

	dead.Kill(t)
	cluster.AwaitDead(t, dead)
	b := mustNew(t, open(t, cluster.Client(t), config), "row", loadText[int], policy)
	from := func(keys []int) map[cache.Tier]int {
		tiers := map[cache.Tier]int{}
		for _, key := range keys {
			r, err := b.GetResult(t.Context(), key)
			mustDo(t, err)
			tiers[r.Tier]++
		}
		return tiers
	}
	eventually(t, "a read of Redis", func() bool { return from(kept[:1])[cache.TierRedis] == 1 })
	if tiers := from(kept); tiers[cache.TierRedis] != len(kept) {
		t.Errorf("a key on a healthy node came from %s", fmt.Sprint(tiers))
	}
	if tiers := from(old); tiers[cache.TierLoader] != len(old) {
		t.Errorf("an invalidated key came from %s", fmt.Sprint(tiers))
	}
}
