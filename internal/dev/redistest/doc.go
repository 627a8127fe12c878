// Package redistest runs real Redis servers for tests, with exact command counts and a proxy for fault
// injection. Examples and benchmarks start theirs with [Launch].
//
// A test package delegates its TestMain and shares one server:
//
//	func TestMain(m *testing.M) { redistest.Run(m) }
//
//	func TestGet(t *testing.T) {
//		server := redistest.Shared(t)
//		rdb, key := server.Client(t), server.Prefix(t)+"k"
//		...
//	}
//
// A test that stops, kills or restarts the server gets a private one from [Start]. To inject network faults,
// connect through a [Proxy]:
//
//	proxy := redistest.NewProxy(t, server.Addr())
//	rdb := server.Client(t, func(o *redis.Options) { o.Addr = proxy.Addr() })
//	proxy.Freeze(redistest.ToClient)
//
// For other topologies, see [Server.Replica], [StartSentinel], [StartCluster] and [SharedCluster].
//
// # Timeouts
//
// Every wait for an event fails the test after fifteen seconds.
//
// # Concurrency
//
// All methods are safe for concurrent use, but those that take a testing.TB call Fatal and so must run in the
// test's goroutine. A running server needs no goroutine, and those of a proxy end with its test.
package redistest
