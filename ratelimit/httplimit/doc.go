// Package httplimit is a rate-limiting middleware for net/http.
//
//	limiter, err := ratelimit.New(rdb, "search", ratelimit.Options{})
//	limit, err := httplimit.New(limiter, httplimit.Options{Limits: []ratelimit.Limit{ratelimit.PerSecond(10).Burst(20)}})
//	http.Handle("/search", limit(http.HandlerFunc(search)))
//
// The manual covers proxies and client identities:
// https://github.com/go-nearside/nearside/blob/main/docs/rate-limits.md
//
// # Responses
//
// Enforced limits set the headers of draft-ietf-httpapi-ratelimit-headers. In the policy, q is the
// capacity and w the seconds needed to refill it. In the state, r is the remaining quota and t the
// seconds over which to spread it; draft 12 calls them a and w. A name that would be repeated gets a
// suffix, such as -2.
//
//	RateLimit-Policy: "10/1s";q=20;w=2
//	RateLimit: "10/1s";r=19;t=2;a=19;w=2
//
// A rejected request gets status 429, or 503 if Redis is unavailable and the limiter fails closed.
// The response has a Retry-After header and an application/problem+json body that names the limits.
// It never contains addresses or server errors. Handlers that call a Limiter directly can send the
// same response with [Answer].
package httplimit
