package cache

import (
	"cmp"
	"context"
	"fmt"

	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/transport"
)

// checkDurability makes a write on each primary that waits like those of the caches with WaitReplicas or WaitAOF.
func (c *checker) checkDurability(ctx context.Context) (found []Finding) {
	results := map[store.Durability]error{}
	for _, cache := range c.caches() {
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
	const (
		replicas = "give each primary that many replicas, and one more for the time after a failover"
		aof      = "use Redis 7.2 or later with appendonly yes and appendfsync always"
	)
	var options, remedy string
	switch {
	case !c.policy.WaitAOF:
		options, remedy = "Policy.WaitReplicas", replicas
	case c.policy.WaitReplicas == 0:
		options, remedy = "Policy.WaitAOF", aof
	default:
		options = "Policy.WaitReplicas and Policy.WaitAOF"
		remedy = replicas + "; " + aof + " on all of them; and set Config.WriteBudget to three seconds"
	}

	cause := store.ShortfallCause(err)
	if transport.Classify(cause) == transport.Denied {
		remedy = "grant the Redis user that command"
	}
	what := fmt.Sprintf("cache %q has %s, which Redis does not meet: %v", c.Name, options, cause)
	return Finding{SeverityError, what, "its writes and invalidations return ErrUnknown", remedy}
}
