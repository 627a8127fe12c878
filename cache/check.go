package cache

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine"
	"github.com/go-nearside/nearside/cache/internal/keys"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/guard"
	"github.com/go-nearside/nearside/internal/retry"
	"github.com/go-nearside/nearside/internal/transport"
	"github.com/go-nearside/nearside/invalidation"
)

// checker implements Client.Check, and logs those of its findings that concern the settings of Redis.
type checker struct {
	config *Config
	rt     *engine.Runtime
	redis  *store.Redis      // nil under OpenLocal
	bus    *invalidation.Bus // nil if it is off
	caches func() []*core    // sorted by name
	canary func() (*typedCache[string, string], error)

	hasAuthoritative atomic.Bool // see noteAuthoritative
	retentionUnknown atomic.Bool // Redis did not reply to inspectRetention

	mu     sync.Mutex
	checks []*check // guarded by mu
}

func (c *checker) check(ctx context.Context) []Finding {
	if c.rt.Closed.Load() {
		return []Finding{{SeverityError, "the client is closed", "every call returns ErrClosed", "open a new client"}}
	}
	var found []Finding
	if c.redis != nil {
		found = c.checkRedis(ctx)
	}
	found = append(found, c.checkLoads()...)
	for _, cache := range c.caches() {
		found = slices.Concat(found, cache.findings(), cache.contextFindings(), cache.lossFindings(), cache.modeFindings(), cache.auditFindings(), cache.reloadFindings())
	}
	found = append(found, c.checkOthers(ctx)...)
	if ctx.Err() != nil {
		return []Finding{{SeverityError, "the check was interrupted: " + ctx.Err().Error(), "the result is incomplete", "allow a longer timeout"}}
	}
	return found
}

// check is a function registered with AddCheck.
type check struct {
	look func(context.Context) []Finding
}

func (c *checker) add(look func(ctx context.Context) []Finding) (remove func()) {
	added := &check{look}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.checks = append(c.checks, added)
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.checks = slices.DeleteFunc(slices.Clone(c.checks), func(other *check) bool { return other == added }) // Check may be reading
	}
}

// checkOthers runs the checks registered with AddCheck.
func (c *checker) checkOthers(ctx context.Context) (found []Finding) {
	c.mu.Lock()
	checks := c.checks
	c.mu.Unlock()
	for _, other := range checks {
		guard.Run(func() error {
			found = append(found, other.look(ctx)...)
			return nil
		}, func(err error) {
			if err != nil {
				found = append(found, Finding{SeverityWarning, fmt.Sprintf("a check registered with AddCheck failed: %v", err), "its findings are missing", "fix that check"})
			}
		})
	}
	return found
}

func (c *checker) checkRedis(ctx context.Context) []Finding {
	channel := ""
	if c.bus != nil {
		channel = c.redis.Channel() + ":probe"
	}
	report, _ := transport.Survey(ctx, c.redis.Read.Do, keys.NewLayout(c.config.Namespace, keys.CanaryName).Prefix, channel) // checkEntry reports a failure
	if slices.Contains(report.Restrictions, transport.NoScriptTime) {                                                        // it would make every other check fail
		return []Finding{findingOf(transport.NoScriptTime)}
	}
	found := c.checkEntry(ctx)
	if len(found) == 0 {
		found = slices.Concat(c.checkTags(ctx), c.checkDurability(ctx))
	}
	for _, r := range report.Restrictions {
		found = append(found, findingOf(r))
	}
	if len(report.RunIDs) > 1 && c.redis.Topology.SingleAddress {
		found = append(found, findingOf(transport.Sharded))
	}
	found = slices.Concat(found, c.checkBus(ctx), c.checkServer(ctx))
	retention, _ := c.checkRetention(ctx) // checkEntry reports a failure
	return slices.Concat(found, retention, c.checkClient(), c.checkDistance())
}

