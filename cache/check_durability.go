package cache

import (
	"cmp"
	"context"
	"fmt"

	"github.com/go-nearside/nearside/cache/internal/store"
)

// checkDurability makes a write on each primary that waits like those of the caches with WaitReplicas or WaitAOF.
func (c *clientState) checkDurability(ctx context.Context) (found []Finding) {
	results := map[store.Durability]error{}
	for _, cache := range c.sorted() {
		if !cache.policy.waits() {
			continue
		}
		wait := store.Durability{Replicas: int(cache.policy.WaitReplicas), Fsync: cache.policy.WaitAOF}
		err, known := results[wait]
		if !known {
			err = cmp.Or(cache.Tiers.Store.AwaitDurability(ctx, c.redis.MarksKeys(ctx))...)
			results[wait] = err
		}
		if err != nil {
			found = append(found, cache.durabilityFinding(err))
		}
	}
	return found
}

func (c *core) durabilityFinding(err error) Finding {
	option, remedy := "WaitReplicas", "give each primary that many replicas, and one more for the time after a failover"
	if c.policy.WaitAOF {
		option, remedy = "WaitAOF", "use Redis 7.2 or later with appendonly yes and appendfsync always, on as many replicas as Policy.WaitReplicas too"
	}
	what := fmt.Sprintf("cache %q has Policy.%s, which Redis does not meet: %v", c.Name, option, store.ShortfallCause(err))
	return Finding{SeverityError, what, "its writes and invalidations return ErrUnknown", remedy}
}
