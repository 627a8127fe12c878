package session_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/cachetest"
	"github.com/go-nearside/nearside/cache/session"
)

func TestMiddleware_OnlyTheWriterSkipsTheLocalTier(t *testing.T) {
	for name, respond := range map[string]func(http.ResponseWriter){
		"nothing":     func(http.ResponseWriter) {},
		"Write":       func(w http.ResponseWriter) { w.Write(nil) },
		"WriteHeader": func(w http.ResponseWriter) { w.WriteHeader(http.StatusSeeOther) },
		"Flush":       func(w http.ResponseWriter) { w.(http.Flusher).Flush() },
	} {
		synctest.Test(t, func(t *testing.T) {
			users, err := cache.New[int, string](cachetest.NewRedis(t).Open(cache.Config{}), "user", nil, cache.Policy{TTL: time.Hour})
			if err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			var result cache.Result[string]
			handler := session.Middleware(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.Method == http.MethodPut {
					users.Set(r.Context(), 1, "Ada")
				}
				result, _ = users.GetResult(r.Context(), 1)
				respond(w)
			}))
			request := func(method, header, value string, want cache.Tier) *http.Response {
				w, r := httptest.NewRecorder(), httptest.NewRequest(method, "/", nil)
				r.Header.Set(header, value)
				handler.ServeHTTP(w, r)
				if hasCookie := len(w.Result().Cookies()) == 1; result.Tier != want || hasCookie != (method == http.MethodPut) {
					t.Fatalf("%s: %s with %s %q: tier %v, header %v", name, method, header, value, result.Tier, w.Result().Header)
				}
				return w.Result()
			}
			written := request("PUT", "Cookie", "", cache.TierRedis)
			token := written.Header.Get(session.Header)
			time.Sleep(users.Client().Config().DegradedTTL)
			request("GET", session.Header, token, cache.TierRedis)
			request("GET", "Cookie", session.Cookie+"="+written.Cookies()[0].Value, cache.TierRedis)
			for _, other := range []string{"", "-1", "x", strings.Repeat("9", 99)} {
				request("GET", session.Header, other, cache.TierLocal)
			}
			time.Sleep(5 * time.Second)
			request("GET", session.Header, token, cache.TierLocal)
		})
	}
}

func TestToken_ReachesAJob(t *testing.T) {
	users, err := cache.New[int, string](cachetest.NewRedis(t).Open(cache.Config{}), "user", nil, cache.Policy{TTL: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	ctx := session.Resume(t.Context(), "")
	users.Invalidate(ctx, 1)
	var job struct{ Session string }
	req := httptest.NewRequest("GET", "/", nil)

	req.Header.Set(session.Header, session.Token(ctx))      // to a service that uses the middleware
	job.Session = session.Token(ctx)                        // when enqueuing a job
	ctx = session.Resume(context.Background(), job.Session) // in the worker

	if token := session.Token(ctx); token == "" || token != req.Header.Get(session.Header) {
		t.Errorf("token %q, header %v", token, req.Header)
	}
}

func TestToken_IsForwardedToALoader(t *testing.T) {
	tokens, err := cache.New(cachetest.NewRedis(t).Open(cache.Config{}), "token",
		cache.Single(func(ctx context.Context, _ int) (string, error) { return session.Token(ctx), nil }), cache.Policy{TTL: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	ctx := session.Resume(t.Context(), "")
	tokens.Invalidate(ctx, 1)
	if got, err := tokens.Get(ctx, 1); got == "" || got != session.Token(ctx) || err != nil {
		t.Errorf("the loader has the token %q, want %q: %v", got, session.Token(ctx), err)
	}
}

func TestResume_JobOfATransactionSeesItsCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, row := cachetest.NewRedis(t), "old"
		open := func() *cache.Cache[int, string] {
			users, err := cache.New(server.Open(cache.Config{}), "user", cache.Single(func(context.Context, int) (string, error) { return row, nil }), cache.Policy{TTL: 24 * time.Hour})
			if err != nil {
				t.Fatal(err)
			}
			return users
		}
		writer, worker := open(), open()
		expect := func(what string, ctx context.Context, want string, tier cache.Tier) {
			t.Helper()
			if r, err := worker.GetResult(ctx, 1); r.Value != want || r.Tier != tier || err != nil {
				t.Errorf("%s: %q from %v, %v; want %q from %v", what, r.Value, r.Tier, err, want, tier)
			}
			synctest.Wait()
		}
		expect("first read", t.Context(), "old", cache.TierLoader)

		tx, finish := cache.InTx(t.Context())
		token := session.Token(tx) // before the transaction has collected anything
		writer.Invalidate(tx, 1)
		time.Sleep(30 * time.Second)
		row = "new"
		job := session.Resume(t.Context(), token)
		expect("job before finish", job, "new", cache.TierLoader)
		if r, err := worker.GetResult(job, 1); r.Why != cache.WhyDirect || err != nil {
			t.Errorf("the job's read: %+v, %v", r, err)
		}
		time.Sleep(4 * time.Second)
		next := session.Resume(t.Context(), session.Token(job))
		expect("job of that job", next, "new", cache.TierLoader)
		inherited := session.Token(next)
		request := httptest.NewRequest("GET", "/", nil)
		request.Header.Set(session.Header, token)
		session.Middleware(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			expect("untrusted client", r.Context(), "old", cache.TierLocal)
		})).ServeHTTP(httptest.NewRecorder(), request)

		if err := finish(); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * time.Second)
		expect("job after finish", job, "new", cache.TierLoader)
		expect("job after finish, again", job, "new", cache.TierRedis)
		expect("third job of the chain", session.Resume(t.Context(), inherited), "new", cache.TierRedis)
		time.Sleep(10 * time.Second)
		expect("long job", job, "new", cache.TierLocal)
		writer.Client().Close() // an hour of heartbeats would take half a minute to simulate
		worker.Client().Close()
		time.Sleep(time.Hour)
		worker = open()
		expect("read without a token", t.Context(), "new", cache.TierRedis)
		expect("second read without a token", t.Context(), "new", cache.TierLocal)
		expect("late job", session.Resume(t.Context(), token), "new", cache.TierLocal)
	})
}