// checkEntry sets, reads and deletes an entry through a cache.
func (c *checker) checkEntry(ctx context.Context) []Finding {
	canary, err := c.canary()
	if err != nil {
		return []Finding{{SeverityError, err.Error(), "the check could not run", "report this"}}
	}
	key := strconv.FormatUint(rand.Uint64(), 36)
	err = canary.Set(ctx, key, key)
	if err == nil {
		if r, readErr := canary.GetResult(ctx, key); readErr != nil || r.Tier != TierRedis {
			err = fmt.Errorf("the probe read %q from tier %s (reason %q, error %v)", key, r.Tier, r.Why, readErr)
		}
	}
	if deleteErr := canary.Invalidate(ctx, key); err == nil {
		err = deleteErr
	}
	if err == nil {
		return nil
	}
	what := "Redis is unavailable"
	do := cmp.Or(transport.Remedy(err, "cache"), "check that Redis is running and reachable, and that any proxy accepts HELLO")
	switch refusal := c.redis.Refusal(); {
	case refusal != nil:
		what = "Redis refuses writes"
		do = refusalRemedy(refusal)
	case errors.Is(err, ErrNotKept), transport.Classify(err) == transport.OOM:
		what = "Redis is full or is not storing values"
		do = fmt.Sprintf("if it is full, %s. Otherwise check that WriteBudget covers several round trips, and %s", memoryRemedy(c.caches()), transport.Denied.Remedy("cache"))
	}
	return []Finding{{SeverityError, fmt.Sprintf("%s: %v", what, err), "reads fall back to the loaders", do}}
}

// checkTags checks that tag invalidations can be read, if any cache has tags.
func (c *checker) checkTags(ctx context.Context) []Finding {
	if c.rt.Tags.Poll(ctx) {
		return nil
	}
	return []Finding{{SeverityError, "tag invalidations cannot be read from Redis", "tagged caches bypass Redis", "check that Redis is reachable; if it is, " + transport.Denied.Remedy("cache")}}
}

// checkBus waits for the bus to be live.
func (c *checker) checkBus(ctx context.Context) []Finding {
	if c.bus == nil {
		var found []Finding
		for _, cache := range c.caches() {
			if name, ttl := cache.Name, cache.policy.LocalTTL; ttl > 10*time.Second {
				found = append(found, Finding{
					SeverityWarning, fmt.Sprintf("cache %q has a LocalTTL of %v, but the invalidation bus is disabled", name, ttl),
					"other processes serve invalidated values for that long", "set Config.Heartbeat, or a short Policy.LocalTTL",
				})
			}
		}
		return found
	}
	for end := time.Now().Add(3 * c.config.Heartbeat); !c.bus.Live() && time.Now().Before(end); {
		if !retry.Sleep(ctx.Done(), min(c.config.Heartbeat, minPause)) {
			break
		}
	}
	if c.bus.Live() {
		return nil
	}
	problem := c.bus.Health().Problem
	if problem == nil { // the subscription has not timed out yet
		problem = errors.New("the heartbeat is overdue")
	} else if r, ok := transport.Diagnose(problem); ok {
		return []Finding{findingOf(r)}
	}
	return []Finding{{
		SeverityError, fmt.Sprintf("this process is not receiving invalidations: %v", problem),
		fmt.Sprintf("local entries expire after at most %v", c.config.DegradedTTL), "check that Redis is reachable and that the user may subscribe",
	}}
}

// checkServer checks the fields of INFO that the primaries provide.
func (c *checker) checkServer(ctx context.Context) (found []Finding) {
	// For Redis, "default" is the same as no section. Without one, a miniredis that is being closed panics.
	infos, _ := c.redis.Read.Info(ctx, "default") // checkEntry reports a failure
	anyHas := func(field, value string) bool {
		return slices.ContainsFunc(infos, func(info string) bool { return transport.InfoField(info, field) == value })
	}
	if slices.ContainsFunc(infos, transport.IsTooOld) {
		found = append(found, findingOf(transport.TooOld))
	}
	if anyHas("role", "slave") && !c.redis.Topology.Clustered { // a cluster's replies include former primaries
		found = append(found, Finding{SeverityError, "the Redis server is a replica", "replicas reject writes", "connect to the primary, or use Sentinel"})
	}
	if anyHas("cluster_enabled", "1") {
		const all = "16384"
		if slots := transport.InfoField(c.askText(ctx, "cluster", "info"), "cluster_slots_ok"); slots != "" && slots != all {
			found = append(found, Finding{
				SeverityError, fmt.Sprintf("only %s of %s cluster slots are served", slots, all), "keys in the other slots fall back to the loaders", "repair the cluster; CLUSTER SHARDS lists the missing nodes",
			})
		}
	}
	if m := c.rt.Clock.Reading(); m.Known {
		if off := time.Until(m.Earliest.Wall()).Abs(); off > 10*time.Second {
			found = append(found, Finding{
				SeverityWarning, fmt.Sprintf("the Redis clock and the local clock differ by %v", off.Round(time.Second)),
				"TTLs are unaffected, but timestamps in logs and rows are not comparable", "synchronize both clocks with NTP",
			})
		}
	}
	return found
}

