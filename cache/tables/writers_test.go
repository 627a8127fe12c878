package tables_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
)

// http.TimeoutHandler returns while its handler is still running.
func TestMiddleware_AnAbandonedWriterStillReadsTheDatabase(t *testing.T) {
	direct := func(f func()) { f() }
	for name, test := range map[string]struct {
		handler, client, work time.Duration
		run                   func(func())
	}{
		"timeout":              {time.Second, time.Hour, 5 * time.Second, direct},
		"disconnect":           {time.Hour, time.Second, 5 * time.Second, direct},
		"an early disconnect":  {time.Hour, time.Millisecond, 5 * time.Second, direct},
		"in another goroutine": {time.Second, time.Hour, 5 * time.Second, inGoroutine},
		"a minute later":       {time.Second, time.Hour, time.Minute, direct},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				in := w.instance()
				w.caches(in)
				seen := make(chan int)
				handler := http.TimeoutHandler(handle(func(context.Context) {
					time.Sleep(test.work)
					test.run(func() {
						u, _ := in.byID(context.Background(), 1)
						seen <- u.SeenAt
					})
				}), test.handler, "")
				w.write(1, &user{ID: 1, Team: 7, Name: "ada", SeenAt: 1})
				ctx, cancel := context.WithTimeout(t.Context(), test.client)
				defer cancel()
				in.Middleware(handler).ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, "PUT", "/", nil))
				if <-seen != 1 {
					t.Error("the handler got the cached row")
				}
				time.Sleep(6 * time.Second)
				if n := w.counting(func() { nameOf(context.Background(), in) }); n != 0 {
					t.Errorf("%d queries after ten seconds", n)
				}
			})
		})
	}
}

func TestMiddleware_InsideTimeoutHandlerCoversAWriterUntilItReturns(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		in := w.instance()
		w.caches(in)
		serve := func(method string, f func()) {
			handler := http.TimeoutHandler(in.Middleware(handle(func(context.Context) { f() })), time.Second, "")
			handler.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(method, "/", nil))
		}
		w.write(1, &user{ID: 1, Team: 7, Name: "ada", SeenAt: 1})
		seen := make(chan int)
		serve("PUT", func() {
			time.Sleep(time.Minute)
			inGoroutine(func() {
				u, _ := in.byID(context.Background(), 1)
				seen <- u.SeenAt
			})
		})
		if n := w.counting(func() { serve("GET", func() { nameOf(context.Background(), in) }) }); n != 0 {
			t.Errorf("a later GET has made %d queries", n)
		}
		if <-seen != 1 {
			t.Error("the handler got the cached row")
		}
	})
}

func TestMiddleware_JobsStayCachedAfterAClientHasLeft(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		in := w.instance()
		w.caches(in)
		ctx, leave := context.WithCancel(t.Context())
		in.Middleware(handle(func(context.Context) { leave() })).ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, "POST", "/", nil))
		if n := w.counting(func() { inGoroutine(func() { nameOf(context.Background(), in) }) }); n != 0 {
			t.Errorf("%d queries", n)
		}
	})
}

// withDeadline is like http.TimeoutHandler with another status and an error page.
func withDeadline(status int, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		go next.ServeHTTP(httptest.NewRecorder(), r)
		time.Sleep(time.Second)
		errorPage(status).ServeHTTP(w, r)
	})
}

func errorPage(status int) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "try later", status) })
}

func TestMiddleware_RecognizesOtherMiddlewareThatAbandonsAWriter(t *testing.T) {
	type tenantKey struct{}
	for _, status := range []int{408, 499, 503, 504} {
		t.Run(fmt.Sprint(status), func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				in := w.instance()
				w.caches(in)
				w.write(1, &user{ID: 1, Team: 7, Name: "ada", SeenAt: 1})
				seen := make(chan int)
				in.serve("PUT", withDeadline(status, handle(func(context.Context) {
					time.Sleep(time.Minute)
					u, _ := in.byID(context.WithValue(context.Background(), tenantKey{}, 1), 1)
					seen <- u.SeenAt
				})).ServeHTTP)
				if <-seen != 1 {
					t.Error("the handler got the cached row")
				}
				if got := findings(in.Set); got != "[]" {
					t.Error(got)
				}
			})
		})
	}
}

