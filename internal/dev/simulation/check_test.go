package simulation

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/merge"
)

// violation is a broken guarantee.
type violation struct {
	rule string // the invariant and its clause; shrinking preserves it
	span
	text string
}

// checker examines the history of a finished run.
type checker struct {
	*world
	policy     cache.Policy // with its defaults filled in
	violations []violation
	excused    map[string]int // the uses of each exception
}

// check returns the checker of a run, with its violations in order of time.
func check(w *world) *checker {
	k := &checker{world: w, policy: w.processes[0].caches[other].Policy(), excused: map[string]int{}}
	k.policy.ReplicaLag = w.config.Policy.ReplicaLag
	w.calls = append(w.calls, k.checkGiveUps()...)
	for _, c := range w.calls {
		if c.implicit || c.process.dead() && c.end >= c.process.life.end {
			continue
		}
		if k.checkPrompt(c); c.end == everything {
			continue
		}
		for _, r := range c.results {
			k.checkResult(c, r)
		}
		if c.isConditional() && c.cache == values {
			k.checkCondition(c)
		}
	}
	k.checkLossReports()
	k.checkMismatches()
	k.checkLoadLimit()
	k.checkRepeatedLoads()
	k.violations = append(k.violations, w.leftovers...)
	slices.SortStableFunc(k.violations, func(a, b violation) int { return cmp.Compare(a.end, b.end) })
	return k
}

func (k *checker) fail(rule string, during span, format string, args ...any) {
	k.violations = append(k.violations, violation{rule, during, fmt.Sprintf(format, args...)})
}

// failCall reports a violation by a call.
func (k *checker) failCall(rule string, c *call, format string, args ...any) {
	k.fail(rule, c.span, "%s at %s: %v %s", c.process.name, seconds(c.start), c, fmt.Sprintf(format, args...))
}

const (
	// recovery is how long after a fault a process may take to use Redis again and to deliver its pending
	// invalidations. It also covers the lease of a process that died.
	recovery = 3500 * time.Millisecond
	// startup is how long a new process may take to connect and subscribe.
	startup = 200 * time.Millisecond
)

// faultDuring reports whether a fault that meets a condition, or the recovery from it, overlaps a span.
func (k *checker) faultDuring(during span, matches func(*step) bool) bool {
	return slices.ContainsFunc(k.faults, func(f *step) bool { return matches(f) && during.overlaps(span{f.at, f.end() + recovery}) })
}

// healthy reports whether nothing is wrong anywhere during a span.
func (k *checker) healthy(during span) bool {
	return during.start > startup && !k.faultDuring(during, func(*step) bool { return true })
}

// undisturbed reports whether no fault can delay a call during a span: none in its own process or in Redis, none in the
// database if it loads, and none in a process whose lease it may need.
func (k *checker) undisturbed(c *call, during span) bool {
	return during.start > c.process.life.start+startup && !k.faultDuring(during, func(f *step) bool {
		switch {
		case f.affectsDatabase():
			return c.isRead() && c.cache != values
		case f.affects(c.process.slot):
			return true
		}
		return k.mayHoldLease(f.process, c, span{f.at - startup, during.end})
	})
}

// mayHoldLease reports whether a process in a slot has used a key that a call needs during a span.
func (k *checker) mayHoldLease(slot int, c *call, during span) bool {
	if c.cache == values && (k.config.Authoritative || c.isRead()) || c.is(invalidate, invalidateAll, invalidateTags, finishTx) {
		return false
	}
	needsOtherKeys := c.cache == pages || c.cache == tree || c.action == lookup
	needs := func(name cacheName, key int) bool { return needsOtherKeys || name == c.cache && c.concerns(key) }
	loaded := slices.ContainsFunc(k.origins, func(o *origin) bool {
		return o.process.slot == slot && span{o.start, k.loadEnd(o)}.overlaps(during) && needs(o.cache, o.key)
	})
	return loaded || slices.ContainsFunc(k.calls, func(other *call) bool {
		sameKey := slices.ContainsFunc(other.keys, func(key int) bool { return needs(other.cache, key) })
		return other.process.slot == slot && other.overlaps(during) && (sameKey || other.action == lookup)
	})
}

