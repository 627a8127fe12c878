package tiers

// After a failover, each process repeats the recent deletes that it has sent or received. Such a repair may delete a
// loaded value, but must spare one that came from Set and cannot be reloaded (design rule 13). This file records
// which of the two a cache can hold.

// MayHaveOnlyCopies reports whether the cache's own loader has yet to return a value. Until then it may be a stub for
// values that come from Set, because the first release required a loader.
func (t *Tiers) MayHaveOnlyCopies() bool { return t.Pending.MayHaveOnlyCopies.Load() }

// NoteReloadable records that the cache's own loader has returned a value, which lets repairs delete any.
func (t *Tiers) NoteReloadable() {
	first := t.Pending.MayHaveOnlyCopies.Swap(false)
	if first && t.Kind.Tagged {
		t.Client.Tags.NoteReloadable()
	}
}

// NoteFetch records that a read has brought a loader.
func (t *Tiers) NoteFetch() {
	if !t.mayHaveLoadedValues() {
		t.fetched.Store(true)
	}
}

// mayHaveLoadedValues reports whether the store may hold anything that a repair may delete.
func (t *Tiers) mayHaveLoadedValues() bool { return !t.Kind.OnlyCopies || t.fetched.Load() }

// MaySpareSetValue reports whether a replay that spares set values is pending for a key. Such a value must be read
// from the store, because the loader may be unable to replace it.
func (t *Tiers) MaySpareSetValue(physical string) bool {
	if !t.Pending.Any() || !t.MayHaveOnlyCopies() {
		return false
	}
	_, cutoff := t.Pending.Newest(physical)
	return cutoff.Exact()
}
