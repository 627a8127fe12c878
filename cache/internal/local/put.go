package local

// PutResult is the outcome of storing an entry.
type PutResult uint8

const (
	Stored   PutResult = iota
	Outdated           // the entry was invalidated on its way here
	Older              // a higher version is stored
	Rejected           // the entry does not fit, or the tier is closed
)

// Fits reports whether an entry is small enough for the tier.
func (l *Tier) Fits(cost int64) bool { return cost <= l.maxCost }

// Put stores an entry, unless its stamp is outdated or a higher version is stored.
func (l *Tier) Put(hash uint64, e *Entry, cost int64) PutResult {
	return l.PutWritten(hash, e, cost, nil)
}

// PutWritten is Put for a write of the only copy. leased replaces the check of the key's generation, so that a
// collision cannot lose the value; it runs under the tier's lock. Storing the entry stops the key's loads in flight.
func (l *Tier) PutWritten(hash uint64, e *Entry, cost int64, leased func() bool) PutResult {
	result := l.putNewest(hash, e, cost, leased)
	switch result {
	case Stored:
		l.Stored.Add(1)
		if l.budget != nil {
			l.budget.enforce(l, cost)
		}
	case Rejected:
		l.Rejected.Add(1)
	default:
		l.Overtaken.Add(1)
	}
	return result
}

// putNewest compares versions without the lock, because they come from the application's hook.
func (l *Tier) putNewest(hash uint64, e *Entry, cost int64, leased func() bool) PutResult {
	version := l.version(e)
	for {
		var last *Entry
		if version != 0 {
			last = l.Last(hash)
			if last != nil && l.outranks(last, e, version) {
				return Older
			}
		}
		l.mu.Lock()
		if version == 0 || l.Last(hash) == last {
			result := l.putLocked(hash, e, cost, leased)
			l.mu.Unlock()
			return result
		}
		l.mu.Unlock()
	}
}

func (l *Tier) version(e *Entry) uint64 {
	if e.Negative {
		return 0
	}
	return l.rows.Version(e)
}

// outranks reports whether a stored entry must not be replaced by e, which has the given version.
func (l *Tier) outranks(stored, e *Entry, version uint64) bool {
	return version != 0 && l.hasKey(stored, l.rows.KeyOf(e)) && l.protected(stored) && l.version(stored) > version
}

// HidePredecessor makes Find skip the entry that a later Put of e would replace. That entry can still be served stale,
// and is still compared with its successor for ReportChanges.
func (l *Tier) HidePredecessor(hash uint64, e *Entry) {
	// The stamp is checked second, because a later write advances the generation before it stores its entry.
	if old := l.Peek(hash); old != nil && old.Expires > l.clock.Now() && !l.stamps.Invalidated(e.Stamp, hash) && !l.outranks(old, e, l.version(e)) {
		old.flags.Or(flagHidden)
	}
}

// protected reports whether an entry's version prevents its replacement by a lower one. As in Redis, that ends with
// its invalidation, because a row that is deleted and inserted again starts with a low version.
func (l *Tier) protected(e *Entry) bool {
	return e.End() > l.clock.Now() && !l.invalid(e) && e.tagsValid()
}

func (l *Tier) putLocked(hash uint64, e *Entry, cost int64, leased func() bool) PutResult {
	if leased != nil {
		if l.stamps.All.InvalidatedSince(e.Stamp.Cache) || !leased() {
			return Outdated
		}
		e.Stamp.Key = l.stamps.Keys.Bump(hash)
	} else if !l.stamps.Fresh(e.Stamp, hash) { // it must not replace its successor
		return Outdated
	} else if l.reportChanges.Load() && l.changesValue(hash, e) {
		defer l.stamps.Keys.Bump(hash) // last, so that whoever sees the generation also sees the new entry
	}
	if !l.storeLocked(hash, e, cost) {
		return Rejected
	}
	return Stored
}

// ReportChanges makes Put advance a key's generation if it replaces a fresh entry with a different value, as a refresh
// can. The entries that were built from the old value then notice.
func (l *Tier) ReportChanges() {
	if !l.reportChanges.Load() {
		l.reportChanges.Store(true)
	}
}

func (l *Tier) changesValue(hash uint64, e *Entry) bool {
	old := l.Peek(hash)
	if old == nil || old.Expires <= l.clock.Now() {
		return false
	}
	bothKnown := old.Digest != 0 && e.Digest != 0
	return bothKnown && old.Digest != e.Digest
}

func (l *Tier) storeLocked(hash uint64, e *Entry, cost int64) bool {
	s := l.store.Load()
	if l.closed.Load() {
		return false
	} else if s == nil {
		s = newStore(l.entries, l.maxCost, l.dead)
		s.budget = l.budget
		s.negatives.budget = l.budget
		if l.onlyCopies {
			s.lost = &l.Lost
			s.neverEvicts = l.refusesWhenFull
		}
		l.store.Store(s)
	}
	if l.onlyCopies {
		s.valuePurge.observe(l.stamps.All.Now())
		s.purgeIfFull(e.Negative, min(max(cost, l.minCost), l.maxCost), l.clock.Coarse.Load())
	}
	switch {
	case e.Negative && cost <= 2*MinEntryBytes:
		s.negatives.put(hash, e)
		s.delete(s.index.find(hash))
	case s.neverEvicts && !s.hasRoom(hash, max(cost, l.minCost)):
		return false
	case cost > l.maxCost:
		s.drop(hash)
		return false
	default:
		s.put(hash, e, cost, max(cost, l.minCost))
		s.negatives.delete(s.negatives.index.find(hash))
	}
	l.expireLocked(e.End())
	return true
}
