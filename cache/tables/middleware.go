package tables

import (
	"context"
	"net/http"
	"strconv"
	"strings"

	"github.com/go-nearside/nearside/cache/internal/caller"
	"github.com/go-nearside/nearside/internal/respond"
)

// Middleware lets each client read its own writes on every instance, without cookies. Put it outside all handlers and
// middleware that call wrapped functions or write.
//
// Each request begins with one round trip to Redis, which concurrent requests share.
//
// Only a request that reads gets cached results: with its context, in its goroutine and in those that it starts, until its handler
// returns. That is one whose method is GET, HEAD or OPTIONS, unless it opens a WebSocket.
//
// The response of any other request is held back until the handler has returned and [Set.Sync] has finished. One that is flushed or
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
			caller.Run(r.Context(), caller.Reader, func(ctx context.Context) { respond.ServeWith(ctx, next, w, r) })
			return
		}

		held := &heldResponse{trust: t}
		held.Writer = respond.Writer{ResponseWriter: w, Owner: held}
		defer held.finish() // also after a panic, which may follow a write
		caller.Run(r.Context(), caller.Writer, func(ctx context.Context) { respond.ServeWith(ctx, next, held, r) })
	})
}

func hasSafeMethod(r *http.Request) bool {
	if strings.Contains(strings.ToLower(r.Header.Get("Upgrade")), "websocket") { // its messages may write
		return false
	}
	return r.Method == http.MethodGet || r.Method == http.MethodHead || r.Method == http.MethodOptions
}

const maxHeld = 64 << 10

// heldResponse keeps the body until the request's writes are visible. A server sends the header only with the body.
type heldResponse struct {
	respond.Writer
	trust    *trust
	body     []byte
	room     int // the length of the body that can be held, once there is a status
	status   int // 0 until a final one is written
	released bool
}

func (w *heldResponse) WriteHeader(status int) {
	if w.status == 0 && status >= http.StatusOK {
		w.status = status
		w.room = roomFor(status, w.Header())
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
