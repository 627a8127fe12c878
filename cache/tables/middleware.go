package tables

import (
	"context"
	"net/http"
	"strconv"
	"time"

	"github.com/go-nearside/nearside/cache/internal/callstack"
	"github.com/go-nearside/nearside/internal/respond"
)

// Middleware lets each client read its own writes on every instance, without cookies. Put it outside all handlers and
// middleware that call wrapped functions or write, but inside http.TimeoutHandler.
//
// Each request begins with one round trip to Redis, which concurrent requests share.
//
// If its method is not GET, HEAD or OPTIONS, the wrapped functions that are called in its goroutine or with its context read
// the database. While its handler runs, so do the calls in any goroutine that has neither the stack nor the context of a request,
// because the handler may have started it. That continues for a while after a timeout, which also closes an HTTP/1 connection.
//
// The response of such a request is held back until the handler has returned and [Set.Sync] has finished. One that is flushed or
// exceeds 64 KiB waits at that point too, but the client may then receive all of it before the handler's later writes are visible.
func (s *Set) Middleware(next http.Handler) http.Handler { return s.MiddlewareWith(next, nil) }

// MiddlewareWith is [Set.Middleware] for a service whose methods do not show which requests only read, as with Connect, GraphQL or
// JSON-RPC. onlyReads decides that for every request, including a GET, and must leave its body readable. If it is nil, the method decides.
func (s *Set) MiddlewareWith(next http.Handler, onlyReads func(*http.Request) bool) http.Handler {
	if onlyReads == nil {
		onlyReads = hasSafeMethod
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		t := s.trust.Load()
		if t == nil {
			next.ServeHTTP(w, r)
			return
		}
		t.refresh()
		if onlyReads(r) {
			callstack.Read(func() { next.ServeHTTP(w, r) })
			return
		}

		held := &heldResponse{trust: t, request: r, began: time.Now()}
		held.Writer = respond.Writer{ResponseWriter: w, Owner: held}
		defer held.finish() // also after a panic, which may follow a write
		s.writers.begin()
		defer func() { s.writers.end(held.timedOut) }()
		ctx := context.WithValue(r.Context(), writerKey{}, true)
		callstack.Direct(func() { respond.ServeWith(ctx, next, held, r) })
	})
}

func hasSafeMethod(r *http.Request) bool {
	return r.Method == http.MethodGet || r.Method == http.MethodHead || r.Method == http.MethodOptions
}

const maxHeld = 64 << 10

// heldResponse keeps the body until the request's writes are visible. A server sends the header only with the body.
type heldResponse struct {
	respond.Writer
	trust    *trust
	request  *http.Request
	began    time.Time
	body     []byte
	room     int // the length of the body that can be held, once there is a status
	status   int // 0 until a final one is written
	timedOut bool
	released bool
}

func (w *heldResponse) WriteHeader(status int) {
	if w.status == 0 && status >= http.StatusOK {
		w.status = status
		w.room = roomFor(status, w.Header())
		w.timedOut = isTimeout(w.request, status, time.Since(w.began))
		if w.timedOut && w.request.ProtoMajor == 1 {
			w.Header().Set("Connection", "close") // its later requests would have the same goroutine; see writers.abandonedCaller
		}
	}
	w.ResponseWriter.WriteHeader(status)
}

// roomFor returns how much of a body can be held. The server refuses a write that exceeds the declared length, and would refuse
// the earlier ones too if they were part of it.
func roomFor(status int, header http.Header) int {
	if status == http.StatusNoContent || status == http.StatusNotModified {
		return 0
	}
	declared, err := strconv.Atoi(header.Get("Content-Length"))
	if err != nil || declared < 0 {
		return maxHeld
	}
	return min(declared, maxHeld)
}

func (w *heldResponse) Write(data []byte) (int, error) {
	if w.status == 0 && !w.released {
		w.WriteHeader(http.StatusOK) // as Write would, so that later changes have no effect
	}
	if w.released || len(w.body)+len(data) > w.room {
		w.BeforeSend()
		return w.ResponseWriter.Write(data)
	}
	w.body = append(w.body, data...)
	return len(data), nil
}

func (w *heldResponse) BeforeSend() {
	if !w.released {
		w.finish()
	}
}

func (w *heldResponse) finish() {
	_ = w.trust.publishWrites(context.Background()) // the monitor reports an outage, and the response must go out anyway
	w.released = true
	if len(w.body) > 0 {
		_, _ = w.ResponseWriter.Write(w.body) // a later Write fails too
		w.body = nil
	}
}
