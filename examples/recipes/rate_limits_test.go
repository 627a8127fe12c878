package recipes

import (
	"fmt"
	"log"
	"math"
	"net/http"
	"net/http/httptest"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache/cachetest"
	"github.com/go-nearside/nearside/ratelimit"
)

func TestAllow_LimitsEachUser(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := cachetest.NewRedis(t)
		rdb := server.Client()

		limiter, err := ratelimit.New(rdb, "api", ratelimit.Options{}) // create it once
		if err != nil {
			log.Fatal(err)
		}
		defer limiter.Close()

		limit := ratelimit.PerMinute(2)
		export := func(w http.ResponseWriter, r *http.Request, user string) {
			result, err := limiter.Allow(r.Context(), user, limit)
			switch {
			case err != nil: // an invalid argument or a canceled request, but never a Redis failure
				http.Error(w, "internal error", http.StatusInternalServerError)
			case !result.Allowed:
				w.Header().Set("Retry-After", strconv.Itoa(int(math.Ceil(result.RetryAfter.Seconds()))))
				http.Error(w, "too many requests", http.StatusTooManyRequests)
			default:
				fmt.Fprintln(w, "your export")
			}
		}

		expect := func(user string, status int, retryAfter string) {
			t.Helper()
			w := httptest.NewRecorder()
			export(w, httptest.NewRequest(http.MethodGet, "/", nil), user)
			if w.Code != status || w.Header().Get("Retry-After") != retryAfter {
				t.Errorf("%s: status %d with %v", user, w.Code, w.Header())
			}
		}
		expect("ada", 200, "")
		expect("ada", 200, "")
		expect("ada", 429, "30")
		expect("grace", 200, "")
		limit = ratelimit.PerCalendarMonth(1, time.UTC) // fake time starts on January 1
		expect("ada", 200, "")
		expect("ada", 429, "2678400")
		server.Down()
		for range 3 {
			expect("grace", 200, "")
		}
	})
}
