package httplimit_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/dunglas/httpsfv"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/ratelimit"
	"github.com/go-nearside/nearside/ratelimit/httplimit"
)

func TestMain(m *testing.M) { redistest.Run(m) }

// serve starts a server whose only route is limited.
func serve(t *testing.T, server *redistest.Server, policy ratelimit.Policy, o httplimit.Options) string {
	t.Helper()
	limiter, err := ratelimit.New(server.Client(t), "http", ratelimit.Options{
		Namespace: server.Prefix(t), Budget: 5 * time.Second, OnFailure: policy, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = limiter.Close() })
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	limit, err := httplimit.New(limiter, o)
	if err != nil {
		t.Fatal(err)
	}
	s := httptest.NewServer(limit(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "ok") })))
	t.Cleanup(s.Close)
	return s.URL
}

// get sends a request with header fields given as alternating names and values.
func get(t *testing.T, url string, fields ...string) (*http.Response, string) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	for i := 0; i < len(fields); i += 2 {
		r.Header.Add(fields[i], fields[i+1])
	}
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return response, string(body)
}

func limits(l ...ratelimit.Limit) httplimit.Options { return httplimit.Options{Limits: l} }

// TestHeaders_AreValidStructuredFields checks that an independent parser of structured fields reads the
// response headers correctly.
func TestHeaders_AreValidStructuredFields(t *testing.T) {
	url := serve(t, redistest.Shared(t), ratelimit.FailOpen, limits(ratelimit.PerMinute(60).Burst(2).Named("burst"), ratelimit.PerHour(100).Named("hourly")))
	read := func(r *http.Response, field string) (names []string, params []map[string]int64) {
		list, err := httpsfv.UnmarshalList(r.Header.Values(field))
		if err != nil {
			t.Fatalf("%s: %v", field, err)
		}
		for _, member := range list {
			item := member.(httpsfv.Item)
			of := map[string]int64{}
			for _, name := range item.Params.Names() {
				value, _ := item.Params.Get(name)
				of[name] = value.(int64)
			}
			names, params = append(names, item.Value.(string)), append(params, of)
		}
		return names, params
	}
	for left := int64(1); left >= 0; left-- {
		r, body := get(t, url)
		names, policies := read(r, "RateLimit-Policy")
		_, states := read(r, "RateLimit")
		if r.StatusCode != 200 || body != "ok" || fmt.Sprint(names) != "[burst hourly]" {
			t.Fatalf("%v %q %v", r, body, names)
		}
		if p := policies[0]; p["q"] != 2 || p["w"] != 2 || policies[1]["q"] != 100 || policies[1]["w"] != 3600 {
			t.Errorf("the policies are %v", policies)
		}
		if s := states[0]; s["r"] != left || s["t"] != 1 || states[1]["r"] != 98+left {
			t.Errorf("the states are %v, want %d left", states, left)
		}
	}
	r, body := get(t, url)
	var problem struct {
		Type     string
		Status   int
		Violated []string `json:"violated-policies"`
	}
	if err := json.Unmarshal([]byte(body), &problem); err != nil {
		t.Fatalf("%v: %s", err, body)
	}
	if r.StatusCode != 429 || problem.Status != 429 || !strings.HasSuffix(problem.Type, "#quota-exceeded") || fmt.Sprint(problem.Violated) != "[burst]" ||
		r.Header.Get("Content-Type") != "application/problem+json" || r.Header.Get("Retry-After") != "1" {
		t.Errorf("%v\n%s", r, body)
	}
}

// TestHeaders_RetryAfterIsSufficient checks that every 429 response has a usable Retry-After: a client that
// waits that long is admitted.
func TestHeaders_RetryAfterIsSufficient(t *testing.T) {
	redistest.Slow(t)
	url := serve(t, redistest.Shared(t), ratelimit.FailOpen, limits(ratelimit.PerSecond(3).Burst(1)))
	for range 4 {
		if r, _ := get(t, url); r.StatusCode != 200 {
			t.Errorf("%v", r)
		}
		r, _ := get(t, url)
		wait, err := strconv.Atoi(r.Header.Get("Retry-After"))
		if r.StatusCode != 429 || err != nil || wait != 1 {
			t.Fatalf("%v", r)
		}
		time.Sleep(time.Duration(wait) * time.Second)
	}
}

