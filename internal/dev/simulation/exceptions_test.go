package simulation

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/go-nearside/nearside/cache"
)

// exception is a documented case in which a guarantee does not hold. docs/verification.md lists the same names,
// with links to their descriptions in docs/limits.md.
// Remove an exception when the library no longer needs it, and do not add one to make a failing seed pass.
type exception struct {
	name    string
	applies func(*suspect) bool
}

// suspect is a violation unless an exception applies. Each invariant sets the fields that it has.
type suspect struct {
	*checker
	call   *call
	mode   readMode // in which the call is judged
	key    int
	result result

	origin       *origin
	held         bool // Redis had the value of origin throughout the call
	part         part
	invalidation *invalidation
	earlier      *origin // the load that should have sufficed
	loaderCall   *loaderCall
	other        *call // that took the same value
}

func (s *suspect) firstException(exceptions []exception) (name string) {
	for _, e := range exceptions {
		if e.applies(s) {
			return e.name
		}
	}
	return ""
}

// excuse reports whether an exception applies, and counts it.
func (k *checker) excuse(exceptions []exception, s *suspect) bool {
	name := s.firstException(exceptions)
	if name != "" {
		k.excused[name]++
	}
	return name != ""
}

// allExceptions returns the names of all exceptions.
func allExceptions() (names []string) {
	for _, e := range slices.Concat(staleExceptions, expiryExceptions, lookupExceptions, mismatchExceptions, lossExceptions,
		takeExceptions, writeExceptions, slowExceptions, budgetExceptions, limitExceptions, loadExceptions, auditExceptions) {
		names = append(names, e.name)
	}
	return slices.Compact(slices.Sorted(slices.Values(names)))
}

// staleExceptions allow a value that was invalidated.
var staleExceptions = append(slices.Clip(ordinaryExceptions),
	exception{"session during an outage", func(s *suspect) bool { return s.mode == inSession && s.call.breakerOpen && s.allowedIfOrdinary() }},
	ownBatch,
	exception{"nested read during an outage", func(s *suspect) bool {
		return s.mode == nested && s.redisFailed(s.call) && s.allowedIfOrdinary()
	}},
)

// ownBatch allows the loaders of one batch to share a key that the batch needs and contains.
var ownBatch = exception{"key of the loader's own batch", func(s *suspect) bool {
	o := s.origin
	return s.call.mode == nested && s.call.cache == tree && o.process == s.call.process && o.call != nil && o.call.mode == nested &&
		slices.ContainsFunc(s.loaderCalls, func(lc *loaderCall) bool {
			return lc.process == o.process && lc.start < o.start && s.loadEndOf(lc) >= s.call.end
		})
}}

var ordinaryExceptions = []exception{
	{"unconfirmed invalidation", func(s *suspect) bool {
		c := s.invalidation.call
		return !c.confirmed() && c.process != s.call.process && !s.overdue(s.recovered(c.process, c.end)) && !s.knowsOfRefusal()
	}},
	{"invalidation lost in a failover", func(s *suspect) bool {
		at, lost := s.replayed(s.invalidation.call, s.call.end)
		notYetRepaired := !s.overdue(min(at, s.repairedBySubscriber(), s.repairedByGiveUp(), s.repairedAfterReboot()))
		return lost && (notYetRepaired || s.deniedOnAnotherClock())
	}},
	{"value loaded during an outage", func(s *suspect) bool {
		return s.usesLocalTier() && s.call.process != s.invalidation.call.process && slices.ContainsFunc(s.verifiedOrigins(s.origin), func(o *origin) bool {
			return o.loaded && o.process == s.call.process && s.call.start <= max(s.degradedUntil(o), s.origin.start)
		})
	}},
	{"FallbackStale", func(s *suspect) bool {
		return s.policy.Fallback == cache.FallbackStale && s.usesLocalTier() && s.mayBeStale() && !s.connected(s.call.process, s.call.span) &&
			s.call.process != s.invalidation.call.process
	}},
	{"Set after an invalidation", func(s *suspect) bool {
		o := s.part.readBy
		first := append(slices.Clip(s.invalidation.inner), s.invalidation.call)[0]
		return o != nil && o.isUnleased() && s.stored(o) > first.start && s.call.start <= max(s.expiry(o), s.origin.start)
	}},
	{"lagging replica", func(s *suspect) bool {
		return s.config.Replica == alwaysReplica && s.anyLoadOfPart(func(s *suspect) bool {
			if !s.readLaggingReplica() {
				return false
			}
			end := min(everything, s.lagEnd(s.part.readBy)+s.skewAfter(s.part.readBy.start))
			return s.call.start <= max(end, s.origin.start)
		})
	}},
	{"lost lag marker", func(s *suspect) bool {
		marked := span{s.invalidation.row.committed, s.invalidation.call.end}
		isMarker := func(key string) bool { return strings.Contains(key, ":lag:") || key == tagSetKey }
		return s.readLaggingReplica() && slices.ContainsFunc(s.faults, func(f *step) bool {
			lost := slices.ContainsFunc(slices.Collect(maps.Keys(s.changed[f])), isMarker) && f.lossSpan().overlaps(marked)
			expiredEarly := s.advancesClock(f) && marked.start < f.end() && f.at < marked.end+s.policy.ReplicaLag
			return (lost || expiredEarly) && f.at < s.part.readBy.end
		})
	}},
	{"untracked nested entry after a late invalidation", func(s *suspect) bool {
		return !s.config.Tracked && s.part.readBy != s.origin && slices.ContainsFunc(s.invalidation.inner, func(c *call) bool {
			_, lost := s.replayed(c, s.call.end)
			return lost || !c.confirmed()
		})
	}},
}

