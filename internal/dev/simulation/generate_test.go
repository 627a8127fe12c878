package simulation

import (
	"math"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/go-nearside/nearside/cache"
)

const (
	stepsPerRun = 200
	emails      = 3
	groups      = 2
	// firstUnknownKey and the keys after it never have a row.
	firstUnknownKey = 10
)

// generator makes scenarios. Each enables a random subset of the features, calls and faults and uses very few
// keys, so that rare interleavings become common (Groce et al., "Swarm Testing", ISSTA 2012).
type generator struct {
	*rand.Rand
	config config
	steps  []step
	now    time.Duration

	modes          []readMode
	vias           []action
	faults         []action
	serverDownTill time.Duration
}

func generate(seed uint64) scenario {
	g := &generator{Rand: rand.New(rand.NewPCG(seed, 0))}
	g.chooseConfig()
	g.modes = append(subset(g, ordinary, consistent, inSession, underLock, bypass), ordinary, ordinary)
	g.vias = subset(g, invalidate, invalidate, update, invalidateAll, invalidateTags)
	for range pick(g, 1, 2, 4, 8) {
		fault := pick(g, cut, partition, stall, mute, mute, slow, flaky, flaky, pause, kill, restart, failover, failover, flush, evict, slowQueries, failingQuery)
		switch {
		case g.config.OpenLocal:
			fault = pick(g, slowQueries, failingQuery)
		case g.config.Caches[0] == values && g.chance(0.5): // late and repeated commands are what loses values
			fault = pick(g, flaky, flaky, flaky, failover)
		case g.config.MaxQuery > time.Second && g.chance(0.5): // a slow load can outlast the bound for a lost message
			fault = mute
		case g.config.Policy.StaleTTL > 0 && g.chance(0.4):
			fault = failingQuery
		}
		g.faults = append(g.faults, fault)
	}
	faultRate, writeRate := pick(g, 0, 0.01, 0.02, 0.02, 0.04), pick(g, 0.03, 0.1, 0.3, 0.5)
	if g.config.Caches[0] == values {
		writeRate = max(writeRate, 0.3)
	}
	for len(g.steps) < stepsPerRun {
		g.advance()
		switch {
		case g.chance(faultRate):
			g.addFault()
		case g.chance(faultRate/8) && !g.config.OpenLocal:
			g.addOrphanedWrite()
		case g.chance(faultRate/8) && !g.config.OpenLocal:
			g.addRestore()
		case g.chance(0.004), g.config.OpenLocal && g.chance(0.004):
			g.addSweep()
		case g.chance(0.004) && g.config.Caches[0] == rows:
			g.addHotKey()
		case g.config.Conditional && g.config.Caches[0] == values && g.chance(0.02):
			g.addRace()
		case g.chance(writeRate):
			g.add(g.write(pick(g, g.config.Caches...)))
		case g.chance(0.08):
			g.addBurst(pick(g, g.config.Caches...))
		default:
			g.add(g.read(pick(g, g.config.Caches...)))
		}
	}
	g.addRollout()
	g.config.Spellings = g.chance(0.3)
	g.config.Crowded = g.config.hasBus() && g.chance(0.3)
	g.config.Large = g.chance(0.3)
	g.addExtends()
	g.addQuietLoss()
	g.addRefusal()
	g.addReboot()
	g.addTenants()
	return scenario{seed: seed, config: g.config, steps: g.steps}
}

func pick[T any](g *generator, choices ...T) T { return choices[g.IntN(len(choices))] }

// subset returns about half of the choices, and at least one.
func subset[T any](g *generator, choices ...T) (some []T) {
	for _, choice := range choices {
		if g.chance(0.5) {
			some = append(some, choice)
		}
	}
	if len(some) == 0 {
		return []T{pick(g, choices...)}
	}
	return some
}

func (g *generator) chance(p float64) bool { return g.Float64() < p }

