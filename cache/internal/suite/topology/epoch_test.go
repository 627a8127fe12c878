package topology

import (
	"fmt"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// A process that starts while that node is down uses the entries on the other nodes, except those that
// InvalidateAll has invalidated.
func TestTopology_ReadsDoNotDependOnTheEpochNode(t *testing.T) {
	redistest.Slow(t)
	cluster := redistest.StartCluster(t, "--cluster-require-full-coverage", "no")
	config := cache.Config{Namespace: "ns", Heartbeat: FastHeartbeat, ReadBudget: time.Second, WriteBudget: time.Second}
	policy := cache.Policy{TTL: time.Hour, LocalTTL: cache.Off}
	a := Open(t, cluster.Client(t), config)
	rows := MustNew(t, a, "row", LoadText[int], policy)
	dead := cluster.NodeFor(EpochKey("ns", "row"))
	var old, kept []int
	for key := 0; len(kept) < 20; key++ {
		if cluster.NodeFor(PhysicalKey(t, rows, key)) == dead {
			continue
		}
		if old = append(old, key); len(old) > 20 {
			old, kept = old[:20], append(kept, key)
		}
	}
	_, err := rows.GetMany(t.Context(), old)
	MustDo(t, err)
	AwaitIdle(t, a)
	MustDo(t, rows.InvalidateAll(t.Context()))
	_, err = rows.GetMany(t.Context(), kept)
	MustDo(t, err)
	AwaitIdle(t, a)

	dead.Kill(t)
	cluster.AwaitDead(t, dead)
	b := MustNew(t, Open(t, cluster.Client(t), config), "row", LoadText[int], policy)
	from := func(keys []int) map[cache.Tier]int {
		tiers := map[cache.Tier]int{}
		for _, key := range keys {
			r, err := b.GetResult(t.Context(), key)
			MustDo(t, err)
			tiers[r.Tier]++
		}
		return tiers
	}
	Eventually(t, "a read of Redis", func() bool { return from(kept[:1])[cache.TierRedis] == 1 })
	if tiers := from(kept); tiers[cache.TierRedis] != len(kept) {
		t.Errorf("a key on a healthy node came from %s", fmt.Sprint(tiers))
	}
	if tiers := from(old); tiers[cache.TierLoader] != len(old) {
		t.Errorf("an invalidated key came from %s", fmt.Sprint(tiers))
	}
}
