// Package reading implements the reads of a cache that the local tier has not served. To follow a miss, read read.go,
// which calls these steps in order:
//
//	step     file       type      Ordinary  uncached  refresh
//	join     round.go   Reader    yes       yes
//	lookup   lookup.go  Finder    yes
//	lease    lease.go   resolver  yes                 yes
//	wait     wait.go    resolver  yes
//	load     load.go    resolver  yes       yes       yes
//	answer   filler.go  filler    yes       yes       yes
//	fill     fill.go    filler    yes                 yes
//
// The columns are the purposes of a read (purpose.go). A Trial is like Ordinary, but does not wait. Join and lookup run
// in the caller's goroutine, and the other steps in the background.
//
// The call itself can change the steps. A consistent read begins with a probe (probe.go), which is also the only step
// of a read without a loader. A read under Bypass only calls the loader (unshared.go), and so does one whose context would
// change the result (private.go).
//
// Each key of a call is an Op, and its result is an Answer. The callers of one key share a flight, if their reads have
// the same purpose and its answer is fresh enough for them (sharing.go). A round is one pass of a call through the
// steps. The flights that it starts form a group, and share one call of the loader.
//
// Callers return before the fill. Until it ends, later callers get the answer from the flight, so an older local copy is hidden
// first. A consistent read joins a load only if that started later or its lease is still present. The tags of a value are unknown
// during its load, so callers join the flight and check its result afterwards.
//
// One SET NX GET does both the lookup and the lease for the first read of a key after its invalidation, and while most reads miss.
package reading
