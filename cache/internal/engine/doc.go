// Package engine assembles the parts that run one cache. It has no type parameters, so it is compiled once: keys and
// values are opaque, and base.Keys and base.Values convert them.
//
// Each part is in a package that imports only those below it:
//
//	engine     Engine.Read wraps a read in the cache's mode and its audits; Inspector describes a key
//	auditing   Auditor compares hits with the source
//	writing    Writer has Set and Update; Swapper has Add, Replace, Extend and Take
//	reading    Reader takes a miss through the store and the loader; Refresher reloads old hits
//	loading    Runner calls loaders, within their limits and without deadlocks
//	entry      Converter turns values into entries and back, and sets their lifetimes
//	tracking   Recorder and Verifier handle the dependencies of an entry on other caches
//	tiers      Tiers holds the store and the local tier; Invalidator removes keys from both
//	base       Cache has the policy and the Kind, which names what the cache can do
//
// To follow a call, start in:
//
//	a local hit       keyed.go in package cache
//	a miss            reading/read.go
//	a Set             writing/set.go
//	an invalidation   tiers/invalidate.go
package engine