// knowsOfRefusal reports whether the suspect's process has had three heartbeats to notice that Redis refuses invalidations.
func (s *suspect) knowsOfRefusal() bool {
	authoritative := s.call.cache == values && s.config.Authoritative
	return s.config.hasBus() && !authoritative && slices.ContainsFunc(s.faults, func(f *step) bool {
		noticed := max(f.at, s.call.process.life.start) + 3*(s.config.Heartbeat+writeTrips*s.config.roundTrip())
		disturbed := s.faultDuring(span{f.at, s.call.end}, func(other *step) bool { return other != f && s.call.process.separates(other) })
		return f.action == refuse && noticed < s.call.start && s.call.end < f.end() && !disturbed
	})
}

// allowedIfOrdinary reports whether an ordinary read could return the suspect's value.
func (s *suspect) allowedIfOrdinary() bool {
	relaxed := *s
	relaxed.mode = ordinary
	return !relaxed.overdue(s.invalidation.call.end) || relaxed.firstException(ordinaryExceptions) != ""
}

// usesLocalTier reports whether the suspect's mode allows a value from the local tier, as far as its invalidation
// is concerned.
func (s *suspect) usesLocalTier() bool {
	if s.alwaysReadsRedis() {
		return false
	}
	return s.mode == ordinary || s.mode == inSession && !s.ownSession() ||
		s.mode == underLock && (s.call.start-s.call.acquired >= sessionLength || s.invalidation.call.end >= s.call.acquired)
}

// mayBeStale reports whether the result is marked as stale, or comes from a call that cannot tell.
func (s *suspect) mayBeStale() bool { return s.result.stale || s.call.action != getResult }

// replayed reports whether Redis lost the effect of a call before a time, and when the caller's process has
// repeated it.
func (k *checker) replayed(c *call, before time.Duration) (at time.Duration, lost bool) {
	if at = c.end; !c.confirmed() {
		at = k.recovered(c.process, at)
	}
	for _, f := range k.faults {
		if f.loss > 0 && f.loss != everything && f.at < before && f.lossSpan().overlaps(span{c.start, at}) {
			if at, lost = max(at, k.recovered(c.process, f.end())), true; !k.config.hasBus() || !k.isReplayed(c, before) {
				at = everything // without heartbeats, nothing notices a new server
			}
		}
	}
	return at, lost
}

// isReplayed reports whether what a call has removed is removed again after a loss. A denying cache keeps a key
// that was denied again before a time.
func (k *checker) isReplayed(c *call, before time.Duration) bool {
	if c.cache != values || k.config.Access != cache.DeniesAccess {
		return c.action != replace
	}
	deniedAgain := slices.ContainsFunc(c.keys, func(key int) bool {
		return k.writesDuring(values, key, span{c.start, before}, func(other *call) bool { return other.is(set, setMany, add, replace, extend) })
	})
	return !c.is(set, setMany, add, replace) && !deniedAgain
}

// deniedOnAnotherClock reports whether a replay can take the suspect's value for a later one. The message of a Set in a denying
// cache does not name the value that it replaces, so only the time of that value orders it against the invalidation.
func (s *suspect) deniedOnAnotherClock() bool {
	c, o := s.invalidation.call, s.origin
	if o.cache != values || s.config.Access != cache.DeniesAccess {
		return false
	}
	overwritten := s.writesDuring(values, s.key, span{o.start, c.end}, func(w *call) bool { return w != o.call && w.is(set, setMany) })
	skew := s.skewAfter(c.start)
	return overwritten && skew > 0 && c.start < o.end+skew
}

