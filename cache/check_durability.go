package cache

import (
	"cmp"
	"context"
	"fmt"
	"strings"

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

// durabilityFinding names both options if both are set, because a replica that is missing looks like one that does not sync.
func (c *core) durabilityFinding(err error) Finding {
	var options, remedies []string
	if c.policy.WaitReplicas > 0 {
		options = append(options, "Policy.WaitReplicas")
		remedies = append(remedies, "give each primary that many replicas, and one more for the time after a failover")
	}
	if c.policy.WaitAOF {
		options = append(options, "Policy.WaitAOF")
		remedies = append(remedies, "use Redis 7.2 or later with appendonly yes and appendfsync always on every server")
	}
	what := fmt.Sprintf("cache %q has %s, which Redis does not meet: %v", c.Name, strings.Join(options, " and "), store.ShortfallCause(err))
	return Finding{SeverityError, what, "its writes and invalidations return ErrUnknown", strings.Join(remedies, "; ")}
}