// TestAddress_IgnoresUntrustedHeaders checks that a client cannot select its quota with a header. Only headers
// from trusted proxies are used.
func TestAddress_IgnoresUntrustedHeaders(t *testing.T) {
	server := redistest.Shared(t)
	five := ratelimit.PerHour(5)
	url := serve(t, server, ratelimit.FailOpen, limits(five))
	passed := 0
	for range 50 {
		addr := fmt.Sprintf("%d.%d.%d.%d", rand.IntN(256), rand.IntN(256), rand.IntN(256), rand.IntN(256))
		if r, _ := get(t, url, "X-Forwarded-For", addr, "X-Real-Ip", addr, "Forwarded", "for="+addr); r.StatusCode == 200 {
			passed++
		}
	}
	if passed != 5 {
		t.Errorf("%d requests passed, want 5", passed)
	}
}

func TestMiddleware_IdentifiesClients(t *testing.T) {
	local := []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8"), netip.MustParsePrefix("10.0.0.0/8")}
	once := ratelimit.PerHour(1)
	for name, test := range map[string]struct {
		options httplimit.Options
		a, b    []string // the header fields of two requests
		same    bool     // whether they count as one client
	}{
		"proxies: forged entry":            {httplimit.Options{TrustedProxies: local}, []string{"X-Forwarded-For", "evil, 9.9.9.9"}, []string{"X-Forwarded-For", "other, 9.9.9.9"}, true},
		"proxies: two clients":             {httplimit.Options{TrustedProxies: local}, []string{"X-Forwarded-For", "9.9.9.8"}, []string{"X-Forwarded-For", "9.9.9.9"}, false},
		"proxies: a chain":                 {httplimit.Options{TrustedProxies: local}, []string{"X-Forwarded-For", "9.9.9.9, 10.1.1.1"}, []string{"X-Forwarded-For", "8.8.8.8", "X-Forwarded-For", "9.9.9.9,10.2.2.2"}, true},
		"proxies: malformed entry":         {httplimit.Options{TrustedProxies: local}, []string{"X-Forwarded-For", "1.1.1.1, ???"}, []string{"X-Forwarded-For", "2.2.2.2, ???"}, true},
		"proxies: nothing":                 {httplimit.Options{TrustedProxies: local}, nil, []string{"X-Forwarded-For", ""}, true},
		"hops: from the right":             {httplimit.Options{TrustedHops: 2}, []string{"X-Forwarded-For", "evil, 9.9.9.9, 10.1.1.1"}, []string{"X-Forwarded-For", "9.9.9.9, 10.1.1.2"}, true},
		"hops: too few":                    {httplimit.Options{TrustedHops: 2}, []string{"X-Forwarded-For", "1.1.1.1"}, []string{"X-Forwarded-For", "2.2.2.2"}, true},
		"IPv6: one network":                {httplimit.Options{TrustedHops: 1}, []string{"X-Forwarded-For", "2001:db8:1:2::1"}, []string{"X-Forwarded-For", "[2001:db8:1:2:ffff::9]:443"}, true},
		"IPv6: two networks":               {httplimit.Options{TrustedHops: 1}, []string{"X-Forwarded-For", "2001:db8:1:2::1"}, []string{"X-Forwarded-For", "2001:db8:1:3::1"}, false},
		"IPv4 in the form of IPv6":         {httplimit.Options{TrustedHops: 1}, []string{"X-Forwarded-For", "::ffff:9.9.9.9"}, []string{"X-Forwarded-For", "9.9.9.9:1234"}, true},
		"a name: two users of one address": {httplimit.Options{Identity: key}, []string{"X-Key", "a"}, []string{"X-Key", "b"}, false},
		"a name: none is the address":      {httplimit.Options{Identity: key}, nil, []string{"X-Key", ""}, true},
		"a name: none is an address":       {httplimit.Options{Identity: key}, nil, []string{"X-Key", "127.0.0.1"}, false},
	} {
		t.Run(name, func(t *testing.T) {
			test.options.Limits = []ratelimit.Limit{once}
			url := serve(t, redistest.Shared(t), ratelimit.FailOpen, test.options)
			if r, _ := get(t, url, test.a...); r.StatusCode != 200 {
				t.Fatalf("%v", r)
			}
			if r, _ := get(t, url, test.b...); r.StatusCode == 429 != test.same {
				t.Errorf("status %d: want one client %v", r.StatusCode, test.same)
			}
		})
	}
}

func key(r *http.Request) string { return r.Header.Get("X-Key") }