// repairTurns is how long a process may leave a repair to others.
const repairTurns = time.Second

// repairedBySubscriber returns when a process that received the message of the suspect's invalidation has repeated it.
func (s *suspect) repairedBySubscriber() time.Duration {
	c, earliest, heard := s.invalidation.call, everything, s.delivery(s.invalidation.call)
	for _, p := range s.processes {
		if !s.config.hasBus() || !c.confirmed() || !s.connected(p, span{c.start, c.end + heard}) || !s.isReplayed(c, s.call.end) {
			continue
		}
		at := c.end
		for _, f := range s.faults {
			if f.loss > 0 && f.loss != everything && f.at < s.call.end && f.lossSpan().overlaps(span{c.start, at}) {
				at = max(at, s.recovered(p, min(everything, s.recovered(p, f.end())-recovery+repairTurns)))
			}
		}
		earliest = min(earliest, at)
	}
	return earliest
}

// verifiedOrigins returns an origin and, if its dependencies are tracked, those that it was built from.
func (k *checker) verifiedOrigins(o *origin) []*origin {
	all := []*origin{o}
	for _, inner := range o.inner {
		if k.config.tracks(o.cache) && inner != nil && inner.start < o.end {
			all = append(all, k.verifiedOrigins(inner)...)
		}
	}
	return all
}

// degradedUntil returns until when a loaded value that did not reach Redis may be served, or 0 if it did.
func (k *checker) degradedUntil(o *origin) time.Duration {
	began, end := o.start, k.loadEnd(o)
	if o.call != nil {
		began = o.call.start
	}
	if end == everything || !k.connected(o.process, span{began, end + writeBudget}) && o.process.sawErrors(span{began - recovery, end + writeBudget}) {
		return end + writeBudget + degradedTTL
	}
	return 0
}

// skewAfter returns by how much the clocks of new servers can postpone an expiry that was stored from a time on.
func (k *checker) skewAfter(at time.Duration) time.Duration {
	if slices.ContainsFunc(k.faults, func(f *step) bool { return f.is(restart, failover) && f.end() > at }) {
		return k.config.MaxSkew
	}
	return 0
}

// lagEnd returns until when the result of a load may be served if a lag marker applies to it.
func (k *checker) lagEnd(o *origin) time.Duration {
	lag := k.policy.ReplicaLag
	checkCutShort := o.call != nil && (o.call.canceled || o.call.timeout > 0 && o.call.length() >= o.call.timeout)
	if checkCutShort || !k.healthy(span{o.start - lag, o.end}) { // every key then counts as recently invalidated, and retries renew markers
		return o.end + lag
	}
	end := o.start // callers that arrived before the load may share it
	for _, c := range k.calls {
		if c.start < k.loadEnd(o)+fillTrips*k.config.roundTrip() && k.mayRemove(c, o.cache, o.key) {
			end = max(end, k.lastEffect(c)+lag)
		}
	}
	for _, created := range k.tagSets {
		if created < o.end+writeBudget && k.config.tagged(o.cache) {
			end = max(end, created+lag)
		}
	}
	return end
}

// anyLoadOfPart applies a condition to the suspect. A dependency on a missing row is confirmed by every load that
// misses the row, so the condition also gets those in place of the one that the value was built from.
func (s *suspect) anyLoadOfPart(holds func(*suspect) bool) bool {
	return holds(s) || s.config.tracks(s.origin.cache) && !s.part.exists && slices.ContainsFunc(s.origins, func(o *origin) bool {
		other := *s
		other.part.readBy = o
		return o.absent && o.cache == innerCache(s.origin.cache) && o.key == s.part.id && o.start < s.call.end && holds(&other)
	})
}

// readLaggingReplica reports whether the outdated row came from the replica after its successor was committed.
func (s *suspect) readLaggingReplica() bool {
	o := s.part.readBy
	return o != nil && o.replica && o.end > s.invalidation.row.committed
}

// expiryExceptions allow a value beyond its TTL.
var expiryExceptions = []exception{
	ownBatch,
	{"stale-if-error", func(s *suspect) bool {
		o := s.origin
		return s.policy.StaleTTL > 0 && !o.absent && !o.isUnleased() && s.mayBeStale() && s.call.start <= s.expiry(o)+s.policy.StaleTTL &&
			(!s.undisturbed(s.call, s.call.span) || s.repeatedlyAbandoned() || s.config.MaxQuery > time.Second || s.timeSaturated(span{s.call.start - s.policy.RetryAfter, s.call.end}) > 0)
	}},
}

