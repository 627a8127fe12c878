package tables_test

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/session"
	"github.com/go-nearside/nearside/cache/tables"
	"github.com/go-nearside/nearside/invalidation/feed"
)

func TestMiddleware_UnsafeMethodsReadTheDatabaseAndWaitForTheFeed(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		in := w.instance()
		w.caches(in)
		for method, want := range map[string]int64{"GET": 0, "HEAD": 0, "OPTIONS": 0, "POST": 1, "PUT": 1, "PATCH": 1, "DELETE": 1, "MOVE": 1} {
			for how, call := range map[string]func(context.Context){
				"with the context":     func(ctx context.Context) { _, _ = in.byID(ctx, 1) },
				"without it":           func(context.Context) { _, _ = in.byID(context.Background(), 1) },
				"in another goroutine": func(ctx context.Context) { inGoroutine(func() { _, _ = in.byID(ctx, 1) }) },
			} {
				ends := w.log.Ends.Load()
				queries := w.counting(func() { in.serve(method, func(_ http.ResponseWriter, r *http.Request) { call(r.Context()) }) })
				if waits := w.log.Ends.Load() - ends; queries != want || waits != want {
					t.Errorf("%s %s: %d queries and %d waits", method, how, queries, waits)
				}
			}
		}
	})
}

func TestMiddleware_LetsTheServerRemoveUploadedFiles(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		parse := http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { must(t, r.ParseMultipartForm(1<<20)) })
		for _, handler := range []http.Handler{w.instance().Middleware(parse), session.Middleware(parse)} {
			r := httptest.NewRequest("POST", "/", strings.NewReader("--end--\r\n"))
			r.Header.Set("Content-Type", "multipart/form-data; boundary=end")
			handler.ServeHTTP(httptest.NewRecorder(), r)
			if r.MultipartForm == nil {
				t.Error("the server's request lacks the form")
			}
		}
	})
}

// watchedResponse calls sent before the first byte could reach a client.
type watchedResponse struct {
	*httptest.ResponseRecorder
	sent func()
}

func (w watchedResponse) Write(data []byte) (int, error) {
	w.sent()
	return w.ResponseRecorder.Write(data)
}

func (w watchedResponse) Flush() { w.sent() }

func TestMiddleware_SendsNothingBeforeTheWritesAreVisible(t *testing.T) {
	large := strings.Repeat("x", 100<<10)
	for name, test := range map[string]struct {
		handle func(w http.ResponseWriter, write func())
		body   string
	}{
		"write after the body": {func(w http.ResponseWriter, write func()) { io.WriteString(w, "ok"); w.WriteHeader(500); write() }, "ok"},
		"large body":           {func(w http.ResponseWriter, write func()) { io.WriteString(w, "a"); write(); io.WriteString(w, large) }, "a" + large},
		"flush":                {func(w http.ResponseWriter, write func()) { write(); w.(http.Flusher).Flush(); io.WriteString(w, "ok") }, "ok"},
		"panic":                {func(w http.ResponseWriter, write func()) { io.WriteString(w, "ok"); write(); panic("handler") }, "ok"},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				other, in := w.instance(), w.instance()
				w.caches(other)
				w.log.Freeze(true)
				time.AfterFunc(300*time.Millisecond, func() { w.log.Freeze(false) })
				response := watchedResponse{httptest.NewRecorder(), func() {
					next := make(chan string)
					go func() { next <- other.name() }() // in the handler's goroutine, it would read the database
					if got := <-next; got != "eve" {
						t.Errorf("the next request gets %q", got)
					}
				}}
				defer func() {
					if panicked := recover() != nil; panicked != (name == "panic") || response.Code != 200 || response.Body.String() != test.body {
						t.Errorf("got %d %.20q, panicked = %t", response.Code, response.Body, panicked)
					}
				}()
				handler := http.HandlerFunc(func(out http.ResponseWriter, _ *http.Request) { test.handle(out, func() { w.rename("eve") }) })
				in.Middleware(handler).ServeHTTP(response, httptest.NewRequest("POST", "/", nil))
			})
		})
	}
}

