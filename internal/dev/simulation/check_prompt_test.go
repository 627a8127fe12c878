package simulation

import (
	"slices"
	"time"

	"github.com/go-nearside/nearside/cache"
)

// Prompt: calls end within the bounds of docs/verification.md and docs/limits.md#response-time.

const (
	// readTrips and writeTrips are the round trips of a call without faults, per level of nesting. They include
	// waiting for a connection and teaching the server a script.
	readTrips  = 12
	writeTrips = 14
	// loadsPerLevel is the number of loads for which a read may wait in a row.
	loadsPerLevel = 2
	// deadlineSlack is how long a call may overrun its context, because it reads from Redis in its own goroutine.
	deadlineSlack = 10 * time.Millisecond
)

func (k *checker) checkPrompt(c *call) {
	switch {
	case c.end == everything:
		k.failCall("Prompt: hang", c, "never returned")
	case c.timeout > 0 && c.length()-c.inCallback > c.timeout+deadlineSlack && !k.paused(c):
		k.failCall("Prompt: deadline", c, "took %v", c.length())
	case k.undisturbed(c, c.span):
		k.checkHealthyCall(c)
	case c.cache == rows && c.isRead() && c.action != lookup && !k.paused(c):
		k.checkBudgets(c)
	}
}

func (k *checker) paused(c *call) bool {
	return slices.ContainsFunc(k.faults, func(f *step) bool {
		return f.action == pause && f.affects(c.process.slot) && c.overlaps(span{f.at, f.end()})
	})
}

// checkHealthyCall checks a call during which Redis and the database work.
func (k *checker) checkHealthyCall(c *call) {
	s := &suspect{checker: k, call: c, key: anyKey}
	if !c.isRead() && c.err != nil && (c.timeout == 0 || c.length() < c.timeout) && !k.excuse(writeExceptions, s) {
		k.failCall("Prompt: failed write", c, "failed without a fault: %v", c.err)
	}
	if limit := k.healthyLimit(c); c.length()-c.inCallback > limit && !k.excuse(slowExceptions, s) {
		k.failCall("Prompt: slow call", c, "took %v without a fault, but the limit is %v", c.length()-c.inCallback, limit)
	}
}

func (k *checker) healthyLimit(c *call) time.Duration {
	trip := k.config.roundTrip()
	if k.config.OpenLocal {
		trip = time.Microsecond
	}
	const groupCommit = 10 * time.Millisecond
	switch {
	case c.action == finishTx: // up to four rounds, each of keys and then tags
		return 8 * (writeTrips*trip + groupCommit)
	case !c.isRead():
		return writeTrips*trip + groupCommit
	}
	levels, loads := 1, loadsPerLevel
	limitsAge := !k.config.hasBus() && !k.config.OpenLocal && k.policy.LocalTTL < k.config.MaxQuery
	if c.mode != ordinary || limitsAge && len(c.keys) > 1 { // it may first join a load that turns out to be too old
		loads++
	}
	if c.mayBeUncached() { // after the cached read of shadow mode, it may wait for a load and share the next one
		loads += 2
	}
	switch {
	case c.cache == pages && k.config.PageOwners:
		levels = 5
	case c.cache == pages:
		levels = 2
	case c.cache == tree:
		levels = k.config.Keys
	case c.action == lookup: // the index, the row, and the index again
		levels = 3
	}
	if len(c.keys) > 1 && c.bypasses() { // cache.Single loads these one by one
		levels *= len(c.keys)
	}
	if k.config.Loader != batchLoader { // the batch that the call shares may need three rounds of single loads
		loads *= 3
	}
	if k.config.Tags && k.config.Replica == unlessRecent { // a loader that chose the replica may be called again
		loads *= 2
	}
	limit := time.Duration(levels) * (readTrips*trip + time.Duration(loads)*k.config.MaxQuery)
	const minPoll = 2 * time.Millisecond // a waiter without a bus polls at a tenth of the time it has waited
	return (limit+k.timeSaturated(c.span))*11/10 + minPoll
}

// timeSaturated returns for how much of a span the database was working while a process had no free load slot. A
// slot that is held while no query runs, as in a deadlock, does not count.
func (k *checker) timeSaturated(during span) time.Duration {
	var busy []span
	for _, q := range k.queries { // a nested read makes its round trips in the slot too
		busy = append(busy, span{q.start - readTrips*k.config.roundTrip(), q.end + readTrips*k.config.roundTrip()})
	}
	return min(k.timeWithoutSlots(during), covered(during, 1, busy))
}

// timeWithoutSlots returns how long all load slots were taken, summed over the processes.
func (k *checker) timeWithoutSlots(during span) (total time.Duration) {
	byProcess := map[*process][]span{}
	for _, lc := range k.loaderCalls {
		byProcess[lc.process] = append(byProcess[lc.process], lc.span)
	}
	for _, loads := range byProcess {
		total += covered(during, k.config.MaxLoads, loads)
	}
	return total
}

// checkBudgets checks how long a read waits for a failing Redis.
func (k *checker) checkBudgets(c *call) {
	var loads []span
	for _, lc := range k.loaderCalls {
		if lc.process == c.process {
			loads = append(loads, lc.span)
		}
	}
	waited, budgets := c.length()-covered(c.span, 1, loads), k.budgets(c)
	if waited > time.Duration(budgets)*readBudget+time.Millisecond && !k.excuse(budgetExceptions, &suspect{checker: k, call: c, key: anyKey}) {
		k.failCall("Prompt: budget", c, "waited %.2f read budgets for Redis, but the limit is %d", float64(waited)/float64(readBudget), budgets)
	}
}

// budgets implements the table in docs/limits.md#how-long-a-read-waits.
func (k *checker) budgets(c *call) (n int) {
	o := k.originOf(c.results[0].value)
	hit := c.results[0].tier == cache.TierRedis && !c.results[0].stale && o != nil && k.loadEnd(o)+writeBudget < c.start
	reconnected := k.faultDuring(c.span, func(f *step) bool { return f.affectsServer() || c.process.separates(f) && !f.is(slow) }) || k.redisFailed(c)
	for _, row := range []struct {
		applies   bool
		hit, miss int
	}{
		{true, 1, 3},
		{c.mode != ordinary, 0, 1},
		{k.config.Tags, 2, 3},
		{k.config.Replica != "", 0, 1},
		{k.config.Replica != "" && k.config.Tags, 0, 1},
		{k.config.Replica != "" && c.mayBeUncached(), 0, 4},
		{k.config.TwoSchemas, 1, 1},
		{k.config.LocalOnly == rows, 0, 2},
		{reconnected || c.start < c.process.life.start+recovery, 2, 2},
	} {
		if row.applies && hit {
			n += row.hit
		} else if row.applies {
			n += row.miss
		}
	}
	return n
}