// repeatedlyAbandoned reports whether the process may have taken two canceled reads for a failing database.
func (s *suspect) repeatedlyAbandoned() bool {
	var abandoned []*call
	for _, c := range s.calls {
		if c.process == s.call.process && c.cache == s.call.cache && c.isRead() && c.end < s.call.end && (c.canceled || c.timeout > 0 && c.length() >= c.timeout) {
			abandoned = append(abandoned, c)
		}
	}
	return len(abandoned) >= 2 && slices.ContainsFunc(abandoned, func(c *call) bool { return s.call.start < c.end+s.policy.RetryAfter+writeBudget })
}

// lookupExceptions allow an index lookup to miss a row.
var lookupExceptions = []exception{laggingLookup}

var laggingLookup = exception{"lagging replica", func(s *suspect) bool {
	return s.call.action == lookup && s.replicaMayLag()
}}

func (s *suspect) replicaMayLag() bool {
	return s.config.Replica == alwaysReplica && s.commitsDuring(span{s.call.start - s.policy.ReplicaLag, s.call.end}) > 0
}

// mismatchExceptions allow ErrIndexMismatch.
var mismatchExceptions = append(slices.Clip(lookupExceptions),
	exception{"email that keeps moving", func(s *suspect) bool { return s.commitsDuring(s.call.span) >= 3 }},
)

func (k *checker) commitsDuring(during span) (n int) {
	for _, r := range slices.Concat(k.db.versions...) {
		if during.overlaps(span{r.committed, r.committed}) {
			n++
		}
	}
	return n
}

// lossExceptions allow a read to miss a value that was set.
var lossExceptions = []exception{
	{"Redis is unavailable", func(s *suspect) bool {
		return !s.config.Authoritative && !s.call.isConditional() && s.couldNotRead(s.call, s.key)
	}},
	{"Redis lost the value", func(s *suspect) bool {
		return slices.ContainsFunc(s.faults, func(f *step) bool {
			lostEntry := !s.held && s.changed[f][s.config.redisKey(values, s.key)]
			afterWrite := f.end() > s.origin.start && f.at < s.call.end
			return (lostEntry || s.lostValidity(f)) && afterWrite
		}) || !s.config.Authoritative && s.writtenWhileBehind()
	}},
	{"Update that lost its lease", func(s *suspect) bool {
		return !s.held && slices.ContainsFunc(s.competing(s.origin, s.call), func(o *origin) bool {
			return o.call.action == update && (!s.connected(o.process, o.span) || s.faultDuring(o.span, (*step).losesData) ||
				s.writesDuring(values, s.key, span{0, o.end}, func(c *call) bool { return c != o.call && s.lastEffect(c) > o.start }))
		})
	}},
	{"invalidation that arrives late", func(s *suspect) bool {
		return s.writesDuring(values, s.key, span{0, s.origin.start}, func(c *call) bool {
			if c.is(invalidateAll, invalidateTags) {
				return s.repeatedAfterWrite(c)
			}
			return !s.held && s.removedLate(c)
		})
	}},
}

// lostValidity reports whether a fault has taken the epoch or the tag set, on which a value that is not authoritative depends.
func (s *suspect) lostValidity(f *step) bool {
	changed := s.changed[f][valuesEpochKey] || s.config.tagged(values) && s.changed[f][tagSetKey]
	return changed && !s.config.Authoritative
}

// writtenWhileBehind reports whether the suspect's value was written under an epoch or tag number to which Redis had gone
// back. A process that knows the later one rejects the value, and restores that.
func (s *suspect) writtenWhileBehind() bool {
	return slices.ContainsFunc(s.competing(s.origin, s.call), func(o *origin) bool { return slices.ContainsFunc(s.behind, o.overlaps) })
}

// writtenBeforeRepair reports whether the suspect's value was written after a fault, but before every process had noticed it.
func (s *suspect) writtenBeforeRepair(f *step) bool {
	return f.at < s.origin.end && (s.origin.start < s.allRecovered(f) || !s.config.hasBus())
}

// allRecovered returns when every process has recovered from a fault.
func (k *checker) allRecovered(f *step) time.Duration {
	at := f.end()
	for _, p := range k.processes {
		at = max(at, k.recovered(p, f.end()))
	}
	return at
}

