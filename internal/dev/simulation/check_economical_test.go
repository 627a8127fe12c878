package simulation

import (
	"maps"
	"slices"
	"time"

	"github.com/go-nearside/nearside/cache"
)

// Economical: loads respect MaxLoads, and a key is not loaded again without a reason.

func (lc *loaderCall) needsSlot() bool {
	return lc.call == nil || !lc.call.bypasses() && lc.call.mode != nested
}

// checkLoadLimit counts the loader calls of each process. Bypassed loads are exempt, and a nested one runs in the
// slot of its caller.
func (k *checker) checkLoadLimit() {
	running := map[*process][]*loaderCall{}
	for _, lc := range k.loaderCalls {
		if !lc.needsSlot() || lc.process.dead() {
			continue
		}
		p := lc.process
		running[p] = slices.DeleteFunc(running[p], func(other *loaderCall) bool { return other.end <= lc.start })
		if len(running[p]) < k.config.MaxLoads {
			if !k.awaitedByLoader(lc) { // otherwise it may have no slot
				running[p] = append(running[p], lc)
			}
		} else if !k.excuse(limitExceptions, &suspect{checker: k, loaderCall: lc}) {
			k.fail("Economical: MaxLoads", span{lc.start, lc.start}, "%s at %s: a load began while %d were running", p.name, seconds(lc.start), len(running[p]))
		}
	}
}

// awaitedByLoader reports whether a loader may have waited for one of the keys of the call that caused a load.
func (k *checker) awaitedByLoader(lc *loaderCall) bool {
	return lc.call != nil && slices.ContainsFunc(k.calls, func(c *call) bool {
		return c.process == lc.process && c.mode == nested && c.cache == lc.call.cache && c.overlaps(span{lc.call.start, lc.start})
	})
}

// checkRepeatedLoads requires that a load which began after the last invalidation is the last one in any process,
// until its entry expires. An invalidation therefore causes one load, plus those of calls that it overlaps.
func (k *checker) checkRepeatedLoads() {
	type entry struct {
		cache   cacheName
		key     int
		schema  uint16
		process *process // if each has its own values
	}
	last := map[entry]*origin{}
	for _, o := range k.origins {
		// An index lookup reads the database directly when it has found an outdated row.
		if !o.loaded || o.call != nil && (o.call.bypasses() || o.call.action == lookup || o.call.direct) {
			continue
		}
		if o.call != nil && o.call.mayBeUncached() {
			continue
		}
		id := entry{o.cache, o.key, o.process.schema, nil}
		if o.cache == k.config.LocalOnly {
			id.process = o.process
		}
		if o.inBackground() && k.config.Policy.AuditDelay != 0 {
			// An audit stores nothing, but it looks like a refresh, which removes the entry if it finds no row.
			mayRemoveEntry := o.absent && k.policy.RefreshAfter != cache.Off
			if mayRemoveEntry {
				delete(last, id)
			}
			continue
		}
		if first := last[id]; first != nil && k.suffices(first, o) && !k.excuse(loadExceptions, &suspect{checker: k, origin: o, earlier: first}) {
			k.fail("Economical: repeated load", span{first.call.start, o.start}, "%s at %s: loaded %s %d, although %s had loaded it at %s",
				o.process.name, seconds(o.start), o.cache, o.key, first.process.name, seconds(first.start))
		}
		if o.absent && k.config.Lossy { // its result takes the place of the placeholder that the other processes need
			maps.DeleteFunc(last, func(other entry, _ *origin) bool { return other.cache == o.cache && other.key == o.key })
		}
		last[id] = o
	}
}

// runningAt returns the other shared loads of a key that were running when one began.
func (k *checker) runningAt(load *origin) (others []*origin) {
	for _, o := range k.origins {
		if o.loaded && o.cache == load.cache && o.key == load.key && o.start < load.start && o.end > load.start && (o.call == nil || !o.call.bypasses()) {
			others = append(others, o)
		}
	}
	return others
}

// tick is the resolution of the library's clock.
const tick = 10 * time.Millisecond