func TestMiddleware_CostLimitAndSkipPerRequest(t *testing.T) {
	url := serve(t, redistest.Shared(t), ratelimit.FailOpen, httplimit.Options{
		Limits: []ratelimit.Limit{ratelimit.PerHour(4)},
		LimitsFor: func(r *http.Request) []ratelimit.Limit {
			switch r.Header.Get("X-Plan") {
			case "gold":
				return []ratelimit.Limit{ratelimit.PerHour(100)}
			case "broken":
				return []ratelimit.Limit{{}}
			}
			return nil
		},
		Cost: func(r *http.Request) int64 { n, _ := strconv.ParseInt(r.Header.Get("X-Cost"), 10, 64); return n },
		Skip: func(r *http.Request) bool { return r.Header.Get("X-Skip") != "" },
	})
	for i, want := range []struct {
		status int
		fields []string
	}{
		{200, []string{"X-Cost", "3"}}, {429, []string{"X-Cost", "3"}}, {200, []string{"X-Cost", "1"}}, {429, []string{"X-Cost", "1"}},
		{200, []string{"X-Cost", "0"}}, {200, []string{"X-Cost", "1", "X-Skip", "1"}}, {200, []string{"X-Cost", "50", "X-Plan", "gold"}},
		{429, []string{"X-Cost", "5"}}, {500, []string{"X-Cost", "1", "X-Plan", "broken"}},
	} {
		if r, body := get(t, url, want.fields...); r.StatusCode != want.status {
			t.Errorf("request %d %v: %v %s", i, want.fields, r.Status, body)
		}
	}
}

// TestMiddleware_FollowsPolicyDuringOutage checks that requests are admitted or get 503 during an outage, and
// that no response reveals the server.
func TestMiddleware_FollowsPolicyDuringOutage(t *testing.T) {
	redistest.Slow(t)
	for want, policy := range map[int]ratelimit.Policy{200: ratelimit.FailOpen, 503: ratelimit.FailClosed, 429: ratelimit.FailLocal(0.5)} {
		server := redistest.Start(t)
		url := serve(t, server, policy, limits(ratelimit.PerHour(2)))
		get(t, url)
		server.Kill(t)
		get(t, url)
		r, body := get(t, url)
		if r.StatusCode != want || strings.Contains(fmt.Sprint(r.Header, body), server.Addr()) || want != 200 && r.Header.Get("Retry-After") == "" {
			t.Errorf("want %d: %v\n%s", want, r, body)
		}
	}
}

