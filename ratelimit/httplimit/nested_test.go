package httplimit_test

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/ratelimit"
	"github.com/go-nearside/nearside/ratelimit/httplimit"
)

var empty = http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})

// limiterFor returns a limiter, which is local if rdb is nil.
func limiterFor(t *testing.T, rdb *redis.Client, name string, policy ratelimit.Policy) (l *ratelimit.Limiter) {
	t.Helper()
	options := ratelimit.Options{Budget: 5 * time.Second, OnFailure: policy, Logger: slog.New(slog.DiscardHandler)}
	var err error
	if rdb == nil {
		l, err = ratelimit.NewLocal(name, options)
	} else {
		l, err = ratelimit.New(rdb, name, options)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	return l
}

func wrap(t *testing.T, l *ratelimit.Limiter, o httplimit.Options, next http.Handler) http.Handler {
	t.Helper()
	limit, err := httplimit.New(l, o)
	if err != nil {
		t.Fatal(err)
	}
	return limit(next)
}

func costing(cost int64, l ...ratelimit.Limit) httplimit.Options {
	return httplimit.Options{Limits: l, Cost: func(*http.Request) int64 { return cost }}
}

func send(h http.Handler) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/", nil))
	return w
}

func TestNested_ChargesEachCounterOnce(t *testing.T) {
	ten, rdb := ratelimit.PerHour(10), redistest.Shared(t).Client(t)
	otherClient := httplimit.Options{Limits: []ratelimit.Limit{ten}, Identity: func(*http.Request) string { return "user" }, Cost: costing(5).Cost}
	for name, c := range map[string]struct {
		layers []httplimit.Options // from the outside
		want   int
	}{
		"the same limit":             {[]httplimit.Options{limits(ten), limits(ten)}, 10},
		"three times":                {[]httplimit.Options{limits(ten), limits(ten), limits(ten)}, 10},
		"around another":             {[]httplimit.Options{limits(ten), limits(ratelimit.PerHour(99)), limits(ten)}, 10},
		"a name":                     {[]httplimit.Options{limits(ten.Named("api")), limits(ten.Named("api"))}, 10},
		"a name with fewer requests": {[]httplimit.Options{limits(ten.Named("api")), limits(ratelimit.PerHour(3).Named("api"))}, 3},
		"a name with more requests":  {[]httplimit.Options{limits(ten.Named("api")), limits(ratelimit.PerHour(99).Named("api"))}, 10},
		"another spelling":           {[]httplimit.Options{limits(ten), limits(ratelimit.Per(20, 2*time.Hour).Burst(10))}, 10},
		"beside a lower limit":       {[]httplimit.Options{limits(ten), limits(ten, ratelimit.PerHour(7))}, 7},
		"a higher cost":              {[]httplimit.Options{limits(ten), costing(2, ten)}, 5},
		"a lower cost":               {[]httplimit.Options{costing(2, ten), limits(ten), costing(2, ten)}, 5},
		"a higher cost for two":      {[]httplimit.Options{limits(ten), costing(2, ten, ratelimit.PerHour(8))}, 4},
		"after its shadow":           {[]httplimit.Options{limits(ten.Shadow()), limits(ten)}, 10},
		"another client":             {[]httplimit.Options{limits(ten), otherClient}, 2},
		"another algorithm":          {[]httplimit.Options{limits(ten), costing(5, ten.Strict())}, 2},
		"the same limit, elsewhere":  {[]httplimit.Options{limits(ten), limits(ten.Named("route"))}, 10},
	} {
		for _, kind := range []string{"one limiter", "limiters of one name", "local"} {
			name := name + ", " + kind
			id := name + time.Now().String()
			l := limiterFor(t, rdb, id, ratelimit.Policy{})
			if kind == "local" {
				l = limiterFor(t, nil, id, ratelimit.Policy{})
			}
			var h http.Handler = empty
			for _, o := range slices.Backward(c.layers) {
				if kind == "limiters of one name" {
					l = limiterFor(t, rdb, id, ratelimit.Policy{})
				}
				h = wrap(t, l, o, h)
			}
			passed := 0
			for passed <= 20 && send(h).Code == http.StatusOK {
				passed++
			}
			if passed != c.want {
				t.Errorf("%s: %d requests passed, want %d", name, passed, c.want)
			}
		}
	}
}

