// Package ratelimit provides token buckets, fixed and sliding windows, and calendar quotas that all
// processes share through Redis. All methods are safe for concurrent use.
//
//	limiter, err := ratelimit.New(rdb, "login", ratelimit.Options{OnFailure: ratelimit.FailClosed})
//	r, err := limiter.Allow(ctx, userID, ratelimit.PerMinute(5).Strict())
//	if err != nil {
//		return err // an invalid argument, or ctx is done
//	}
//	if !r.Allowed {
//		// Reject the request. It can be retried after r.RetryAfter.
//	}
//
// [NewLocal] returns a limiter without Redis. Package httplimit is a middleware for net/http. The manual compares the algorithms:
// https://github.com/go-nearside/nearside/blob/main/docs/rate-limits.md
//
// # Guarantees
//
//   - Counting is exact across processes. A rejected call succeeds after RetryAfter, unless another
//     call uses the capacity first.
//   - If one limit of a call rejects it, none is charged. A call that timed out may have been charged,
//     but never twice.
//   - A decision takes at most Options.Budget. If Redis fails, Options.OnFailure decides and
//     [Result].Err has the cause.
//
// # Permissions
//
// With the default namespace, a Redis user needs:
//
//	ACL SETUSER app on >secret ~nearside:r:* -@all +get +set +del +time +info +eval +evalsha
//
// INFO is optional. Without it, concurrent decisions cannot share a script call, which costs throughput.
// The limiter does not log that, but ACL LOG shows up to 24 denials per limiter and minute.
// Redis Cluster clients need further permissions, which the manual lists.
package ratelimit