// between returns a duration whose logarithm is uniform, because races occur at every scale.
func (g *generator) between(low, high time.Duration) time.Duration {
	return time.Duration(float64(low) * math.Pow(float64(high)/float64(low), g.Float64()))
}

func (g *generator) chooseConfig() {
	const ms = time.Millisecond
	c := &g.config
	*c = config{
		Processes: pick(g, 2, 2, 3), Keys: pick(g, 2, 3, 4),
		Caches: slices.Clone(pick(g,
			[]cacheName{rows}, []cacheName{rows}, []cacheName{values}, []cacheName{values}, []cacheName{tree}, []cacheName{fetched},
			[]cacheName{rows, pages}, []cacheName{rows, pages}, []cacheName{rows, pages, tree, fetched, values})),
		Heartbeat: pick(g, 500*ms, 500*ms, 500*ms, 100*ms, cache.Off), MaxLoads: pick(g, 1, 2, 4, 256, 256),
		Loader: pick(g, batchLoader, singleLoader, strictLoader), Tags: g.chance(0.4), Versions: g.chance(0.3), TwoSchemas: g.chance(0.15),
		MaxDelay: pick(g, ms/4, 2*ms, 2*ms, 8*ms), MaxQuery: pick(g, 2*ms, 20*ms, 20*ms), TLS: g.chance(0.2), Anonymous: g.chance(0.2),
	}
	c.Tracked = (slices.Contains(c.Caches, pages) || slices.Contains(c.Caches, tree)) && g.chance(0.6)
	c.Index = slices.Contains(c.Caches, rows) && g.chance(0.5)
	c.PageOwners = c.Tracked && c.Index && g.chance(0.5)
	if len(c.Caches) == 1 && c.Caches[0] != tree && c.Caches[0] != values && g.chance(0.3) { // loads are hedged and renew their leases
		c.MaxQuery, c.MaxLoads, c.Index, c.Loader = 3*time.Second, 256, false, batchLoader
		c.Heartbeat = pick(g, c.Heartbeat, 100*ms)
	}
	if g.chance(0.15) {
		c.OpenLocal, c.Processes, c.TwoSchemas, c.TLS, c.Anonymous = true, 1, false, false, false
	}
	if slices.Contains(c.Caches, tree) {
		c.Keys = 4
		order := g.Perm(c.Keys)
		c.Parents = slices.Repeat([]int{noParent}, c.Keys)
		for i, key := range order[1:] {
			if g.chance(0.7) {
				c.Parents[key] = order[g.IntN(i+1)]
			}
		}
	}
	p := &c.Policy
	p.TTL, p.Jitter = pick(g, time.Second, 6*time.Second, time.Minute, 10*time.Minute), pick(g, 0, 0.5, cache.Off)
	p.LocalTTL, p.NegativeTTL = pick(g, 0, 0, 0, 400*ms, cache.Off), pick(g, 0, 0, 200*ms, cache.Off)
	p.LeaseTTL, p.LeaseWait = pick(g, 0, 0, 600*ms), pick(g, 0, 0, 0, 0, 50*ms, cache.Off)
	p.Fallback = pick(g, "", "", "", cache.FallbackError)
	if g.chance(0.3) {
		p.TTL = pick(g, p.TTL, time.Second)
		p.StaleTTL, p.SoftTimeout, p.Fallback = pick(g, time.Second, 10*time.Second), pick(g, 0, 300*ms), pick(g, p.Fallback, p.Fallback, cache.FallbackStale)
	}
	if p.LocalTTL != cache.Off && g.chance(0.3) {
		p.RefreshAfter = pick(g, 0.1, 0.8)
	}
	if g.chance(0.2) {
		c.Replica, p.ReplicaLag = pick(g, alwaysReplica, unlessRecent), pick(g, 50*ms, 700*ms)
	}
	g.chooseKindsOfData()
}