// repeatedAfterWrite reports whether the invalidation of a cache or tag may have been retried or replayed after the
// suspect's value was written.
func (s *suspect) repeatedAfterWrite(c *call) bool {
	if !s.mayAffect(c, s.origin, s.call) {
		return false
	}
	applied, record := c.end, valuesEpochKey
	if !c.confirmed() {
		applied = s.recovered(c.process, c.end)
	}
	if c.action == invalidateTags {
		record = tagSetKey
	}
	retried := !c.confirmed() && applied > s.origin.start
	return retried || slices.ContainsFunc(s.faults, func(f *step) bool {
		undone := f.wentBack() && f.at-f.loss <= max(applied, s.replayedBefore(c, f))
		// An authoritative cache recreates a missing epoch from the last InvalidateAll that the process knows.
		missing := s.config.Authoritative && c.action == invalidateAll && f.losesData() && !f.wentBack() && c.start < f.at
		lost := s.changed[f][record] && (undone || missing)
		return lost && s.writtenBeforeRepair(f) && (c.action == invalidateTags || s.writtenWhileBehind())
	})
}

// replayedBefore returns by when earlier faults have made processes repeat a call.
func (k *checker) replayedBefore(c *call, f *step) (at time.Duration) {
	for _, earlier := range k.faults {
		if earlier.at < f.at && earlier.losesData() && earlier.at-earlier.loss <= max(at, k.lastEffect(c)) {
			at = k.allRecovered(earlier)
		}
	}
	return at
}

// driftRatio is the time without contact for which the library allows two clocks to diverge by one unit.
const driftRatio = 5000

// removedLate reports whether an earlier call on the suspect's key may have deleted its value.
func (s *suspect) removedLate(c *call) bool {
	at, lost := s.replayed(c, s.call.end)
	repeated := lost || !c.confirmed()
	if s.origin.call.action == replace && c.action != replace && repeated && max(at, s.lastEffect(c)) > s.origin.start {
		return true // it was meant for the value that has been replaced
	}
	if c.confirmed() && (c.action != update || c.err == nil) {
		return false
	}

	// A retry spares later values, but knows the time of its call only to within a round trip and the clocks' difference.
	precision := s.clockError()
	slowNetwork := s.faultDuring(span{c.start, s.call.start}, func(f *step) bool { return f.affects(c.process.slot) && f.is(slow, flaky, stall) })
	if slowNetwork {
		precision += writeBudget
	}
	for _, f := range s.faults {
		if c.process.separates(f) && f.at < c.start && c.start < f.end()+recovery {
			precision += (c.start - f.at) / driftRatio
		}
	}
	return slices.ContainsFunc(s.removals(s.key, span{s.origin.start, s.call.end}), func(h holding) bool {
		firstAttempt := h.sent < c.end+writeBudget
		if s.config.Authoritative { // Redis refuses it after its timeout
			firstAttempt = h.from < c.end+writeBudget+precision
		}
		mayPrecedeCall := s.origin.start < c.end+precision
		return h.by == c.process && (firstAttempt || mayPrecedeCall || s.retriesLogoutOnNewServer(c, h))
	})
}

// retriesLogoutOnNewServer reports whether a removal may be the retry of a logout on a server that has inherited the suspect's
// value. Their times are then from two clocks, so the retry deletes it.
func (s *suspect) retriesLogoutOnNewServer(c *call, removal holding) bool {
	isLogout := c.action == invalidate && s.config.Access == cache.GrantsAccess
	stillPending := removal.sent < s.lastEffect(c)
	inherited := slices.ContainsFunc(s.faults, func(f *step) bool {
		return f.is(restart, failover) && s.origin.start < f.at && f.at < removal.from
	})
	return isLogout && removal.retry && stillPending && inherited
}

// takeExceptions allow a second Take of one value.
var takeExceptions = []exception{
	{"invalidation lost in a failover", func(s *suspect) bool { return s.lostBetween(s.other, s.call) }},
}

// lastEffect returns until when the commands of a call may reach Redis, and its message the other processes.
func (k *checker) lastEffect(c *call) time.Duration {
	if c.err == nil && k.connected(c.process, c.span) {
		return c.end + k.delivery(c)
	}
	return min(k.recovered(c.process, c.end), max(c.end+recovery, k.lastFault()))
}

