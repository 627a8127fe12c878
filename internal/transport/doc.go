// Package coalesce lets concurrent calls to Redis share round trips.
//
//	call that is alone -> directly, in the caller's own goroutine
//	any other          -> queue -> a worker takes along all that waits on its next trip
//
// A caller cannot leave a trip that it makes itself. So a call is direct only if it may be given up
// soon and made again, as a read may, or if its caller would wait for the whole budget anyway, since
// its context has no end.
//
// Nothing is delayed to wait for company: a call that finds less than minTrips trips under way goes
// at once. Otherwise it waits for one of them to end, and then goes together with all that wait. So
// the busier a node is, the more calls share a round trip. While trips hang, up to maxTrips may be
// under way, so that dead connections stop nobody else: one more begins each eighth of the budget
// for which the first that waits has found none.
//
// A trip carries as many bytes as fit into its budget, as far as earlier ones have shown (pace.go). What one
// could not read in time is asked for its length before it is read again (large.go).
//
// Each node has a breaker (breaker.go): after five failed trips in a row, calls to it fail at once,
// but for those that insist, and one read a second tries whether it is back.
//
// Each node of a cluster has a queue of its own: a node that is silent holds up its own keys only.
// Its failures, including those of probes, make the client reload the slot map.
//
// # Concurrency
//
// A Client may be used by any number of goroutines. Each call waits with its own context and for
// the budget at most; a call that is given up before its trip starts is not sent. Workers and
// trials are goroutines of the queues, which Close waits for.
package transport
