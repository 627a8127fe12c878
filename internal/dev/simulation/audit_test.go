package simulation

import (
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
)

// These scenarios have the default AuditDelay, and far more keys and reads than the checker could handle.

const defaultAuditDelay = 10 * time.Second

func newAuditGenerator(seed uint64) *generator {
	g := &generator{Rand: rand.New(rand.NewPCG(seed, 1))}
	g.config = config{
		Processes: 3, Keys: 50, Caches: []cacheName{rows}, Heartbeat: 500 * time.Millisecond, MaxLoads: 8, Loader: batchLoader,
		MaxDelay: 2 * time.Millisecond, MaxQuery: 20 * time.Millisecond,
		Policy: cache.Policy{TTL: time.Hour, NegativeTTL: time.Hour, AuditRate: 1, AuditLimit: 10_000},
	}
	return g
}

func (g *generator) addScan() {
	g.now += g.between(20*time.Millisecond, 200*time.Millisecond)
	g.add(step{action: scan, process: g.process()})
	g.now += g.between(time.Microsecond, 20*time.Millisecond)
}

// invalidatedWrites returns a scenario with faults in which every invalidation can be delivered. A writer that alone
// is cut off recovers within AuditDelay, and is not killed before it has invalidated. Other outages can be longer.
func invalidatedWrites(seed uint64) scenario {
	g := newAuditGenerator(seed)
	c := &g.config
	if g.chance(0.4) {
		c.Policy.TTL, c.Policy.StaleTTL, c.Policy.RefreshAfter, c.Policy.Fallback = 25*time.Second, time.Minute, pick(g, 0, 0.8), pick(g, "", cache.FallbackStale)
	}
	if g.chance(0.4) {
		c.Replica, c.Policy.ReplicaLag = pick(g, alwaysReplica, unlessRecent), pick(g, 700*time.Millisecond, 12*time.Second)
	}
	g.add(step{action: setMode, cache: rows, cacheMode: pick(g, cache.ModeOn, cache.ModeShadow)})
	for fault := 3 * time.Second; g.now < time.Minute; {
		if g.addScan(); g.now > fault {
			s := g.deliverableFault()
			g.add(s)
			fault = g.now + s.duration + recovery
		} else if g.chance(0.3) {
			g.add(step{
				action: write, process: g.process(), keys: []int{g.key()}, via: pick(g, invalidate, update), change: pick(g, put, put, remove),
				duration: g.between(time.Millisecond, 300*time.Millisecond),
			})
		}
	}
	return scenario{seed: seed, config: g.config, steps: g.steps}
}

func (g *generator) deliverableFault() step {
	s := step{
		action:  pick(g, cut, partition, partition, stall, mute, slow, flaky, pause, kill, restart, failover, flush, evict, slowQueries, failingQuery),
		process: g.process(), duration: g.between(time.Second, defaultAuditDelay-recovery), amount: pick(g, 90, 150),
	}
	if g.config.Replica != "" && s.is(flush, evict) { // a lost lag marker does leave a stale entry
		s.action = failover
	}
	if s.affectsServer() || s.affectsDatabase() || s.is(partition, mute) && g.chance(0.5) {
		s.process, s.duration = allProcesses, g.between(time.Second, 2*defaultAuditDelay)
	}
	switch {
	case s.is(cut, flush, evict):
		s.duration = 0
	case s.is(kill):
		g.now += time.Second
	case s.is(restart, failover) && g.config.Replica == "":
		s.loss = g.between(100*time.Millisecond, 3*time.Second)
	}
	return s
}

// auditWithoutAlarms runs seeds until a number of hits have been compared with the database.
func auditWithoutAlarms(t *testing.T, reads uint64) {
	var matches, inconclusive, seed uint64
	for matches+inconclusive < reads {
		seed++
		w, before := runWatched(t, invalidatedWrites(seed)), matches
		for _, m := range w.mismatches {
			t.Fatalf("seed %d: %s reported key %d at %s with %v", seed, m.process.name, m.key, seconds(m.at), w.config)
		}
		for _, p := range w.processes {
			s := p.caches[rows].Stats()
			matches, inconclusive = matches+s.AuditMatches, inconclusive+s.AuditsInconclusive
		}
		if matches == before {
			t.Fatalf("seed %d: no audit found a match", seed)
		}
	}
	if t.Logf("%d matches and %d inconclusive audits in %d seeds", matches, inconclusive, seed); inconclusive == 0 {
		t.Error("no audit raced with a write or a fault")
	}
}

func TestAudit_RaisesNoFalseAlarm(t *testing.T) { auditWithoutAlarms(t, 10_000) }

func TestAudit_FindsEveryForgottenInvalidation(t *testing.T) {
	g := newAuditGenerator(*firstSeed)
	g.config.Policy.AuditRate, g.config.Policy.AuditLimit = 0.1, 0
	forgotten, lastWrite := map[int]bool{}, map[int]time.Duration{}
	for writes := 0; writes < 500; {
		g.addScan()
		// A forgotten key is cached before its write, and has no later write that would repair it.
		if key := g.key(); !forgotten[key] && g.now > lastWrite[key]+time.Second {
			s := step{action: write, process: g.process(), keys: []int{key}, via: invalidate, change: put}
			if writes++; writes%100 == 50 {
				s.action, forgotten[key] = forgetfulWrite, true
			}
			g.add(s)
			lastWrite[key] = g.now
		}
	}
	for end := g.now + 2*time.Minute; g.now < end; {
		g.addScan()
	}
	w, found := runWatched(t, scenario{seed: *firstSeed, config: g.config, steps: g.steps}), map[int]bool{}
	for _, m := range w.mismatches {
		found[m.key] = true
	}
	if !maps.Equal(found, forgotten) {
		t.Errorf("reported the keys %v, want %v", slices.Sorted(maps.Keys(found)), slices.Sorted(maps.Keys(forgotten)))
	}
	for _, c := range w.calls { // the final reads
		for _, r := range c.results {
			if want := w.db.row(r.key, c.start); want.exists && r.value.Version != want.version {
				t.Errorf("%s still serves v%d of row %d, want v%d", c.process.name, r.value.Version, r.key, want.version)
			}
		}
	}
}
