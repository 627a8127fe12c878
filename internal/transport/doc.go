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
// Reads and writes have separate queues. Their budgets differ, and during a planned failover Redis pauses writes together with
// the rest of their pipeline. One queue would save round trips, but every read would then wait for that pause.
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
//
// The circuit breaker ignores closed idle connections and oversized replies, because they do not indicate a failing server.
//
// # go-redis
//
// The package depends on this behavior of go-redis 9.24:
//
//   - It retries after a timeout, which can run a command twice, so these commands disable retries.
//   - It dials with the first command's context, and closes the connection if that expires during the handshake.
//   - It applies new credentials and ConnMaxLifetime only when a connection passes through its pool.
//   - It discards only the one connection that received READONLY, and has no call that closes its idle connections.
//   - It detects a closed idle connection on plain TCP, but not under TLS.
//   - In an interrupted pipeline, a truncated reply looks like a successful empty one.
//   - It holds a mutex during the handshakes of subscriptions and maintenance notifications, which stops the clock of
//     testing/synctest.
package transport
