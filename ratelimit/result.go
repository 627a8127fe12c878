package ratelimit

import "time"

// Result is a decision.
type Result struct {
	// Allowed reports whether the call may proceed.
	Allowed bool
	// Source is the origin of the decision.
	Source Source
	// Err is the Redis error that caused a fallback, if any. The decision is valid regardless.
	Err error
	// State describes the deciding limit: the denial with the longest wait, or else the limit with the
	// least remaining.
	State
	// Limits holds the state of every enforced limit, in order. It is empty if FailOpen or FailClosed decided. With
	// SourceShadow, State is zero too.
	Limits []State
	// ShadowRefused lists the shadow limits that would have denied this allowed call. They affect no other field.
	ShadowRefused []Limit

	charged       *call // the charges to refund or settle; nil if there are none
	shadowCharged *call // the same for shadow limits
}

// State is the state of a limit after a decision.
type State struct {
	Limit Limit
	// Remaining is the number of further requests that would be allowed now.
	Remaining int64
	// RetryAfter is the wait until the same call would be allowed, absent other calls. It is 0 if the call
	// was allowed.
	RetryAfter time.Duration
	// ResetAfter is the time until the full capacity is available again.
	ResetAfter time.Duration
	// MoreAfter is the time until Remaining next increases, or 0 if nothing is used.
	MoreAfter time.Duration
}

// Source is the origin of a decision.
type Source string

// The sources.
const (
	SourceRedis  Source = "redis"  // the shared state in Redis
	SourceMemory Source = "memory" // a recent denial cached in this process
	SourceLocal  Source = "local"  // FailLocal, or a limiter from NewLocal
	SourceOpen   Source = "open"   // FailOpen
	SourceClosed Source = "closed" // FailClosed
	SourceShadow Source = "shadow" // the call is allowed because it has only shadow limits
)

// decide selects the deciding limit.
func (r *Result) decide() {
	r.State = r.Limits[0]
	for _, s := range r.Limits[1:] {
		if s.RetryAfter > r.RetryAfter || s.RetryAfter == r.RetryAfter && s.Remaining < r.Remaining {
			r.State = s
		}
	}
}
