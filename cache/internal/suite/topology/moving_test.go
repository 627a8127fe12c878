package topology

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// With the documented permissions, no call is rejected, unconfirmed or stale during the migration.
func TestTopology_MigratingSlotStaysAvailable(t *testing.T) {
	redistest.Slow(t)
	cluster := redistest.StartCluster(t)
	page, err := os.ReadFile("../../../../docs/deploy.md")
	MustDo(t, err)
	var permissions []any
	for _, word := range strings.Fields(regexp.MustCompile("(?m)^ACL SETUSER .*$").FindString(string(page))) {
		permissions = append(permissions, word)
	}
	for _, node := range cluster.Nodes() {
		MustDo(t, node.Admin().Do(t.Context(), permissions...).Err())
	}
	client := Open(t, cluster.Client(t, func(o *redis.ClusterOptions) { o.Username, o.Password = "app", "secret" }),
		cache.Config{Heartbeat: FastHeartbeat, ReadBudget: Patience, WriteBudget: Patience})
	Eventually(t, "the bus is live", client.Bus().Live)
	AwaitMarks(t, client) // which show that the migration loses nothing, so no write is replayed
	version := 0
	rows := MustNew(t, client, "row", cache.Single(func(context.Context, string) (int, error) { return version, nil }), cache.Policy{TTL: time.Hour, LocalTTL: cache.Off})
	keys := make([]string, 20)
	for i := range keys {
		keys[i] = fmt.Sprintf("{slot}%d", i)
	}
	look := func(when string) {
		t.Helper()
		for _, key := range keys {
			version++
			if err := rows.Invalidate(t.Context(), key); err != nil {
				t.Errorf("%s: %v", when, err)
			}
			if v, err := rows.Get(t.Context(), key); v != version || err != nil {
				t.Errorf("%s: Get: %d, %v; want %d", when, v, err, version)
			}
			version++
			if _, err := rows.Update(t.Context(), key, func(context.Context) (int, error) { return version, nil }); err != nil {
				t.Errorf("%s: %v", when, err)
			}
			r, err := rows.GetResult(t.Context(), key)
			if r.Value != version || r.Tier != cache.TierRedis || err != nil {
				t.Errorf("%s: after an Update: %+v, %v; want %d", when, r, err, version)
			}
		}
		if _, err := rows.GetMany(t.Context(), keys); err != nil {
			t.Errorf("%s: %v", when, err)
		}
	}
	look("before")
	for _, node := range cluster.Nodes() {
		MustDo(t, node.Admin().ACLLogReset(t.Context()).Err())
	}
	moveKeys, finish := cluster.Move(t, keys[0])
	look("migration started")
	for _, key := range keys[:10] {
		moveKeys(PhysicalKey(t, rows, key))
	}
	look("while some keys have moved")
	finish()
	look("once it has moved")
	look("once that is known")
	Eventually(t, "Redis answers again", func() bool {
		r, err := rows.GetResult(t.Context(), keys[0])
		AwaitIdle(t, client)
		return r.Tier == cache.TierRedis && err == nil
	})
	AwaitIdle(t, client)
	for _, node := range cluster.Nodes() {
		refused, err := node.Admin().ACLLog(t.Context(), 100).Result()
		MustDo(t, err)
		for _, r := range refused {
			t.Errorf("Redis refused: %s %s", r.Reason, r.Object)
		}
	}
}