// suffices reports whether the result of a load should have served the callers of a later one.
func (k *checker) suffices(first, second *origin) bool {
	// The first load may have shared the lease of an earlier one. A load may also wait for its slot long after its
	// call has decided on it.
	began := second.start
	for _, o := range append(k.runningAt(first), first) {
		if o.call == nil || o.failed || o.call.canceled || o.call.err != nil && !o.absent || o.call.timeout > 0 {
			return false
		}
		if o.inBackground() && (o.absent || k.config.Policy.AuditDelay != 0) { // it may not have been stored
			return false
		}
		began = min(began, o.call.start)
	}
	if k.cannotAwaitRefresh(first, second) {
		return false
	}
	life := k.shortestLife(k.policy.TTL)
	if first.absent {
		life = k.shortestLife(k.policy.NegativeTTL)
	}
	if first.deadline != 0 {
		life = first.deadline - first.end - k.clockError()
	}
	if first.cache == k.config.LocalOnly && !k.config.OpenLocal {
		if life = min(life, k.policy.LocalTTL-k.notice()); k.config.tracks(first.cache) && second.call != nil && second.call.start < k.loadEnd(first) {
			return false // a consistent read cannot share a tracked load, and has no lease to wait for
		}
		if k.mayHaveLostPlaceholder(first) {
			return false
		}
	}
	if k.cannotAwaitSlowLoad(first, second) || k.beganBeforeRemoval(first) {
		return false
	}
	if k.policy.RefreshAfter != cache.Off && (!first.absent || second.call == nil || second.cache == fetched) { // an outdated local copy can refresh an absence
		life = k.earliestRefresh(life)
	}
	if second.call != nil {
		began = min(began, second.call.start)
	}
	since := span{began - k.notice() - max(0, k.policy.ReplicaLag), second.start}
	return k.innerEntriesLast(first, second) && second.start < first.call.start+life-tick && k.healthy(since) && !k.writesDuring(first.cache, first.key, span{0, since.end}, func(c *call) bool {
		return c.end >= since.start || !c.confirmed() && k.lastEffect(c) >= since.start
	})
}

// beganBeforeRemoval reports whether the call of a load overlaps another load of its process that has found no row and does not
// store that. It removes the entry instead, which discards the reads in flight like an invalidation.
func (k *checker) beganBeforeRemoval(load *origin) bool {
	return slices.ContainsFunc(k.origins, func(o *origin) bool {
		sameEntry := o.process == load.process && o.cache == load.cache && o.key == load.key
		mayBeRefresh := k.policy.RefreshAfter != cache.Off && o.inBackground()
		removes := o.loaded && o.absent && (mayBeRefresh || k.policy.NegativeTTL == cache.Off)
		return sameEntry && removes && o.start < load.start && load.call.start < k.stored(o)
	})
}

// earliestRefresh returns how soon an entry can be refreshed, given its shortest life. RefreshAfter scales the TTL, but
// not the error of the clock.
func (k *checker) earliestRefresh(life time.Duration) time.Duration {
	ttl := life + k.clockError()
	return time.Duration(float64(ttl)*k.policy.RefreshAfter) - k.clockError()
}

// mayHaveLostPlaceholder reports whether two processes have loaded a live object concurrently after a tag was invalidated.
// Each then tries to replace the placeholder, and only one object belongs to the new one.
func (k *checker) mayHaveLostPlaceholder(o *origin) bool {
	afterTag := slices.ContainsFunc(k.calls, func(c *call) bool {
		return c.action == invalidateTags && k.invalidatesTagOf(c, o.cache) && c.sentBy(o.start)
	})
	return afterTag && slices.ContainsFunc(k.origins, func(other *origin) bool {
		return other.loaded && other.process != o.process && other.cache == o.cache && other.key == o.key && other.start < k.stored(o) && k.stored(other) > o.call.start
	})
}

// cannotAwaitRefresh reports whether the call of a second load began during a load that may be the refresh of a Fetch. Such
// a refresh cannot be joined, and without a lease there is nothing to wait for. The second load can start after the first has
// ended, if it needs that one's slot.
func (k *checker) cannotAwaitRefresh(first, second *origin) bool {
	leased := !k.config.OpenLocal && k.config.LocalOnly != fetched
	mayBeRefresh := first.cache == fetched && k.policy.RefreshAfter != cache.Off
	began := second.start
	if second.call != nil {
		began = second.call.start
	}
	return !leased && mayBeRefresh && began < first.end
}

