// Package history tests package cache on real Redis servers, in real time and in several processes, while it
// injects faults. It covers what package simulation cannot: Sentinel, Cluster, real signals, parallel goroutines
// and the last release. It checks only that values are right and fresh.
//
//	workers (history_test.go) -> instances (play_test.go) -> cache -> proxies and faults (faults_test.go) -> Redis
//
// Row versions only rise, so each guarantee is a floor: the lowest version that a later read of an instance may
// return (check_test.go). Floors rise with the instance's own invalidations, with the messages and gaps that it
// receives, and with time. Some rows are invalidated only by a feed (feed_test.go).
//
// make proof runs longer, kills processes and adds one of the last release (proof_test.go). -history.seed repeats
// the random choices, but not the timing.
package history