// checkRetention warns if a primary may evict the values of authoritative caches, or go back to a snapshot of them. It
// does not warn of noeviction, which locks or the caches of other processes may need. It fails if no primary replies.
func (c *checker) checkRetention(ctx context.Context) (found []Finding, err error) {
	authoritative := authoritativeNames(c.caches())
	if authoritative == nil {
		return nil, nil
	}
	infos, err := c.redis.Read.Info(ctx, "default")
	if err != nil {
		return nil, err
	}

	switch policy := transport.EvictionPolicy(infos); {
	case slices.ContainsFunc(infos, transport.HasEvicted):
		found = append(found, Finding{
			SeverityError, fmt.Sprintf("Redis has evicted keys under the maxmemory-policy %s, but the caches %q are authoritative", policy, authoritative),
			"their values disappear, and the caches that do not grant access return errors", "open them on a Redis with noeviction",
		})
	case policy != "":
		found = append(found, Finding{
			SeverityWarning, fmt.Sprintf("the Redis maxmemory-policy is %s, but the caches %q are authoritative", policy, authoritative),
			"once it evicts keys, values disappear, and the caches that do not grant access return errors", "open them on a Redis with noeviction",
		})
	}
	if c.redis.Read.OnlySnapshots(ctx) {
		found = append(found, Finding{
			SeverityWarning, fmt.Sprintf("Redis has snapshots but no append-only file, and the caches %q are authoritative", authoritative),
			"a restart loses the values since the last snapshot, and can bring back removed ones", "set appendonly yes",
		})
	}
	return found, nil
}

// checkDistance compares the round-trip time with the read timeout.
func (c *checker) checkDistance() []Finding {
	if trip := c.redis.Read.Distance(); trip >= c.config.ReadBudget*4/5 {
		return []Finding{tooFar(trip, c.config.ReadBudget)}
	}
	return nil
}

// checkLoads reports loads that are waiting for a slot.
func (c *checker) checkLoads() []Finding {
	running := c.rt.Limiter.Running()
	waiting := c.rt.Limiter.Waiting()
	if waiting == 0 {
		return nil
	}
	return []Finding{{
		SeverityError, fmt.Sprintf("Config.MaxLoads is reached: %d loads are running and %d are waiting", running, waiting),
		"requests wait for the source, and get ErrOverloaded if the wait grows too long", "check database latency; if it is normal, raise Config.MaxLoads",
	}}
}

// checkClient checks the options of the Redis client.
func (c *checker) checkClient() (found []Finding) {
	cluster := transport.ClusterOf(c.redis.Topology)
	if cluster == nil {
		return nil // the options of a *redis.Client that matter are set on our clone of it
	}
	o := cluster.Options()
	const most = 10 * time.Second // more than any default of go-redis
	if o.ReadTimeout <= 0 || o.ReadTimeout > most {
		found = append(found, Finding{
			SeverityWarning, fmt.Sprintf("the Redis client's ReadTimeout is %v", o.ReadTimeout), "an unresponsive node holds connections for that long after a call has timed out",
			fmt.Sprintf("set it to %v or less", most),
		})
	}
	return found
}

// askText returns the reply to a command, or "" if it fails.
func (c *checker) askText(ctx context.Context, args ...any) string {
	command := transport.NewCommand(ctx, args...)
	if c.redis.Read.Do(ctx, command) != nil {
		return ""
	}
	text, _ := command.Text()
	return text
}

// inspect reads the server's time, and logs settings of Redis and its client that endanger the guarantees.
func (c *checker) inspect() {
	c.logFindings(c.checkClient())
	if c.redis.ReadTime(context.Background()) == nil {
		c.logFindings(c.checkServer(context.Background()))
	}
}

// noteAuthoritative starts inspectRetention for the first authoritative cache, which can be created long after Open.
func (c *checker) noteAuthoritative() {
	if c.hasAuthoritative.CompareAndSwap(false, true) {
		c.rt.Work.Go(c.inspectRetention)
	}
}

// retryRetention starts inspectRetention again if Redis did not reply.
func (c *checker) retryRetention() {
	if c.retentionUnknown.CompareAndSwap(true, false) {
		c.rt.Work.Go(c.inspectRetention)
	}
}

// inspectRetention logs the settings that endanger authoritative caches.
func (c *checker) inspectRetention() {
	found, err := c.checkRetention(context.Background())
	c.retentionUnknown.Store(err != nil)
	c.logFindings(found)
}

func (c *checker) logFindings(found []Finding) {
	for _, f := range found {
		c.rt.Log.Warn("nearside: " + f.String())
	}
}