// chooseKindsOfData adds the options for tokens, live objects and secret keys.
func (g *generator) chooseKindsOfData() {
	c := &g.config
	c.Policy.HashKeys, c.Conditional, c.Deadlines = g.chance(0.15), g.chance(0.6), g.chance(0.4)
	c.DeadlineHook = c.Deadlines && g.chance(0.4)
	c.Authoritative = slices.Contains(c.Caches, values) && g.chance(0.5)
	if c.Authoritative {
		c.Access = pick(g, "", cache.GrantsAccess, cache.DeniesAccess)
		c.WaitsForReplica = g.chance(0.25)
	}
	// Other values without a loader depend on the clock; see docs/limits.md#caches-without-a-loader.
	if !c.OpenLocal && (c.Authoritative || !slices.Contains(c.Caches, values)) && g.chance(0.4) {
		c.MaxSkew = pick(g, 50*time.Millisecond, 50*time.Millisecond, 2*time.Second)
	}
	if name := pick(g, c.Caches...); name != values && c.Policy.LocalTTL != cache.Off && g.chance(0.25) {
		c.LocalOnly = name
		c.Lossy = name.hasLoader() && g.chance(0.6)
	} else if !c.OpenLocal && g.chance(0.1) { // about five entries; only copies may be evicted
		c.LocalBytes = 2000
	}
	c.TwoStructures = c.TwoSchemas && g.chance(0.5)
	if c.Index {
		c.Aliases, c.IndexNegativeTTL = g.chance(0.3), pick(g, 0, 0, 300*time.Millisecond, 10*time.Second)
	}
}

// advance moves to the time of the next step. Most steps overlap, and some wait for timers and TTLs.
func (g *generator) advance() {
	switch {
	case g.chance(0.02):
		g.now += g.between(500*time.Millisecond, 6*time.Second)
	case g.chance(0.25):
		g.now += g.between(20*time.Millisecond, 500*time.Millisecond)
	default:
		g.now += g.between(50*time.Microsecond, 20*time.Millisecond)
	}
}

func (g *generator) add(s step) {
	s.at = g.now
	if s.is(restart, failover) {
		s.skew = pick(g, 0, g.config.MaxSkew)
	}
	g.steps = append(g.steps, s)
}

func (g *generator) process() int { return g.IntN(g.config.Processes) }
func (g *generator) key() int     { return g.IntN(g.config.Keys) }

func (g *generator) someKeys() []int { return g.Perm(g.config.Keys)[:1+g.IntN(g.config.Keys)] }

func (g *generator) timeout() time.Duration {
	if g.chance(0.05) {
		return g.between(200*time.Microsecond, 300*time.Millisecond)
	}
	return 0
}

func (g *generator) read(name cacheName) step {
	s := step{process: g.process(), cache: name, keys: []int{g.key()}, mode: pick(g, g.modes...), timeout: g.timeout()}
	s.heldFor = pick(g, 0, 0, g.between(time.Millisecond, 20*time.Second))
	s.action = pick(g, get, getResult, getResult, getMany, getMany, getCached)
	switch {
	case name == fetched:
		s.action = pick(g, fetch, fetch, fetch, getCached)
		if s.action == fetch && g.chance(0.2) {
			s.keys = g.someKeys()
		}
	case name == rows && g.config.Index && g.chance(0.5):
		s.action, s.keys = lookup, []int{g.IntN(emails)}
		if g.chance(0.2) {
			s.keys = g.Perm(emails)[:2+g.IntN(emails-1)]
		}
	case name == rows && g.chance(0.1):
		s.action = fetch
	case s.action == getMany:
		s.keys = g.someKeys()
		if name == rows && g.chance(0.1) { // more than cache.Single loads at once
			first := firstUnknownKey + 20*g.IntN(4)
			for key := range 17 {
				s.keys = slices.Insert(s.keys, 0, first+key)
			}
		}
	}
	return s
}

// addBurst adds reads that all overlap. Half of the bursts repeat one read.
func (g *generator) addBurst(name cacheName) {
	s, same, spread := g.read(name), g.chance(0.5), g.between(20*time.Microsecond, 5*time.Millisecond)
	for range 2 + g.IntN(8) {
		g.add(s)
		g.now += g.between(time.Microsecond, spread)
		if !same {
			s = g.read(name)
		} else if g.chance(0.3) {
			s.process = g.process()
		}
	}
}

