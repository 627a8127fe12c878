package ratelimit

import (
	"slices"
	"time"
)

const (
	maxIdentities      = 10_000  // in the fallback of a limiter with Redis
	maxLocalIdentities = 100_000 // in a limiter without
)

// identities is a bounded table of the usage of each identity. It is not safe for concurrent use.
type identities struct {
	capacity int
	byKey    map[string]*identity
}

// identity is the usage of one identity's limits.
type identity struct {
	usages  []*usage
	changed bool // by the current call

	load   float64   // the largest fraction of a limit that it has used since it was idle
	idleAt time.Time // when all its limits are restored

	single struct { // saves an identity with one limit two allocations
		list  [1]*usage
		usage usage
	}
}

// get returns an identity, which it adds if necessary.
func (t *identities) get(key string, now time.Time) *identity {
	id := t.byKey[key]
	if id != nil {
		return id
	}
	if len(t.byKey) < t.capacity {
		id = new(identity)
	} else { // with many more identities, this happens in most calls
		id = t.evict(now)
		*id = identity{}
	}
	id.usages = id.single.list[:0]
	t.byKey[key] = id
	return id
}

// evict removes and returns the least loaded identity of a random sample, so that many light users do not displace one at its limit.
func (t *identities) evict(now time.Time) *identity {
	const sample = 8
	var victim string
	var lowest float64
	seen := 0
	for key, id := range t.byKey {
		if load := id.loadAt(now); seen == 0 || load < lowest {
			victim = key
			lowest = load
		}
		seen++
		if seen == sample || lowest == 0 {
			break
		}
	}
	id := t.byKey[victim]
	delete(t.byKey, victim)
	return id
}

func (id *identity) loadAt(now time.Time) float64 {
	if now.Before(id.idleAt) {
		return id.load
	}
	return 0
}

// note records the states of a decision for evict.
func (id *identity) note(states []State, now time.Time) {
	id.load = id.loadAt(now)
	for i := range states {
		s := &states[i]
		id.load = max(id.load, 1-float64(s.Remaining)/float64(s.Limit.capacity()))
		if restored := now.Add(s.ResetAfter); restored.After(id.idleAt) {
			id.idleAt = restored
		}
	}
}

func (id *identity) add(u usage) *usage {
	added := &id.single.usage
	if len(id.usages) > 0 {
		added = new(usage)
	}
	*added = u
	id.usages = append(id.usages, added)
	id.changed = true
	return added
}

// revert removes the usages that the current call has added to the given number, unless one has a hold that must be kept.
func (id *identity) revert(known int) {
	if slices.ContainsFunc(id.usages[known:], func(u *usage) bool { return u.hold.isCut }) {
		return
	}
	id.usages = slices.Delete(id.usages, known, len(id.usages))
	id.changed = false
}

func (id *identity) find(group, version bucket) *usage {
	for _, u := range id.usages {
		if u.version == version && u.group == group {
			return u
		}
	}
	return nil
}
