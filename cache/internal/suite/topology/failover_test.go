package topology

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/invalidation"
)

// Sentinel and Cluster each lose a node. The subtests mostly wait, so they run in parallel on separate
// servers.
func TestTopology_NodeFailures_Long(t *testing.T) {
	for name, test := range map[string]func(*testing.T){
		"sentinel, a failover": func(t *testing.T) {
			failover(t, func(s *redistest.Sentinel) { s.Failover(t) })
		},
		"sentinel, a dead master": func(t *testing.T) {
			failover(t, func(s *redistest.Sentinel) { s.KillMaster(t) })
		},
		"sentinel, a master that hangs": func(t *testing.T) {
			failover(t, func(s *redistest.Sentinel) { s.Master().Pause(t); s.AwaitPromotion(t) })
		},
		"cluster, a dead node, full coverage": func(t *testing.T) { deadNode(t, "yes", true) },
		"cluster, a dead node":                func(t *testing.T) { deadNode(t, "no", false) },
		"cluster, the dead node of the bus":   func(t *testing.T) { deadNode(t, "no", true) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t)
		})
	}
}

// mustInvalidate retries Invalidate until Redis confirms it.
func (p *pair) mustInvalidate(t testing.TB, i *Instance, key string) {
	t.Helper()
	Eventually(t, "a confirmed Invalidate of "+key, func() bool { return i.Invalidate(t.Context(), key) == nil })
}

// live waits until both buses are live.
func (p *pair) live(t testing.TB) {
	t.Helper()
	Eventually(t, "both buses are live", func() bool { return p.a.Live() && p.b.Live() })
}

// failover checks that no old value is served after a replica is promoted.
func failover(t *testing.T, change func(*redistest.Sentinel)) {
	s := redistest.StartSentinel(t)
	p := newPair(t, sentinelOf(s, time.Second), mode{local: true, bus: true}, ShortBudgets)
	for _, key := range []string{"before", "during", "after", "last"} {
		p.both(t, key, V0)
	}
	p.changes(t, p.a, "before", V1)
	s.Replica().CatchUp(t) // unreplicated writes would be lost

	p.Put("during", V1)
	before := map[*Instance]map[string]uint64{p.a: p.a.Client.Bus().Health().Gaps, p.b: p.b.Client.Bus().Health().Gaps}
	change(s)
	p.mustInvalidate(t, p.a, "during") // the clients may not know of the new master yet
	expect(t, p.a, "before", V1)
	awaitChange(t, p.b, "before", V1)
	expect(t, p.a, "during", V1)
	awaitChange(t, p.b, "during", V1)

	for i, was := range before {
		Eventually(t, "a gap with its cause", func() bool {
			now := i.Client.Bus().Health().Gaps
			lost := uint64(0)
			for _, cause := range []string{"error", "silence", invalidation.CauseNewServer} {
				lost += now[cause] - was[cause]
			}
			return lost > 0 && now[invalidation.CauseSubscribed] > was[invalidation.CauseSubscribed]
		})
	}
	p.live(t)
	p.both(t, "after", V0)
	p.Put("after", V1)
	p.mustInvalidate(t, p.b, "after")
	expect(t, p.b, "after", V1)
	awaitChange(t, p.a, "after", V1)
	Eventually(t, "a bus without a problem", func() bool { return p.b.Client.Bus().Health().Problem == nil })

	// Repeat the full cycle on the new master.
	raw, err := s.Master().Admin().Exists(t.Context(), p.b.PhysicalKey(t, "last")).Result()
	if err != nil || raw != 1 {
		t.Errorf("the new master holds %d entries of a key that was there before, %v; want 1", raw, err)
	}
	p.changes(t, p.a, "last", V1)
	expect(t, p.a, "last", V1)
	awaitChange(t, p.b, "last", V1)
}