// addRace adds conditional writes of one key that all overlap.
func (g *generator) addRace() {
	keys, actions := []int{g.key()}, subset(g, add, replace, take)
	for range 2 + g.IntN(5) {
		g.add(step{action: pick(g, actions...), process: g.process(), cache: values, keys: keys, group: g.IntN(groups)})
		g.now += g.between(time.Microsecond, g.config.roundTrip())
	}
}

// addHotKey makes one process invalidate a key faster than it loads, and take each new lease. Others read it too.
func (g *generator) addHotKey() {
	busy, keys, trip := g.process(), []int{g.key()}, g.config.roundTrip()
	for range 20 {
		g.add(step{action: write, process: busy, keys: keys, via: invalidate, change: put, email: g.IntN(emails), group: g.IntN(groups)})
		g.now += g.between(trip/4, trip)
		g.add(step{action: getResult, process: busy, cache: rows, keys: keys, mode: ordinary})
		if g.now += g.between(trip, trip+g.config.MaxQuery/2); g.chance(0.3) {
			g.add(step{action: getResult, process: g.process(), cache: rows, keys: keys, mode: pick(g, g.modes...)})
			g.now += g.between(time.Microsecond, trip)
		}
	}
}

func (g *generator) write(name cacheName) step {
	s := step{process: g.process(), keys: []int{g.key()}, email: g.IntN(emails), group: g.IntN(groups), via: pick(g, g.vias...)}
	if s.via == invalidateTags && !g.config.Tags || s.via == invalidateAll && g.chance(0.5) {
		s.via = invalidate
	}
	if slices.Contains(g.modes, inSession) && g.chance(0.5) {
		s.mode = inSession
	}
	if g.chance(0.2) {
		s.duration = g.between(time.Millisecond, 300*time.Millisecond)
	}
	s.timeout, s.change = g.timeout(), pick(g, put, put, put, softDelete, remove)
	switch {
	case name == values:
		s.cache, s.action = values, pick(g, set, set, set, setMany, s.via)
		if g.config.Conditional && g.chance(0.6) {
			s.action = pick(g, add, add, replace, replace, take)
		} else if s.action == update && g.config.Authoritative {
			s.action = set
		} else if s.action == invalidateTags && g.config.Authoritative {
			s.action = invalidate
		}
		if (g.config.Deadlines && s.is(set, add, replace) || g.config.DeadlineHook && s.is(setMany, update)) && g.chance(0.5) {
			s.life = g.between(100*time.Millisecond, g.config.Policy.TTL)
		}
		if s.is(setMany, invalidate) {
			s.keys = g.someKeys()
		}
	case name == rows && g.chance(0.05):
		s.cache, s.action = rows, warm
		if g.config.Conditional && g.config.LocalOnly != rows {
			s.via, s.keys = add, pick(g, s.keys, g.someKeys())
		}
	case g.chance(0.2):
		s.action, s.reversed, s.jobProcess = transaction, g.chance(0.5), g.process()
		if g.chance(0.2) {
			s.change = rollback
		}
	default:
		s.action = write
	}
	return s
}

// addOrphanedWrite adds a write whose process dies, and a failover that loses the write. Half of the time, the key is
// cached before and read after the repair, without another write that would hide a missing repair.
func (g *generator) addOrphanedWrite() {
	if g.now < g.serverDownTill {
		return
	}
	name, observed := pick(g, g.config.Caches...), g.chance(0.5)
	write, read := g.write(name), g.read(name)
	if observed {
		read.keys, read.mode = write.keys[:1], ordinary
		g.add(read)
		g.now += 200 * time.Millisecond
	}
	began := g.now
	g.add(write)
	g.now += g.between(20*time.Millisecond, time.Second)
	g.add(step{action: kill, process: write.process, duration: g.between(100*time.Millisecond, 8*time.Second)})
	g.now += time.Millisecond
	s := step{action: pick(g, restart, failover), process: allProcesses, duration: g.between(time.Millisecond, 3*time.Second), loss: g.now - began + time.Microsecond}
	g.add(s)
	if g.serverDownTill = g.now + s.duration + time.Millisecond; observed {
		g.now, read.mode = g.serverDownTill+2*recovery+repairTurns, consistent
		g.add(read)
	}
}

