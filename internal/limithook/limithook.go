// Package limithook lets package httplimit use the parts of package ratelimit that are not in its API.
package limithook

// Limiter is the internal side of a ratelimit.Limiter, which hook.Of returns.
type Limiter interface {
	// SharesCounters reports whether another limiter is known to count in the same place, and to decide alike without Redis.
	SharesCounters(other Limiter) bool
	// SameCounter reports whether two values of ratelimit.Limit are counted together for one identity.
	SameCounter(a, b any) bool
}
