package recipes

import (
	"fmt"
	"log"
	"math"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strconv"
	"strings"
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
		expect("ada", 429, "2678400")
		expect("alan", 200, "")
		expect("alan", 429, "2678400")
	})
}

func TestCheckLogin_CountsFailuresAndFailsClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := cachetest.NewRedis(t)
		limiter, err := newLoginLimiter(server.Client())
		must(t, err)
		defer limiter.Close()
		expect := func(status int, user, password string) {
			t.Helper()
			form := url.Values{"user": {user}, "password": {password}}
			w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/?"+form.Encode(), nil)
			ok := checkLogin(w, r, limiter, func(_, password string) bool { return password == "right" })
			if w.Code != status || ok != (status == http.StatusOK) {
				t.Errorf("%.20s with %s: %v and status %d, want %d", user, password, ok, w.Code, status)
			}
		}

		for range 10 {
			expect(200, "ada", "right")
		}
		for _, spelling := range []string{"ada", "Ada", "ADA", " ada", "ada "} {
			expect(401, spelling, "wrong")
		}
		expect(429, "ada", "right")
		expect(401, "", "wrong")
		expect(401, strings.Repeat("a", 100_000), "wrong")
		for n := range 43 { // the rest of the address's limit
			expect(401, fmt.Sprint("user", n), "wrong")
		}
		expect(429, "grace", "right")

		time.Sleep(62 * time.Second)
		expect(200, "ada", "right")
		server.Down()
		expect(503, "ada", "right")
	})
}