// longTime is longer than any period for which a process could reasonably assume a failover to last.
const longTime = 70 * time.Second

// addRestore adds writes, and a server that comes back with the data from before them. The data is old, the outage is long,
// or an empty server runs in between.
func (g *generator) addRestore() {
	if g.now < g.serverDownTill {
		return
	}
	outage := func() time.Duration { return g.between(time.Millisecond, 3*time.Second) }
	saved := g.now
	g.now += g.between(time.Millisecond, time.Second)
	g.addSome(g.write)
	if g.chance(0.3) {
		g.add(step{action: kill, process: g.process(), duration: g.between(100*time.Millisecond, 2*time.Second)})
		g.now += g.between(time.Second, 8*time.Second)
	}

	s := step{action: pick(g, restart, restart, failover), process: allProcesses, duration: outage()}
	switch g.IntN(3) {
	case 0:
		g.now += longTime
	case 1:
		s.duration = longTime
	default:
		empty := step{action: restart, process: allProcesses, duration: outage(), loss: everything}
		g.add(empty)
		g.now += empty.duration + g.between(time.Millisecond, 3*time.Second)
		g.addSome(g.read)
		g.addSome(g.write)
	}
	s.loss = g.now - saved
	g.add(s)

	g.serverDownTill = g.now + s.duration + time.Millisecond
	g.now = g.serverDownTill + pick(g, 0, 2*recovery+repairGrace+time.Second)
	g.addSome(g.read)
}

// addExtends turns some reads of the cache values into calls of Extend.
func (g *generator) addExtends() {
	c := &g.config
	c.Extends = c.Conditional && slices.Contains(c.Caches, values) && g.chance(0.4)
	for i := range g.steps {
		s := &g.steps[i]
		if c.Extends && s.cache == values && s.is(get, getResult, getCached) && g.chance(0.2) {
			life := g.between(max(100*time.Millisecond, c.Policy.TTL/4), c.Policy.TTL)
			*s = step{at: s.at, action: extend, process: s.process, cache: values, keys: s.keys, timeout: s.timeout, life: life}
		}
	}
}

// addQuietLoss ends a scenario with a server that comes back with the data from before every process has subscribed again. Usually
// no value was changed before those subscriptions, so nothing may be given up.
func (g *generator) addQuietLoss() {
	if !g.config.Authoritative || !g.config.hasBus() || !g.chance(0.5) {
		return
	}
	some := func(chance float64, newStep func(cacheName) step) {
		for range 1 + g.IntN(4) {
			if g.chance(chance) {
				g.add(newStep(values))
			}
			g.now += g.between(time.Millisecond, 300*time.Millisecond)
		}
	}
	g.awaitQuiet()
	some(1, g.write)

	saved := g.now
	g.now += g.between(time.Millisecond, time.Second)
	some(pick(g, 0, 0, 0.5), g.write)
	for slot := range g.config.Processes {
		s := step{action: pick(g, kill, cut), process: slot}
		if s.action == kill {
			s.duration = g.between(100*time.Millisecond, 2*time.Second)
		}
		g.add(s)
		g.now += g.between(time.Millisecond, 2*time.Second)
	}
	g.now += g.between(2*time.Second, 8*time.Second)
	some(pick(g, 0, 0, 1.0), g.write)

	s := step{action: pick(g, restart, failover), process: allProcesses, duration: g.between(time.Millisecond, 3*time.Second), loss: g.now - saved}
	g.add(s)
	g.now += s.duration
	some(pick(g, 0, 1.0), g.write)
	g.now += 2*recovery + repairGrace + time.Second
	some(1, g.read)
}

