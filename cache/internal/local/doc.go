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
package local
