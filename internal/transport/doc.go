// Package transport sends commands to Redis through a go-redis client. It bounds each call by a
// budget, never runs a command twice unless that is safe, and classifies errors.
//
// A [Runner] makes one round trip per call. A [Client] adds batching and circuit breakers:
//
//	Client -> node of the key -> breaker -> queue -> worker -> Runner -> connPool -> go-redis
//	          cluster.go                    or direct.go       exchange.go
//
// A connPool is shared by all runners on one *redis.Client; pool.go describes it.
//
// # Batching
//
// Calls are never delayed to form a batch. If fewer than minWorkers round trips are in progress, a
// call is sent immediately. Otherwise it is queued, and the next free worker sends all queued calls
// together, so batches grow with the load. While round trips hang, further workers are added, up to
// maxWorkers, so that a dead connection does not block other calls. Batches are limited to the bytes
// that fit into the budget (pace.go), and values that never fit are skipped (large.go).
//
// A client can let a burst of calls wait for as long as the node keeps replying (backlog.go).
//
// A call to an idle node runs in its caller's goroutine. Canceling a context does not interrupt a
// go-redis read, so this is limited to calls that can be repeated after a short timeout and to
// callers whose context cannot be canceled.
//
// # Failures
//
// Each cluster node has its own queue, connections and circuit breaker, so an unresponsive node
// delays only its own keys. In a merged MGET or script call, an error caused by one key does not
// affect the others. A call that is abandoned while it is queued is not sent. After any other error,
// [Unknown] reports whether the command may have run.
package transport