// awaitQuiet moves to a time at which the effects of all steps have ended.
func (g *generator) awaitQuiet() {
	for _, s := range g.steps {
		g.now = max(g.now, s.end())
	}
	g.now += 2*recovery + repairGrace
}

// addSome adds a few calls in a row.
func (g *generator) addSome(newStep func(cacheName) step) {
	for range 2 + g.IntN(6) {
		g.add(newStep(pick(g, g.config.Caches...)))
		g.now += g.between(time.Millisecond, 300*time.Millisecond)
	}
}

// addRefusal ends a scenario with a server that answers reads but refuses writes, while rows keep changing.
func (g *generator) addRefusal() {
	if g.config.OpenLocal || !g.chance(0.15) {
		return
	}
	g.awaitQuiet()
	g.addSome(g.read)
	s := step{action: refuse, process: allProcesses, duration: g.between(time.Second, 20*time.Second)}
	g.add(s)
	for end := g.now + s.duration + time.Second; g.now < end; g.now += g.between(time.Millisecond, 3*time.Second) {
		g.addSome(pick(g, g.read, g.read, g.write))
	}
}

// addReboot ends a scenario with a change of the server that no process survives.
func (g *generator) addReboot() {
	if !g.config.hasBus() || !g.chance(0.15) {
		return
	}
	g.awaitQuiet()
	g.addSome(g.write)
	g.addSome(g.read)
	saved := g.now
	g.now += time.Millisecond
	g.addSome(g.write)

	s := step{action: pick(g, restart, failover), process: allProcesses, duration: g.between(time.Millisecond, 3*time.Second)}
	for slot := range g.config.Processes {
		g.add(step{action: kill, process: slot, duration: time.Second + g.between(time.Millisecond, 4*time.Second)})
		g.now += time.Millisecond
	}
	s.loss = g.now - saved
	g.add(s)
	g.now += 5 * time.Second
	g.addSome(pick(g, g.read, g.write))
	g.now += 2*recovery + repairGrace
	g.addSome(g.read)
}

// addSweep adds enough invalidations to exceed a batch. Without Redis they are cheap, so there are enough to
// collide with the other keys in the table of generations.
func (g *generator) addSweep() {
	amount := 600
	if g.config.OpenLocal {
		amount = 40_000
	}
	g.add(step{action: sweep, process: g.process(), cache: other, amount: amount})
}

func (g *generator) addFault() {
	s := step{action: pick(g, g.faults...), process: g.process(), duration: g.between(pick(g, 100*time.Millisecond, 2*time.Second), 8*time.Second)}
	if s.affectsServer() || s.affectsDatabase() || s.affectsNetwork() && g.chance(0.3) {
		s.process = allProcesses
	}
	switch s.action {
	case cut, flush:
		s.duration = 0
	case mute:
		if g.config.MaxQuery > time.Second {
			s.process, s.duration = allProcesses, g.between(4*time.Second, 16*time.Second)
		}
	case evict:
		s.duration, s.amount = 0, g.IntN(1000)
	case slow:
		s.amount, s.duration = pick(g, 45, 90, 90, 150), g.between(time.Second, 8*time.Second)
	case restart, failover:
		if g.now < g.serverDownTill {
			return
		}
		s.duration, s.loss = g.between(time.Millisecond, 3*time.Second), pick(g, 0, g.between(5*time.Millisecond, 5*time.Second))
		if s.action == restart && g.chance(0.5) {
			s.loss = everything
		}
		g.serverDownTill = g.now + s.duration + time.Millisecond
	}
	g.add(s)
	if s.affectsNetwork() && s.duration > 0 && g.chance(0.3) { // an outage overloads the database
		g.now += time.Microsecond
		g.add(step{action: pick(g, slowQueries, slowQueries, failingQuery), process: allProcesses, duration: s.duration})
	}
}
