// Package local is the in-process tier of a cache.
//
//	Row     is a typed key and value behind an untyped Entry
//	Tier    serves entries until they expire or their stamps are outdated
//	store   bounds the entries, with an admission window in front of ristretto
//	Budget  bounds the total size of several tiers
//	Stamps  detect invalidations while a read or write is in flight
//	Sizes   estimate the heap that an entry retains
//
// Package tiers of the engine decides which entries to store, and for how long.
//
// The window exists because ristretto admits by frequency, which rejects keys that are read in one burst. ristretto 2.4 also
// applies the first Set of a key asynchronously, and drops a second one that arrives before then. It is created only when the tier
// is three quarters full.
//
// Keys hash into 262,144 generation counters, so a collision costs one skipped fill. A stored entry is invalidated by its full hash
// instead. A write whose only copy is local cannot afford a collision, and has an exact check: its lease under OpenLocal, and
// tiers/originals.go for a live object.
//
// A value is measured before any caller has it. Memory that values share is found by decoding a sample twice and comparing addresses.
package local