func TestNested_RetryAfterCoversTheWholeCost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, cheap, costly := limiterFor(t, nil, "api", ratelimit.Policy{}), limits(ratelimit.PerMinute(10)), limits(ratelimit.PerMinute(10))
		cost := int64(4)
		costly.Cost = func(*http.Request) int64 { return cost }
		h := wrap(t, l, cheap, wrap(t, l, costly, empty))
		send(h)
		send(h)
		wait, err := strconv.Atoi(send(h).Header().Get("Retry-After"))
		time.Sleep(time.Duration(wait) * time.Second)
		if code := send(h).Code; err != nil || code != http.StatusOK {
			t.Errorf("status %d after %d s: %v", code, wait, err)
		}
		time.Sleep(time.Minute)
		cost = 11
		if w := send(h); w.Code != http.StatusTooManyRequests || w.Header().Get("Retry-After") != "" {
			t.Errorf("a cost that never fits: status %d with %v", w.Code, w.Header())
		}
	})
}

func TestNested_ReportsASharedShadowLimit(t *testing.T) {
	l, silent := limiterFor(t, nil, "api", ratelimit.Policy{}), limits(ratelimit.PerHour(3).Shadow())
	reporting, reported := silent, 0
	reporting.ShadowRefused = func(*http.Request, ratelimit.Result) { reported++ }
	h := wrap(t, l, silent, wrap(t, l, reporting, empty))
	for range 10 {
		send(h)
	}
	if reported != 7 {
		t.Errorf("%d requests were reported, want 7", reported)
	}
}

func TestNested_RouteStillFailsClosed(t *testing.T) {
	server, o := redistest.Start(t), limits(ratelimit.PerHour(10))
	rdb := server.Client(t)
	h := wrap(t, limiterFor(t, rdb, "api", ratelimit.FailOpen), o, wrap(t, limiterFor(t, rdb, "api", ratelimit.FailClosed), o, empty))
	server.Kill(t)
	if code := send(h).Code; code != http.StatusServiceUnavailable {
		t.Errorf("status %d", code)
	}
}

func TestNested_ChargesEachRequestOfABatch(t *testing.T) {
	l, o := limiterFor(t, nil, "api", ratelimit.Policy{}), limits(ratelimit.PerHour(10))
	mux := http.NewServeMux()
	router := wrap(t, l, o, mux)
	passed := 0
	mux.Handle("/item", wrap(t, l, o, http.HandlerFunc(func(http.ResponseWriter, *http.Request) { passed++ })))
	mux.HandleFunc("/", func(_ http.ResponseWriter, r *http.Request) {
		for range 100 {
			router.ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(r.Context(), http.MethodGet, "/item", nil))
		}
	})
	send(router)
	if passed != 10 {
		t.Errorf("%d requests passed, want 10", passed)
	}
}

// Metrics middleware reads the route after the handler, and the server removes the temporary files of the form.
func TestMiddleware_KeepsTheRouteAndFormOfTheRequest(t *testing.T) {
	mux := http.NewServeMux()
	mux.HandleFunc("POST /files/{name}", func(_ http.ResponseWriter, r *http.Request) { r.FormValue("file") })
	r := httptest.NewRequest(http.MethodPost, "/files/a", strings.NewReader("--b\r\nContent-Disposition: form-data; name=file\r\n\r\ntext\r\n--b--\r\n"))
	r.Header.Set("Content-Type", "multipart/form-data; boundary=b")
	wrap(t, limiterFor(t, nil, "api", ratelimit.Policy{}), limits(ratelimit.PerHour(10)), mux).ServeHTTP(httptest.NewRecorder(), r)
	if r.Pattern != "POST /files/{name}" || r.PathValue("name") != "a" || r.MultipartForm == nil {
		t.Errorf("pattern %q, form %v", r.Pattern, r.MultipartForm)
	}
}

func TestHeaders_HaveDistinctNames(t *testing.T) {
	one := ratelimit.PerHour(1)
	outer := limits(ratelimit.PerHour(9).Named("api"), ratelimit.PerHour(9).Named("API-2"))
	inner := limits(one, one.Fixed(), one.Burst(9), one.Named("API"))
	h := wrap(t, limiterFor(t, nil, "all", ratelimit.Policy{}), outer, wrap(t, limiterFor(t, nil, "route", ratelimit.Policy{}), inner, empty))
	send(h)
	w := send(h)
	want := []string{`"api"`, `"API-2"`, `"1/1h0m0s"`, `"1/1h0m0s-2"`, `"1/1h0m0s-3"`, `"API-3"`}
	for _, field := range []string{"RateLimit", "RateLimit-Policy"} {
		var names []string
		for item := range strings.SplitSeq(strings.Join(w.Header().Values(field), ", "), ", ") {
			name, _, _ := strings.Cut(item, ";")
			names = append(names, name)
		}
		if !slices.Equal(names, want) {
			t.Errorf("%s has %v", field, names)
		}
	}
	if body := w.Body.String(); !strings.Contains(body, `["1/1h0m0s","1/1h0m0s-2","API-3"]`) {
		t.Errorf("body %s", body)
	}
}

