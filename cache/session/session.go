// Package session gives each HTTP client read-your-writes consistency across instances.
//
//	http.ListenAndServe(addr, session.Middleware(mux))
//
// When a request writes or invalidates a cache entry, its response carries a token in a cookie and a
// header. Requests that send either one back read as under [cache.Consistent] until every instance
// must have noticed the write. Other clients keep their local hits.
//
// A token is only an expiry time, and is not signed. A forged one bypasses the local tier, which costs
// Redis reads, or loads while Redis is full or failing. Tokens are ignored once a circuit breaker opens.
package session

import (
	"context"
	"strconv"
	"strings"
	"time"

	"github.com/go-nearside/nearside/cache/internal/mode"
	"github.com/go-nearside/nearside/internal/barrier"
)

// The names under which a token is sent, in both directions.
const (
	Header = "Nearside-Session"
	Cookie = "nearside_session"
)

// A job that is enqueued in a transaction can start after the commit but before the invalidations are sent. A token
// from inside cache.InTx therefore has a leading zero.
const (
	txPrefix = "0"
	// A token from the first seconds of such a job has two. Its time is afterFinish past the end of those seconds, so
	// that a chain of jobs does not extend them.
	jobPrefix = "00"
	// afterFinish is the length of a session after a write, with the default configuration.
	afterFinish = 10 * time.Second
	// finishTime is how long after its commit a transaction may take to confirm its invalidations.
	finishTime = 5 * time.Second
	// longestTx is the age at which the transaction of a token is assumed to have ended.
	longestTx = time.Hour
)

// Resume returns a context that continues the session of a token, such as in a queued job. An empty,
// expired or malformed token starts a session without writes. If ctx already has a session, the token
// extends that one, which adopts the writes of a downstream service.
//
// If the token was taken inside [cache.InTx] within the last hour, reads call their loaders for the next
// five seconds, because the transaction may not have sent its invalidations yet. Such a token causes
// database queries, up to Config.MaxLoads, so pass tokens from untrusted clients only to [Middleware].
func Resume(ctx context.Context, token string) context.Context {
	ctx, until := resume(ctx, token)
	at := time.UnixMilli(until)
	finished := time.Now().Add(finishTime)
	if !strings.HasPrefix(token, txPrefix) || time.Since(at) >= longestTx {
		return ctx
	}
	if inherited := at.Add(-afterFinish); strings.HasPrefix(token, jobPrefix) && inherited.Before(finished) {
		finished = inherited
	}
	mode.Of(ctx).Session.Extend(finished.Add(afterFinish).UnixMilli()) // for the tokens that are taken later
	return barrier.With(ctx, finished)
}

// resume is Resume for an untrusted token. It also returns the token's time, or 0.
func resume(ctx context.Context, token string) (_ context.Context, until int64) {
	s := mode.Of(ctx).Session
	if s == nil {
		s = new(mode.Session)
		ctx = mode.With(ctx, func(m *mode.Mode) { m.Session = s })
	}
	until, err := strconv.ParseInt(token, 10, 64)
	if err != nil {
		return ctx, 0
	}
	s.Extend(until)
	return ctx, until
}

// Token returns the token to pass to another service or a job, or "" if the session of ctx has no
// recent write. In a loader, that is the session of the call that started the load.
//
// Inside [cache.InTx], the token also covers the invalidations that the transaction has yet to send, even
// if ctx has no session; see [Resume].
func Token(ctx context.Context) string {
	m := mode.Of(ctx)
	until := m.Session.Until()
	switch finished, ok := barrier.Of(ctx); {
	case m.Tx.Open():
		return txPrefix + strconv.FormatInt(max(until, time.Now().UnixMilli()), 10)
	case ok && time.Until(finished) > 0:
		return jobPrefix + strconv.FormatInt(max(until, finished.Add(afterFinish).UnixMilli()), 10)
	case until == 0:
		return ""
	}
	return strconv.FormatInt(until, 10)
}
