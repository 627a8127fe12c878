// Package engine implements the reads and writes of a cache. It has no type parameters, so it is compiled once:
// keys and values are opaque, and Types converts them.
//
// Every kind of read uses a subset of the same steps. Engine.Read has the outline; a refresh starts in Engine.Refresh.
//
//	step     file       ordinary  consistent  cached only  refresh  bypass
//	begin    read.go    yes       yes         yes          yes
//	probe    lookup.go            yes         yes
//	join     flight.go  yes       yes
//	lookup   lookup.go  yes       yes         in probe
//	lease    lease.go   yes       yes                      yes
//	wait     wait.go    yes       yes
//	load     load.go    yes       yes                      yes      yes
//	fill     fill.go    yes       yes                      yes
//
// The steps up to lookup run in the caller's goroutine. So does a bypassed load, which is not shared. The other
// steps run in the background, so that each caller can leave at its own deadline. A local hit (local.go) precedes
// all of them. Writes are in write.go, set.go and conditional.go, dependencies between caches in dependency.go,
// values without a codec in local_only.go, the modes shadow and off in rollout.go, and audits in audit.go.
package engine
