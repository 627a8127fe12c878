// Package simulation tests package cache in fake time, with several processes, an in-memory Redis, a model
// database and an unreliable network. It consists only of tests; see docs/verification.md.
//
//	seed -> scenario (configuration, calls, faults) -> run -> history -> invariants -> shrink
//
// The library is used through its public API and observed at its connections and loaders, so the simulation
// does not depend on its structure.
//
// # Determinism
//
// Go's scheduler cannot be seeded, but testing/synctest advances time only when every goroutine is blocked.
// Each step and each message gets its own instant, which leaves little for the scheduler to decide. Delays are
// hashes of the seed, the process and the time, so they do not depend on the order in which they are drawn.
//
// # Adding a feature
//
// Add its options to config and its calls to the generator (generate_test.go), run them in operations_test.go,
// and extend the invariants (check_*_test.go). A case in which a guarantee does not hold needs an entry in
// exceptions_test.go and in docs/verification.md.
package simulation