func TestHeaders_ListACounterOnce(t *testing.T) {
	ten, other := ratelimit.PerHour(10).Fixed().Named("api"), ratelimit.PerHour(99).Fixed().Named("API")
	for name, c := range map[string]struct {
		layers   []httplimit.Options // from the outside
		requests int
		want     string
	}{
		"a higher cost":  {[]httplimit.Options{limits(ten), costing(5, ten)}, 1, `"api";r=5`},
		"a lower cost":   {[]httplimit.Options{costing(5, ten), limits(ten)}, 1, `"api";r=5`},
		"rising costs":   {[]httplimit.Options{limits(ten), costing(2, ten), limits(ten), costing(3, ten)}, 1, `"api";r=7`},
		"beside another": {[]httplimit.Options{limits(other, ten), costing(5, ten)}, 1, `"API";r=98 "api-2";r=5`},
		"two costs":      {[]httplimit.Options{limits(ten), costing(5, ten, other)}, 1, `"api";r=5 "API-2";r=94`},
		"a denial":       {[]httplimit.Options{limits(ten), costing(6, ten)}, 2, `"api";r=3`},
	} {
		l := limiterFor(t, nil, "api", ratelimit.Policy{})
		var h http.Handler = empty
		for _, o := range slices.Backward(c.layers) {
			h = wrap(t, l, o, h)
		}
		var header http.Header
		for range c.requests {
			header = send(h).Header()
		}
		states := regexp.MustCompile(`"[^"]*";r=\d+`).FindAllString(strings.Join(header.Values("RateLimit"), ", "), -1)
		policies := strings.Count(strings.Join(header.Values("RateLimit-Policy"), ", "), ";q=")
		if got := strings.Join(states, " "); got != c.want || policies != len(states) {
			t.Errorf("%s: got %s and %d policies, want %s", name, got, policies, c.want)
		}
	}
}

func TestHeaders_KeepTheEntriesOfOthers(t *testing.T) {
	ten := ratelimit.PerHour(10).Fixed().Named("api")
	l, other := limiterFor(t, nil, "api", ratelimit.Policy{}), limiterFor(t, nil, "other", ratelimit.Policy{})
	const draft7 = "limit=100, remaining=50, reset=5"
	w := httptest.NewRecorder()
	w.Header().Set("RateLimit", draft7)
	wrap(t, l, limits(ten), wrap(t, l, costing(2, ten), empty)).ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/", nil))
	if got := w.Header().Values("RateLimit"); len(got) != 2 || got[0] != draft7 || !strings.HasPrefix(got[1], `"api";r=8`) {
		t.Errorf("beside another format: %q", got)
	}

	inner := wrap(t, other, limits(ten), wrap(t, l, costing(2, ten), empty))
	got := send(wrap(t, l, limits(ten), http.TimeoutHandler(inner, time.Minute, ""))).Header().Values("RateLimit")
	if len(got) != 2 || !strings.HasPrefix(got[0], `"api";r=9`) || !strings.HasPrefix(got[1], `"api-2";r=6`) {
		t.Errorf("behind a TimeoutHandler: %q", got)
	}
}

func TestHeaders_DoNotSuggestAHigherRate(t *testing.T) {
	hourly := ratelimit.PerHour(5000)
	for want, state := range map[string]ratelimit.State{
		"a=4999;w=3600": {Limit: hourly, Remaining: 4999, MoreAfter: 720 * time.Millisecond},
		"a=9;w=7":       {Limit: hourly.Burst(10), Remaining: 9, MoreAfter: 720 * time.Millisecond},
		"a=0;w=1":       {Limit: hourly, MoreAfter: 720 * time.Millisecond},
		"a=2500;w=1800": {Limit: hourly.Strict(), Remaining: 2500, MoreAfter: time.Second},
		"a=1;w=3000":    {Limit: hourly.Strict(), Remaining: 1, MoreAfter: 50 * time.Minute},
		"a=4999;w=60":   {Limit: hourly.Fixed(), Remaining: 4999, MoreAfter: time.Minute}, // the rest of the window
	} {
		w := httptest.NewRecorder()
		httplimit.Answer(w, ratelimit.Result{Allowed: true, Limits: []ratelimit.State{state}})
		if got := w.Header().Get("RateLimit"); !strings.HasSuffix(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