// writeExceptions allow a write to fail although Redis works.
var writeExceptions = []exception{
	{"unconfirmed invalidation", func(s *suspect) bool {
		return s.call.isConditional() && (errors.Is(s.call.err, cache.ErrUnavailable) || errors.Is(s.call.err, cache.ErrNotKept)) && s.redisFailed(s.call)
	}},
	{"superseded Set", func(s *suspect) bool {
		c := s.call
		if c.cache != rows || !errors.Is(c.err, cache.ErrNotKept) {
			return false
		}
		newerVersion := s.config.Versions && c.written[0].value.Version < s.db.row(c.keys[0], c.end).version
		inTransit := s.writesDuring(rows, c.keys[0], span{c.start - writeTrips*s.config.roundTrip(), c.start}, func(w *call) bool {
			return w != c && errors.Is(w.err, cache.ErrUnconfirmed) // it continues after its call has returned
		})
		return newerVersion || s.config.TwoSchemas && c.process.schema == 0 || s.keyWasWritten() || inTransit
	}},
}

// keyWasWritten reports whether another call wrote or invalidated something that the suspect's call needs.
func (s *suspect) keyWasWritten() bool {
	during := span{s.call.start - s.notice(), s.call.end}
	return slices.ContainsFunc(s.call.keys, func(key int) bool {
		if s.call.cache == tree || s.call.cache == pages || s.call.action == lookup {
			key = anyKey
		}
		isOther := func(c *call) bool { return c != s.call }
		return s.writesDuring(s.call.cache, key, during, isOther) || s.call.cache == pages && s.writesDuring(rows, key, during, isOther)
	})
}

// hotKey applies to the calls that start again when they lose a race.
var hotKey = exception{"key written during the call", func(s *suspect) bool {
	return (s.call.isRead() || s.call.is(set, setMany) || s.call.isConditional()) && s.keyWasWritten()
}}

// slowExceptions allow a call to take longer than its round trips and loads.
//
// A read gets the result of the load that it waited for even if its key is invalidated, unless a tag is invalidated too
// or that result has expired with its lag marker.
var slowExceptions = []exception{
	{hotKey.name, func(s *suspect) bool {
		c := s.call
		expiresEarly := s.policy.ReplicaLag > 0 && s.policy.ReplicaLag < s.config.MaxQuery+readTrips*s.config.roundTrip()
		if !c.isRead() || c.action == lookup || expiresEarly {
			return hotKey.applies(s)
		}
		return s.config.tagged(c.cache) && s.writesDuring(c.cache, anyKey, span{c.start - s.notice(), c.end}, func(c *call) bool { return c.is(invalidateTags, finishTx) })
	}},
	{"awaited loads that store nothing", func(s *suspect) bool { // each passes the lease on to one waiter
		c, awaited := s.call, 0
		for _, o := range s.origins {
			unstored := o.absent && s.policy.NegativeTTL == cache.Off || o.cache == pages && s.config.PageOwners
			if unstored && o.call != c && o.cache == c.cache && c.concerns(o.key) && c.overlaps(o.span) {
				awaited++
			}
		}
		return c.isRead() && awaited > 1 && c.length() <= time.Duration(awaited)*s.healthyLimit(c)
	}},
	{"two schemas", func(s *suspect) bool { // the awaited result became invalid, so the call waits for one more load
		c := s.call
		return c.isRead() && c.length() <= s.healthyLimit(c)+s.config.MaxQuery &&
			slices.ContainsFunc(c.keys, func(key int) bool { return s.newerSchemaUses(c.process, c.cache, key, c.span) })
	}},
	laggingLookup,
	{laggingLookup.name, func(s *suspect) bool { // the loader of a page waits for such a lookup
		return s.call.cache == pages && s.call.isRead() && s.replicaMayLag() && slices.ContainsFunc(s.calls, func(c *call) bool {
			return c.action == lookup && c.mode == nested && c.overlaps(s.call.span)
		})
	}},
}

// budgetExceptions allow a read to take longer than its read budgets.
var budgetExceptions = []exception{
	{"wait for another process's load", func(s *suspect) bool {
		return slices.ContainsFunc(s.leasesSeen, func(seen leaseSeen) bool {
			return seen.process == s.call.process && s.call.overlaps(span{seen.at, seen.at + 2*readBudget}) &&
				slices.ContainsFunc(s.call.keys, func(key int) bool { return strings.HasSuffix(seen.key, ":"+s.config.encodedKey(key)) })
		})
	}},
	hotKey,
}

// limitExceptions allow a load beyond MaxLoads.
var limitExceptions = []exception{
	{"load that a loader waits for", func(s *suspect) bool { return s.awaitedByLoader(s.loaderCall) }},
}