// separates reports whether a fault comes between a process and Redis.
func (p *process) separates(f *step) bool {
	return f.affects(p.slot) && (f.affectsNetwork() || f.is(restart, failover, pause, refuse))
}

// connected reports whether a process has a working connection to Redis throughout a span.
func (k *checker) connected(p *process, during span) bool {
	return k.config.OpenLocal || during.start > p.life.start+startup && !k.faultDuring(during, p.separates)
}

// recovered returns when a process that had trouble at a time has certainly caught up, or everything if it died
// first.
func (k *checker) recovered(p *process, at time.Duration) time.Duration {
	end := at + recovery
	for _, f := range k.faults {
		if p.separates(f) && f.at < end {
			end = max(end, f.end()+recovery)
		}
	}
	if p.life.end < end {
		return everything
	}
	return end
}

// tagSyncInterval is how often a process without a bus asks for tag invalidations while it reads from Redis.
const tagSyncInterval = 100 * time.Millisecond

// notice returns how long a healthy process may load or write under an outdated epoch or tag number.
func (k *checker) notice() time.Duration {
	if k.config.Crowded { // its own heartbeat publishes the message at the latest
		return merge.MaxWindow + k.config.Heartbeat + k.config.roundTrip()
	}
	if k.config.hasBus() || k.config.OpenLocal {
		return k.config.MaxDelay
	}
	return max(k.policy.LocalTTL/10, tagSyncInterval) + k.config.roundTrip()
}

// losesData reports whether Redis loses data through a fault.
func (s *step) losesData() bool { return s.loss > 0 || s.is(flush, evict) }

// advancesClock reports whether a fault brings a server whose clock is ahead of its predecessor's.
func (k *checker) advancesClock(f *step) bool {
	var previous time.Duration
	for _, earlier := range k.faults {
		if earlier.is(restart, failover) && earlier.at < f.at {
			previous = earlier.skew
		}
	}
	return f.is(restart, failover) && f.skew > previous
}

// lossSpan is the period whose writes a fault can lose.
func (s *step) lossSpan() span {
	if s.is(flush, evict) {
		return span{-everything, s.at}
	}
	return span{s.at - s.loss, s.at}
}

// writesDuring reports whether a call that may write or invalidate a key overlaps a span.
func (k *checker) writesDuring(name cacheName, key int, during span, matches func(*call) bool) bool {
	return slices.ContainsFunc(k.calls, func(c *call) bool { return c.overlaps(during) && k.mayRemove(c, name, key) && matches(c) })
}

func anyCall(*call) bool { return true }

// anyKey matches every key in mayRemove.
const anyKey = -1

// mayRemove reports whether a call may replace or invalidate the entry of a key.
func (k *checker) mayRemove(c *call, name cacheName, key int) bool {
	switch {
	case c.isRead() || c.mode == inTx || c.hadNoEffect():
		return false
	case c.action == finishTx:
		return name != values
	case c.action == invalidateTags:
		return k.invalidatesTagOf(c, name)
	}
	return c.cache == name && (c.action == invalidateAll || key == anyKey || slices.Contains(c.keys, key))
}

// invalidatesTagOf reports whether a call of InvalidateTags concerns a cache.
func (k *checker) invalidatesTagOf(c *call, name cacheName) bool {
	return k.config.tagged(name) && slices.ContainsFunc([]int{0, 1}, func(group int) bool { return c.tags[0] == tagOf(name, group) })
}

// covered returns how much of a span at least n of some intervals cover.
func covered(during span, n int, intervals []span) (total time.Duration) {
	type edge struct {
		at    time.Duration
		delta int
	}
	var edges []edge
	for _, s := range intervals {
		if s.overlaps(during) {
			edges = append(edges, edge{max(s.start, during.start), 1}, edge{min(s.end, during.end), -1})
		}
	}
	slices.SortStableFunc(edges, func(a, b edge) int { return cmp.Compare(a.at, b.at) })
	depth := 0
	for i, e := range edges {
		if depth >= n {
			total += e.at - edges[i-1].at
		}
		depth += e.delta
	}
	return total
}