// No instance can know yet that the feed has stopped.
func TestSync_MakesAllInstancesCallThroughIfTheFeedDoesNotAnswer(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		a, b := w.instance(), w.instance()
		w.caches(b)
		_, _ = b.byName("bob")
		w.log.Freeze(true)
		first := a.post(func() { w.rename("eve") })
		second := a.post(func() { w.rename("fay") })
		if got := b.name(); got != "fay" || first != time.Second || second != 0 {
			t.Errorf("got %q after waits of %v and %v", got, first, second)
		}

		if time.Sleep(2 * time.Second); b.name() != "fay" {
			t.Error("caching has resumed without the feed")
		}

		w.log.Freeze(false)
		time.Sleep(time.Second)
		if n := w.counting(func() { _, _ = b.byName("bob") }); n != 0 || !w.caches(b) {
			t.Errorf("an unchanged row took %d queries after the recovery", n)
		}
	})
}

// topic is a source that cannot be waited for.
type topic struct{}

func (topic) Stream(ctx context.Context, to *feed.Sink) error {
	to.Report(feed.Progress{Active: true, CaughtUp: true})
	<-ctx.Done()
	return nil
}

func TestSync_IsUnsupportedWithoutTheEndOfTheLog(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		in := w.declare(cache.Config{})
		f, err := feed.New(topic{}, feed.Config{Name: "topic", Logger: slog.New(slog.DiscardHandler)})
		must(t, err)
		must(t, in.Start(t.Context(), f))
		if err := in.Sync(t.Context()); !errors.Is(err, errors.ErrUnsupported) || in.post(synctest.Wait) != 0 || !w.caches(in) {
			t.Errorf("got %v", err)
		}
	})
}

// An instance that had just started did not wait for Redis, so the next request could overtake its invalidation.
func TestSync_WaitsForRedisWhileOnlyTheBusIsDown(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		in := w.instance()
		w.redis.Mute()
		synctest.Wait()
		must(t, in.Sync(t.Context()))

		w.redis.Down()
		time.Sleep(5 * time.Second)
		if err := in.Sync(t.Context()); !errors.Is(err, cache.ErrUnconfirmed) {
			t.Errorf("without Redis: %v", err)
		}
	})
}

func TestMiddleware_KeepsTheRouteForOuterMiddleware(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		const pattern = "/users/{id}/{rest...}"
		mux := http.NewServeMux()
		mux.HandleFunc(pattern, func(_ http.ResponseWriter, r *http.Request) { must(t, r.ParseForm()) })
		for _, handler := range []http.Handler{w.instance().Middleware(mux), session.Middleware(mux)} {
			for _, method := range []string{"GET", "POST"} {
				r := httptest.NewRequest(method, "/users/7/a/b?q=1", nil)
				handler.ServeHTTP(httptest.NewRecorder(), r)
				if r.Pattern != pattern || r.PathValue("id") != "7" || r.PathValue("rest") != "a/b" || r.Form.Get("q") != "1" {
					t.Errorf("%s: got %q with the id %q and the form %v", method, r.Pattern, r.PathValue("id"), r.Form)
				}
			}
		}
	})
}

// The held body became one write, all of which the server refused.
func TestMiddleware_RefusesOnlyTheWritesThatTheServerWould(t *testing.T) {
	client, err := cache.OpenLocal(cache.Config{})
	must(t, err)
	defer client.Close()
	set, err := tables.New(client)
	must(t, err)
	defer set.Close()
	must(t, set.Start(t.Context(), nil))

	for status, test := range map[int]struct {
		body string
		err  error
	}{200: {"ok", http.ErrContentLength}, 204: {"", http.ErrBodyNotAllowed}} {
		excess := make(chan error, 1)
		server := httptest.NewServer(set.Middleware(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Length", "2")
			w.WriteHeader(status)
			io.WriteString(w, test.body)
			_, err := io.WriteString(w, "\n\n\n")
			excess <- err
		})))
		defer server.Close()
		response, err := server.Client().Post(server.URL, "", nil)
		must(t, err)
		defer response.Body.Close()
		body, err := io.ReadAll(response.Body)
		if refused := <-excess; string(body) != test.body || err != nil || refused != test.err {
			t.Errorf("%d: got %q, %v, and the handler %v", status, body, err, refused)
		}
	}
}