// loadExceptions allow a second load of a key.
var loadExceptions = []exception{
	{"context keys not known yet", func(s *suspect) bool { // no load of its process had shown which ones the entry depends on
		isFirst := func(o *origin) bool {
			return o != nil && o.call != nil && !slices.ContainsFunc(s.origins, func(first *origin) bool {
				cached := first.loaded && !first.failed && (first.call == nil || !first.call.bypasses())
				return cached && first.process == o.process && first.cache == o.cache && first.end < o.call.start
			})
		}
		// Such a load leaves the entry that it has found, which then expires sooner than its own would have.
		return s.config.Tenants && (isFirst(s.origin) || isFirst(s.earlier))
	}},
	{"read that does not wait for a lease", func(s *suspect) bool {
		impatient := s.config.Policy.LeaseWait != 0
		return slices.ContainsFunc([]*origin{s.earlier, s.origin}, func(o *origin) bool {
			if o.call == nil {
				return false
			}
			blocksLoader := o.call.mode == nested || s.awaitedByLoader(&loaderCall{o.span, o.process, o.call})
			mayBlockHolder := o.cache == tree || s.timeSaturated(span{o.call.start, o.start + 1}) > 0
			return (impatient || blocksLoader && mayBlockHolder) && s.overlapsOtherRead(o)
		})
	}},
	{"slow load", func(s *suspect) bool { // one waiter repeats it
		const minHedgeDelay = 500 * time.Millisecond
		first := s.earlier
		third := slices.ContainsFunc(s.runningAt(first), func(o *origin) bool {
			if o.call != nil && o.call.mayBeUncached() { // it may have no lease, so first is not known to repeat it
				return false
			}
			// If o repeats a load that has ended since, first has a new lease.
			return o.end > s.origin.start && !slices.ContainsFunc(s.runningAt(o), func(holder *origin) bool { return holder.end < first.start })
		})
		return !third && s.origin.start >= first.call.start+minHedgeDelay && s.origin.start < s.stored(first)
	}},
	{"tag invalidated during a recent load", func(s *suspect) bool {
		return slices.ContainsFunc([]*origin{s.earlier, s.origin}, func(o *origin) bool { return s.tagChurn(o) && s.overlapsOtherRead(o) })
	}},
	{"recent load that could not be tracked", func(s *suspect) bool { // it read a key twice, or an absence that is not stored
		possible := s.config.tracks(s.origin.cache) && (s.origin.cache == tree || s.policy.NegativeTTL == cache.Off || s.config.PageOwners)
		return possible && slices.ContainsFunc([]*origin{s.earlier, s.origin}, func(o *origin) bool {
			return o.call != nil && s.overlapsOtherRead(o) && slices.ContainsFunc(s.origins, func(last *origin) bool {
				return last.process == o.process && last.cache == o.cache && last.key == o.key && len(last.inner) > 0 && last.start < o.start &&
					o.call.start < s.loadEnd(last)+time.Second+s.config.roundTrip()
			})
		})
	}},
	{"awaited entry was outdated", func(s *suspect) bool { // the read then stops waiting
		return s.config.tracks(s.origin.cache) && slices.ContainsFunc([]*origin{s.earlier, s.origin}, func(o *origin) bool {
			return o.call != nil && s.overlapsOtherRead(o) && slices.ContainsFunc(s.origins, func(awaited *origin) bool {
				return awaited.cache == o.cache && awaited.key == o.key && awaited.start < s.earlier.start && s.stored(awaited) > o.call.start &&
					!s.innerEntriesLast(awaited, o)
			})
		})
	}},
	{"live object read in two modes", func(s *suspect) bool {
		// A session or a lock makes reads consistent only for some seconds.
		mayBeOrdinary := func(o *origin) bool {
			return o.call == nil || o.call.mode == ordinary || o.call.mode == inSession || o.call.mode == underLock
		}
		mayBeConsistent := func(o *origin) bool { return o.call != nil && o.call.mode != ordinary }
		twoModes := mayBeOrdinary(s.earlier) && mayBeConsistent(s.origin) || mayBeConsistent(s.earlier) && mayBeOrdinary(s.origin)
		began := s.origin.start
		if s.origin.call != nil {
			began = s.origin.call.start
		}
		return s.config.LocalOnly == s.origin.cache && twoModes && began < s.earlier.end
	}},
	{"new tag set", func(s *suspect) bool {
		tagged := s.config.tagged(s.origin.cache) || slices.ContainsFunc(s.earlier.inner, func(o *origin) bool { return o != nil && s.config.tagged(o.cache) })
		return tagged && s.policy.ReplicaLag > 0 && slices.ContainsFunc(s.tagSets, func(created time.Duration) bool {
			return s.earlier.call.overlaps(span{created, created + s.policy.ReplicaLag + s.config.roundTrip()})
		})
	}},
	{"collision of generations", func(s *suspect) bool { // it discards a load that is in flight
		return s.writesDuring(other, anyKey, span{s.earlier.call.start - s.notice(), s.stored(s.earlier)}, anyCall)
	}},
	{"two schemas", func(s *suspect) bool {
		o := s.origin
		return s.newerSchemaUses(o.process, o.cache, o.key, span{s.earlier.call.start, o.end})
	}},
	{"lost epoch without a bus", func(s *suspect) bool { // it is repaired only when a process next needs it
		lost := slices.ContainsFunc(s.faults, func(f *step) bool { return f.losesData() && f.at < s.origin.start })
		return !s.config.hasBus() && lost && s.validityChanged(s.earlier, span{s.earlier.call.start - s.notice(), s.origin.start})
	}},
}