func TestNew_RejectsInvalidArguments(t *testing.T) {
	limiter, err := ratelimit.New(redistest.Shared(t).Client(t), "x", ratelimit.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer limiter.Close()
	good := []ratelimit.Limit{ratelimit.PerSecond(1)}
	for _, o := range []httplimit.Options{
		{}, {Limits: []ratelimit.Limit{{}}}, {Limits: good, TrustedHops: -1}, {Limits: good, TrustedProxies: []netip.Prefix{{}}},
		{Limits: good, TrustedHops: 1, TrustedProxies: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")}},
	} {
		var config *ratelimit.ConfigError
		if _, err := httplimit.New(limiter, o); !errors.As(err, &config) {
			t.Errorf("%+v: %v", o, err)
		}
	}
	if _, err := httplimit.New(nil, limits(good...)); err == nil {
		t.Error("a nil limiter was accepted")
	}
}

// TestAddress_IsAvailableToHandlers checks that a handler can combine the client's address with other data to
// identify it.
func TestAddress_IsAvailableToHandlers(t *testing.T) {
	proxies := httplimit.Options{TrustedProxies: []netip.Prefix{netip.MustParsePrefix("::ffff:10.0.0.0/104")}, Limits: []ratelimit.Limit{ratelimit.PerSecond(1)}}
	standard := proxies
	standard.ProxyHeader = "forwarded"
	for name, test := range map[string]struct {
		options      httplimit.Options
		from         string
		header, text string
		want         string
	}{
		"the port does not count":   {httplimit.Options{}, "9.9.9.9:4711", "", "", "9.9.9.9"},
		"a mapped network":          {proxies, "10.1.1.1:80", "X-Forwarded-For", "9.9.9.9", "9.9.9.9"},
		"a Unix socket":             {proxies, "@", "X-Forwarded-For", "9.9.9.9", "9.9.9.9"},
		"a Unix socket, no proxies": {httplimit.Options{}, "@", "X-Forwarded-For", "9.9.9.9", "unknown"},
		"RFC 7239":                  {standard, "10.1.1.1:80", "Forwarded", `for=evil, For="[2001:db8:1:2::3]:4711";proto=https, for=10.2.2.2;by=10.1.1.1`, "2001:db8:1:2::/64"},
		"RFC 7239, and another one": {standard, "10.1.1.1:80", "X-Forwarded-For", "9.9.9.9", "10.1.1.1"},
		"RFC 7239, a quoted host":   {standard, "10.1.1.1:80", "Forwarded", `for=9.9.9.9;host="a;for=6.6.6.6, for=7.7.7.7 \""`, "9.9.9.9"},
		"RFC 7239, an open quote":   {standard, "10.1.1.1:80", "Forwarded", `for=6.6.6.6;host="a, for=9.9.9.9;proto=https`, "9.9.9.9"},
		"empty elements":            {proxies, "10.1.1.1:80", "X-Forwarded-For", "8.8.8.8, 9.9.9.9, ,", "9.9.9.9"},
		"RFC 7239, unknown":         {standard, "10.1.1.1:80", "Forwarded", "for=unknown", "10.1.1.1"},
	} {
		t.Run(name, func(t *testing.T) {
			var got string
			test.options.Limits = []ratelimit.Limit{ratelimit.PerSecond(1000)}
			test.options.Identity = func(r *http.Request) string { got = test.options.Address(r); return "" }
			l, err := ratelimit.New(redistest.Shared(t).Client(t), t.Name(), ratelimit.Options{Budget: 5 * time.Second})
			if err != nil {
				t.Fatal(err)
			}
			defer l.Close()
			limit, err := httplimit.New(l, test.options)
			if err != nil {
				t.Fatal(err)
			}
			r := httptest.NewRequest("GET", "/", nil)
			if r.RemoteAddr = test.from; test.header != "" {
				r.Header.Set(test.header, test.text)
			}
			limit(http.NotFoundHandler()).ServeHTTP(httptest.NewRecorder(), r)
			if got != test.want {
				t.Errorf("%q, want %q", got, test.want)
			}
		})
	}
}

// All clients behind an untrusted proxy share one quota, and the report is the only sign of it.
func TestAddress_UntrustedProxyIsReportedOnce(t *testing.T) {
	var log strings.Builder
	o := limits(ratelimit.PerSecond(1000))
	o.Logger = slog.New(slog.NewTextHandler(&log, nil))
	url := serve(t, redistest.Shared(t), ratelimit.FailOpen, o)
	get(t, url)
	if log.Len() > 0 {
		t.Errorf("without a proxy: %s", &log)
	}
	for range 3 {
		get(t, url, "X-Forwarded-For", "9.9.9.9")
	}
	if n := strings.Count(log.String(), "TrustedProxies"); n != 1 {
		t.Errorf("%d warnings: %s", n, &log)
	}

	// A handler calls Address directly, behind a trusted proxy that forwards no address.
	log.Reset()
	o = httplimit.Options{TrustedHops: 1, Logger: o.Logger}
	for range 3 {
		o.Address(httptest.NewRequest("GET", "/", nil))
	}
	if n := strings.Count(log.String(), "X-Forwarded-For"); n != 1 {
		t.Errorf("%d warnings: %s", n, &log)
	}
}

// TestMiddleware_NestedLimitsAreBothReported checks that nested middlewares both appear in the headers, and
// that a handler can reject a request with its own response or the default one.
func TestMiddleware_NestedLimitsAreBothReported(t *testing.T) {
	shared := redistest.Shared(t)
	l, err := ratelimit.New(shared.Client(t), "nested", ratelimit.Options{Namespace: shared.Prefix(t), Budget: 5 * time.Second})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	outer := limits(ratelimit.PerHour(3).Named("address"))
	outer.Refused = func(w http.ResponseWriter, _ *http.Request, decision ratelimit.Result) {
		http.Error(w, "slow down: "+decision.Limit.Name, http.StatusTeapot)
	}
	limit, err := httplimit.New(l, outer)
	if err != nil {
		t.Fatal(err)
	}
	server := httptest.NewServer(limit(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		decision, err := l.Allow(r.Context(), "account 7", ratelimit.PerHour(2).Named("account"))
		if err != nil {
			t.Error(err)
		}
		if httplimit.Answer(w, decision) {
			_, _ = io.WriteString(w, "ok")
		}
	})))
	defer server.Close()
	for i, want := range []int{200, 200, 429, 418} {
		r, body := get(t, server.URL)
		states, err := httpsfv.UnmarshalList(r.Header.Values("RateLimit"))
		if seen := len(states); r.StatusCode != want || err != nil || seen != 2 && want != 418 {
			t.Errorf("%d: status %d, want %d: %v, %v, %s", i, r.StatusCode, want, states, err, body)
		}
		if want >= 400 && r.Header.Get("Retry-After") == "" {
			t.Errorf("%d: no Retry-After", i)
		}
	}
}

func TestIdentity_HasADocumentedPrefix(t *testing.T) {
	limiter, err := ratelimit.NewLocal("http", ratelimit.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer limiter.Close()
	o := limits(ratelimit.PerHour(5))
	o.Identity = func(*http.Request) string { return "acme" }
	limit, err := httplimit.New(limiter, o)
	if err != nil {
		t.Fatal(err)
	}
	limit(http.NotFoundHandler()).ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/", nil))
	if r, err := limiter.Peek(t.Context(), "id:acme", o.Limits...); err != nil || r.Remaining != 4 {
		t.Errorf("%+v, %v", r, err)
	}
}
