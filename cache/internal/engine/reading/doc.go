// Package reading implements the reads of a cache that the local tier has not served. To follow a miss, read read.go,
// which calls these steps in order:
//
//	step     file       type      ordinary  consistent  cached only  uncached  refresh  bypass
//	probe    probe.go   Reader              yes         yes
//	join     round.go   Reader    yes       yes                      yes
//	lookup   lookup.go  Finder    yes       yes         in probe
//	lease    lease.go   resolver  yes       yes                                yes
//	wait     wait.go    resolver  yes       yes
//	load     load.go    resolver  yes       yes                      yes       yes      in unshared.go
//	answer   answer.go  filler    yes       yes                      yes       yes
//	fill     fill.go    filler    yes       yes                                yes
//
// The steps up to lookup run in the caller's goroutine, and so does a bypassed load. The others run in the background.
//
// Each key of a call is an Op, and its result is an Answer. The callers of one key share a flight, if their reads have
// the same Kind and its answer is fresh enough for them (sharing.go). The flights that one call has started form a
// group, and share one call of the loader.
package reading
