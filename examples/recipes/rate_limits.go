package recipes

import (
	"errors"
	"log"
	"math"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/ratelimit"
	"github.com/go-nearside/nearside/ratelimit/httplimit"
)

func newLoginLimiter(rdb redis.UniversalClient) (*ratelimit.Limiter, error) {
	// Refuse logins while Redis is down or takes over a second, so that an outage does not allow five guesses per instance.
	return ratelimit.New(rdb, "login", ratelimit.Options{OnFailure: ratelimit.FailClosed, Budget: time.Second})
}

var (
	perUser    = []ratelimit.Limit{ratelimit.PerMinute(5).Strict()} // at most five in any minute
	perAddress = []ratelimit.Limit{ratelimit.PerMinute(50)}
	proxies    = httplimit.Options{} // behind a load balancer, set either TrustedProxies or TrustedHops
)

// checkLogin reports whether the password is right. If it is not, the response has been written.
func checkLogin(w http.ResponseWriter, r *http.Request, limiter *ratelimit.Limiter, matches func(user, password string) bool) bool {
	// Normalize the name as your lookup does, so that all spellings of an account share its limit.
	user := strings.ToLower(strings.TrimSpace(r.FormValue("user")))
	result, err := limiter.AllowAll(r.Context(),
		ratelimit.Request{ID: "user " + user, Limits: perUser},
		ratelimit.Request{ID: "from " + proxies.Address(r), Limits: perAddress})
	switch {
	case err != nil, result.Source == ratelimit.SourceClosed: // the latter if Redis has failed
		log.Print(errors.Join(err, result.Err))
		http.Error(w, "try again later", http.StatusServiceUnavailable)
		return false
	case !result.Allowed:
		w.Header().Set("Retry-After", strconv.Itoa(int(math.Ceil(result.RetryAfter.Seconds()))))
		http.Error(w, "too many attempts", http.StatusTooManyRequests)
		return false
	case !matches(user, r.FormValue("password")):
		http.Error(w, "wrong user or password", http.StatusUnauthorized)
		return false
	}
	if err := limiter.GiveBack(r.Context(), result); err != nil { // only failed attempts count
		log.Print(err)
	}
	return true
}