// cannotAwaitSlowLoad reports whether the callers of a load without a lease had been given a stale value when a second
// load began, and that value was of no use to the second caller.
func (k *checker) cannotAwaitSlowLoad(first, second *origin) bool {
	leased := !k.config.OpenLocal && first.cache != k.config.LocalOnly
	if leased || k.policy.SoftTimeout == cache.Off || second.call == nil || second.start < first.start+k.policy.SoftTimeout || second.start >= first.end {
		return false
	}
	if second.call.mode != ordinary && !k.config.OpenLocal {
		return true
	}
	for _, stale := range slices.Backward(k.origins) {
		sameEntry := stale.cache == first.cache && stale.key == first.key && stale.process == first.process
		bypassed := stale.loaded && stale.call != nil && stale.call.bypasses()
		if sameEntry && !stale.failed && !bypassed && stale.end <= first.start {
			return second.start >= stale.start+k.shortestLife(k.policy.TTL)+k.policy.StaleTTL-tick
		}
	}
	return false
}

// innerEntriesLast reports whether the entries from which a load was built cannot have ended its entry before a second
// load. They do if dependencies are tracked, or if they may have expired with a lag marker.
func (k *checker) innerEntriesLast(first, second *origin) bool {
	if !k.config.Tracked && k.policy.ReplicaLag <= 0 {
		return !k.batchReadBriefWrite(first)
	}
	if first.cache == pages && k.config.PageOwners { // the lookup may have found nothing
		return false
	}
	read, margins := first.inner, tick
	if first.cache == tree { // each level of live objects expires a tick before the one below
		margins *= time.Duration(k.config.Keys)
	}
	for _, o := range k.origins { // without tracking, a lag marker applies to the whole batch
		if !k.config.Tracked && o != first && o.call == first.call && o.cache == first.cache && len(o.inner) > 0 {
			if o.cache == tree { // the batch may contain its own inner keys
				return false
			}
			read = slices.Concat(read, o.inner)
		}
	}
	return !slices.ContainsFunc(read, func(inner *origin) bool {
		if inner == nil || inner.call == nil || inner.call.bypasses() || inner.call.direct || inner.call.mayBeUncached() || !inner.loaded || inner.start >= min(first.end, second.start) || !k.suffices(inner, second) {
			return true
		}
		if first.cache == k.config.LocalOnly && k.config.tracks(first.cache) && !k.config.OpenLocal && second.start >= inner.call.start+k.policy.LocalTTL-k.notice()-margins {
			return true // a live object expires with the local copy of an inner entry
		}
		return k.mayBeLoadedSeparately(inner) || slices.ContainsFunc(k.origins, func(o *origin) bool {
			// Every value is unique, so another load changes the entry. That of an older schema ends with the newer one's.
			return o != inner && o.cache == inner.cache && o.key == inner.key && o.start < second.start &&
				(k.stored(o) > inner.call.start || o.process.schema > inner.process.schema)
		})
	})
}

// batchReadBriefWrite reports whether the batch of a load has read a written row that lasts no longer than DegradedTTL.
func (k *checker) batchReadBriefWrite(load *origin) bool {
	isBrief := func(inner *origin) bool {
		return inner != nil && !inner.loaded && (inner.isUnleased() || k.shortestLife(k.policy.TTL) <= degradedTTL+2*writeBudget)
	}
	return slices.ContainsFunc(k.origins, func(o *origin) bool {
		return o.call == load.call && o.cache == load.cache && slices.ContainsFunc(o.inner, isBrief)
	})
}

// mayBeLoadedSeparately reports whether a nested load may not have been stored, because its key belonged to a batch that
// it could not wait for.
func (k *checker) mayBeLoadedSeparately(o *origin) bool {
	return o.cache == tree && slices.ContainsFunc(k.calls, func(c *call) bool {
		return c != o.call && c.process == o.process && c.cache == tree && len(c.keys) > 1 && c.concerns(o.key) && c.overlaps(o.span)
	})
}