// validityChanged reports whether an epoch or the highest tag number on which an entry depends has changed during a span.
func (k *checker) validityChanged(o *origin, during span) bool {
	changed := func(key string) bool {
		return slices.ContainsFunc(k.counterChanges[key], func(c counterChange) bool { return during.overlaps(span{c.at, c.at}) })
	}
	return slices.ContainsFunc(k.verifiedOrigins(o), func(each *origin) bool {
		return changed(epochKey(each.cache)) || k.config.tagged(each.cache) && changed(tagSetKey)
	})
}

// newerSchemaUses reports whether a process with a higher schema than p may have had an entry for a key during a span.
// Each time that entry is stored, refreshed or expires, the entry of p's schema becomes invalid. Of two structures, either can be first.
func (k *checker) newerSchemaUses(p *process, name cacheName, key int, during span) bool {
	during.start -= k.policy.TTL + max(0, k.policy.StaleTTL) + max(0, k.policy.NegativeTTL)
	return slices.ContainsFunc(k.calls, func(c *call) bool {
		takesPrecedence := c.process.schema > p.schema || k.config.TwoStructures && c.process.schema != p.schema
		return c.cache == name && c.concerns(key) && takesPrecedence && c.overlaps(during)
	})
}

// tagChurn reports whether a process had stopped waiting for leases, because a tag had made its last load useless.
func (k *checker) tagChurn(o *origin) bool {
	return o.call != nil && slices.ContainsFunc(k.origins, func(last *origin) bool {
		if !last.loaded || last.process != o.process || last.cache != o.cache || last.key != o.key || last.start >= o.start {
			return false
		}
		end := k.loadEnd(last)
		if last.call != nil && k.config.Replica == unlessRecent { // the loader may have been called again
			end = max(end, last.call.end)
		}
		during := span{last.start - recovery, end}
		lostTagSet := slices.ContainsFunc(k.faults, func(f *step) bool { return f.losesData() && during.overlaps(span{f.at, f.end()}) }) // a new one invalidates every tag
		return o.call.start < end+max(time.Second, end-last.start)+k.config.roundTrip() && k.config.tagged(o.cache) &&
			(lostTagSet || k.writesDuring(o.cache, o.key, during, func(c *call) bool { return c.is(invalidateTags, finishTx) }))
	})
}

// overlapsOtherRead reports whether another call may have held the key's lease when the call of a load asked for it.
func (k *checker) overlapsOtherRead(o *origin) bool {
	outlivesItsCall := func(other *origin) bool {
		return other != o && other.loaded && other.cache == o.cache && other.key == o.key && other.start < o.start && k.stored(other) > o.call.start
	}
	return slices.ContainsFunc(k.origins, outlivesItsCall) || slices.ContainsFunc(k.calls, func(c *call) bool {
		return c != o.call && c.cache == o.cache && c.concerns(o.key) &&
			span{c.start, c.end + fillTrips*k.config.roundTrip()}.overlaps(span{o.call.start, o.start})
	})
}

// auditExceptions allow the report of an entry that was current. origin is a load that confirmed it, if that used a
// row which was outdated for all of AuditDelay.
var auditExceptions = []exception{
	{"page newer than an inner entry", func(s *suspect) bool { return s.origin != nil && s.origin.cache != rows }},
}