// deadNode kills and restarts a cluster node, which hosts the bus's channels if withBus is set.
func deadNode(t *testing.T, coverage string, withBus bool) {
	c := redistest.StartCluster(t, "--cluster-require-full-coverage", coverage)
	// The hash tag puts all channels on one known node. It does not affect keys.
	namespace, dead := "", (*redistest.Server)(nil)
	for dead == nil || dead == c.NodeFor(EpochKey(namespace, "users")) { // TestInvalidateAll_EpochNodeIsDown covers the epoch's node
		namespace = "{" + strings.TrimSuffix(c.Nodes()[0].Prefix(t), ":") + "}"
		if dead = c.NodeFor(namespace); !withBus {
			dead = c.Nodes()[(slices.Index(c.Nodes(), dead)+1)%len(c.Nodes())]
		}
	}
	p := newPair(t, clusterOf(c, time.Second), mode{local: true, bus: true}, ShortBudgets, func(s *Setup) {
		s.Config.Namespace = namespace
		s.Config.DegradedTTL = 100 * time.Millisecond
	})
	gone, here := p.keyOn(t, c, func(s *redistest.Server) bool { return s == dead }), p.keyOn(t, c, func(s *redistest.Server) bool { return s != dead })
	if gone == "" || here == "" {
		t.Fatal("no keys on both sides")
	}
	p.both(t, gone, V0)
	p.both(t, here, V0)
	gaps := p.b.Gaps()

	dead.Kill(t)
	c.AwaitDead(t, dead)
	wantLive := coverage == "no" && !withBus
	Eventually(t, fmt.Sprintf("the bus is live: %v", wantLive), func() bool { return p.a.Live() == wantLive && p.b.Live() == wantLive })
	if !wantLive && p.b.Gaps() == gaps {
		t.Error("the bus is down without a gap")
	}

	// Every key is served, and none with an invalidated value. Entries cached while the bus is down expire
	// early.
	expect(t, p.a, gone, V0)
	expect(t, p.b, gone, V0)
	expect(t, p.b, here, V0)
	AwaitIdle(t, p.b.Client)
	p.Put(gone, V1)
	if err := p.a.Invalidate(t.Context(), gone); err == nil {
		t.Error("a dead node confirmed a delete")
	}
	expect(t, p.a, gone, V1)
	r, err := p.a.GetResult(t.Context(), gone)
	if r.Value != V1 || r.Tier == cache.TierRedis || err != nil {
		t.Errorf("a key of the dead node: %+v, %v; want %s, not from Redis", r, err, V1)
	}
	awaitChange(t, p.b, gone, V1) // the message could not be published
	p.Put(here, V1)
	switch err := p.a.Invalidate(t.Context(), here); {
	case coverage == "no" && err != nil:
		t.Errorf("a living node did not confirm a delete: %v", err)
	case coverage == "yes" && err == nil:
		t.Error("a cluster that is down confirmed a delete")
	}
	expect(t, p.a, here, V1)
	awaitChange(t, p.b, here, V1)
	if coverage == "no" {
		Eventually(t, "a living node that is used", func() bool {
			DropLocal(p.a.Client)
			r, err := p.a.GetResult(t.Context(), here)
			AwaitIdle(t, p.a.Client)
			return err == nil && r.Value == V1 && r.Tier == cache.TierRedis
		})
	} else if r, err := p.b.GetResult(t.Context(), here); err != nil || r.Value != V1 || r.Tier == cache.TierRedis {
		t.Errorf("a cluster that is down answered %+v, %v", r, err)
	}

	dead.StartAgain(t)
	c.AwaitOK(t)
	p.live(t)
	p.mustInvalidate(t, p.a, gone)
	p.mustInvalidate(t, p.a, here)
	for n, key := range []string{gone, here} {
		old, fresh := fmt.Sprint("old ", n), fmt.Sprint("new ", n)
		p.Put(key, old)
		p.mustInvalidate(t, p.a, key)
		for _, i := range []*Instance{p.a, p.b} {
			awaitChange(t, i, key, old)
			p.awaitNearest(t, i, key, old)
		}
		p.changes(t, p.a, key, fresh)
		expect(t, p.a, key, fresh)
		awaitChange(t, p.b, key, fresh)
	}
}

// keyOn returns a key on a matching node, or "" if none of 100 candidates is.
func (p *pair) keyOn(t testing.TB, c *redistest.Cluster, right func(*redistest.Server) bool) string {
	for n := range 100 {
		if key := fmt.Sprintf("key-%d", n); right(c.NodeFor(p.a.PhysicalKey(t, key))) {
			return key
		}
	}
	return ""
}