func TestNewMiddleware_SetsTheCookieAttributes(t *testing.T) {
	users, err := cache.New[int, string](cachetest.NewRedis(t).Open(cache.Config{}), "user", nil, cache.Policy{TTL: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		options     session.Options
		proto, want string
	}{
		{session.Options{}, "", "nearside_session; Path=/; HttpOnly; SameSite=Lax"},
		{session.Options{}, "https, http", "nearside_session; Path=/; HttpOnly; Secure; SameSite=Lax"},
		{session.Options{CookieName: "s", Domain: "example.com", Path: "/app", Secure: true, SameSite: http.SameSiteNoneMode, Partitioned: true}, "",
			"s; Path=/app; Domain=example.com; HttpOnly; Secure; SameSite=None; Partitioned"},
		{session.Options{NoCookie: true}, "", ""},
	} {
		middleware, err := session.NewMiddleware(c.options)
		if err != nil {
			t.Fatal(err)
		}
		w, r := httptest.NewRecorder(), httptest.NewRequest("PUT", "/", nil)
		r.Header.Set("X-Forwarded-Proto", c.proto)
		middleware(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { users.Invalidate(r.Context(), 1) })).ServeHTTP(w, r)
		token := w.Header().Get(session.Header)
		if got := regexp.MustCompile("="+token+`|; Max-Age=\d+`).ReplaceAllString(w.Header().Get("Set-Cookie"), ""); got != c.want || token == "" {
			t.Errorf("%+v: cookie %q and token %q, want %q", c.options, got, token, c.want)
		}
		for _, cookie := range w.Result().Cookies() {
			r.AddCookie(cookie)
			middleware(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
				if got := session.Token(r.Context()); got != token {
					t.Errorf("%+v: the cookie resumes the token %q, want %q", c.options, got, token)
				}
			})).ServeHTTP(httptest.NewRecorder(), r)
		}
	}
}

func TestNewMiddleware_RejectsCookiesThatWouldBeDropped(t *testing.T) {
	for _, options := range []session.Options{
		{CookieName: "a b"}, {CookieName: "__Secure-s"}, {CookieName: "__Host-s", Secure: true, Domain: "example.com"}, {Domain: "https://example.com"},
		{Path: "app"}, {Path: "/a;b"}, {SameSite: 9}, {SameSite: http.SameSiteNoneMode}, {Partitioned: true}, {NoCookie: true, Secure: true},
	} {
		_, err := session.NewMiddleware(options)
		if _, ok := errors.AsType[*cache.ConfigError](err); !ok {
			t.Errorf("%+v: %v", options, err)
		}
	}
}