func TestMiddleware_ReportsThatAGoroutineOfAnAbandonedWriterMayGetCachedResults(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		in := w.instance()
		w.caches(in)
		for range 2 {
			done := make(chan struct{})
			in.serve("PUT", http.TimeoutHandler(handle(func(context.Context) {
				defer close(done)
				time.Sleep(time.Minute)
				inGoroutine(func() { nameOf(context.Background(), in) })
			}), time.Second, "").ServeHTTP)
			in.name()
			if got := findings(in.Set); got != "[]" {
				t.Errorf("before a call without a request: %s", got)
			}
			<-done
			if got := findings(in.Set); !strings.Contains(got, "a request that writes may have timed out") {
				t.Errorf("got %s", got)
			}
			time.Sleep(10 * time.Minute)
		}
	})
}

func TestMiddleware_JobsStayCachedAfterAHandlerIsUnavailable(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		in := w.instance()
		w.caches(in)
		for _, status := range []int{408, 503, 504} {
			response := in.serve("POST", http.TimeoutHandler(errorPage(status), time.Minute, "").ServeHTTP)
			n := w.counting(func() { inGoroutine(func() { nameOf(context.Background(), in) }) })
			if n != 0 || findings(in.Set) != "[]" || response.Header().Get("Connection") != "" {
				t.Errorf("after %d: %d queries, the findings %s, and the header %v", status, n, findings(in.Set), response.Header())
			}
		}
	})
}

// The requests of an HTTP/1 connection share a goroutine, so the handlers of later GETs were taken for the abandoned one.
func TestMiddleware_LaterRequestsOfAClientAreCachedAfterItsWriteWasAbandoned(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		in := w.instance()
		w.caches(in)
		routes := http.NewServeMux()
		routes.Handle("PUT /", handle(func(context.Context) { time.Sleep(2 * time.Second) }))
		routes.Handle("GET /", handle(func(context.Context) { nameOf(context.Background(), in) }))
		client := serveInMemory(t, in.Middleware(http.TimeoutHandler(routes, time.Second, "")))
		send := func(method string, want int) {
			request, err := http.NewRequestWithContext(t.Context(), method, "http://service/", nil)
			must(t, err)
			response, err := client.Do(request)
			must(t, err)
			defer response.Body.Close()
			if _, err := io.ReadAll(response.Body); err != nil || response.StatusCode != want {
				t.Errorf("%s: %s, %v", method, response.Status, err)
			}
		}
		send("PUT", http.StatusServiceUnavailable)
		time.Sleep(10 * time.Second)
		if n := w.counting(func() { send("GET", http.StatusOK) }); n != 0 {
			t.Errorf("%d queries", n)
		}
	})
}

// serveInMemory runs a server in fake time, and returns its client.
func serveInMemory(t *testing.T, handler http.Handler) *http.Client {
	pipes := make(pipeListener)
	server := &http.Server{Handler: handler}
	go server.Serve(pipes)
	t.Cleanup(func() { server.Close() })
	return &http.Client{Transport: &http.Transport{DialContext: pipes.dial}}
}

type pipeListener chan net.Conn

func (l pipeListener) dial(context.Context, string, string) (net.Conn, error) {
	client, server := net.Pipe()
	l <- server
	return client, nil
}

func (l pipeListener) Accept() (net.Conn, error) {
	if conn, open := <-l; open {
		return conn, nil
	}
	return nil, net.ErrClosed
}

func (l pipeListener) Close() error {
	close(l)
	return nil
}

func (l pipeListener) Addr() net.Addr { return &net.UnixAddr{} }
