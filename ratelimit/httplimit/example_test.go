package httplimit_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/ratelimit"
	"github.com/go-nearside/nearside/ratelimit/httplimit"
)

// newLimiter returns a limiter on a private Redis.
func newLimiter() (limiter *ratelimit.Limiter, end func()) {
	server, err := miniredis.Run()
	if err != nil {
		panic(err)
	}
	rdb := redis.NewClient(&redis.Options{Addr: server.Addr()})
	if limiter, err = ratelimit.New(rdb, "http", ratelimit.Options{Budget: time.Second}); err != nil {
		panic(err)
	}
	return limiter, func() { limiter.Close(); rdb.Close(); server.Close() }
}

func Example() {
	limiter, end := newLimiter()
	defer end()

	limit, err := httplimit.New(limiter, httplimit.Options{Limits: []ratelimit.Limit{ratelimit.PerMinute(2)}})
	if err != nil {
		panic(err)
	}
	hello := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "hello") })
	handler := limit(hello) // for http.ListenAndServe

	for range 3 {
		answer := httptest.NewRecorder()
		handler.ServeHTTP(answer, httptest.NewRequest("GET", "/", nil))
		fmt.Println(answer.Code, answer.Header().Get("Retry-After") != "")
	}
	// Output:
	// 200 false
	// 200 false
	// 429 true
}

// This example sets a quota per API key behind two load balancers. Searches cost ten requests, and
// paying customers get more.
func ExampleOptions() {
	limiter, end := newLimiter()
	defer end()

	customers := map[string]bool{"key-of-ada": true} // already authenticated
	limit, err := httplimit.New(limiter, httplimit.Options{
		Limits:      []ratelimit.Limit{ratelimit.PerMinute(10)}, // for addresses without a key
		TrustedHops: 2,
		Identity: func(r *http.Request) string {
			if key := r.Header.Get("X-Api-Key"); customers[key] {
				return key
			}
			return "" // the address
		},
		LimitsFor: func(r *http.Request) []ratelimit.Limit {
			if customers[r.Header.Get("X-Api-Key")] {
				return []ratelimit.Limit{ratelimit.PerMinute(1000)}
			}
			return nil
		},
		Cost: func(r *http.Request) int64 {
			if r.URL.Path == "/search" {
				return 10
			}
			return 1
		},
		Skip: func(r *http.Request) bool { return r.URL.Path == "/health" },
	})
	if err != nil {
		panic(err)
	}
	handler := limit(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))

	for _, key := range []string{"", "", "key-of-ada"} {
		request := httptest.NewRequest("GET", "/search", nil)
		request.Header.Set("X-Forwarded-For", "203.0.113.7, 10.0.0.2")
		request.Header.Set("X-Api-Key", key)
		answer := httptest.NewRecorder()
		handler.ServeHTTP(answer, request)
		fmt.Println(answer.Code, answer.Header().Get("RateLimit"))
	}
	// Output:
	// 200 "10/1m0s";r=0;t=6;a=0;w=6
	// 429 "10/1m0s";r=0;t=6;a=0;w=6
	// 200 "1000/1m0s";r=990;t=60;a=990;w=60
}

// This example limits failed logins by account and address.
func ExampleOptions_Address() {
	limiter, end := newLimiter()
	defer end()

	proxies := httplimit.Options{TrustedProxies: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")}}
	failures := ratelimit.PerHour(2).Strict() // never more in any hour
	login := func(w http.ResponseWriter, r *http.Request) {
		who := r.FormValue("user") + " " + proxies.Address(r)
		decision, err := limiter.Allow(r.Context(), who, failures)
		if err != nil {
			http.Error(w, "try again later", http.StatusServiceUnavailable)
			return
		}
		if !httplimit.Answer(w, decision) {
			return
		}
		if r.FormValue("password") != "right" {
			http.Error(w, "no", http.StatusForbidden)
			return
		}
		_ = limiter.GiveBack(r.Context(), decision) // on failure, the user temporarily has one attempt less
		fmt.Fprintln(w, "welcome")
	}
	for _, password := range []string{"right", "wrong", "right", "wrong", "right"} {
		w := httptest.NewRecorder()
		login(w, httptest.NewRequest(http.MethodPost, "/login?user=ada&password="+password, nil))
		fmt.Println(password, w.Code)
	}
	// Output:
	// right 200
	// wrong 403
	// right 200
	// wrong 403
	// right 429
}

// A shadow limit reports the clients that it would reject, and does not appear in the headers.
func Example_shadow() {
	limiter, end := newLimiter()
	defer end()

	limit, err := httplimit.New(limiter, httplimit.Options{
		Limits: []ratelimit.Limit{ratelimit.PerMinute(100), ratelimit.PerHour(1).Named("proposed").Shadow()},
		ShadowRefused: func(r *http.Request, result ratelimit.Result) {
			fmt.Println(r.RemoteAddr, "would exceed", result.ShadowRefused)
		},
	})
	if err != nil {
		panic(err)
	}
	handler := limit(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	for range 2 {
		answer := httptest.NewRecorder()
		handler.ServeHTTP(answer, httptest.NewRequest("GET", "/", nil))
		fmt.Println(answer.Code, answer.Header().Values("RateLimit-Policy"))
	}
	// Output:
	// 200 ["100/1m0s";q=100;w=60]
	// 192.0.2.1:1234 would exceed [proposed]
	// 200 ["100/1m0s";q=100;w=60]
}
