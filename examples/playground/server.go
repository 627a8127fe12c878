package main

import (
	"context"
	"embed"
	"encoding/json"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"sync"
	"time"
)

//go:embed page
var page embed.FS

// hub broadcasts snapshots. Taking one resets the counters, so all watchers must share it.
type hub struct {
	mu       sync.Mutex
	watchers map[chan []byte]struct{} // guarded by mu
}

func newServer(w *world) http.Handler {
	h := &hub{watchers: map[chan []byte]struct{}{}}
	mux := http.NewServeMux()
	files, err := fs.Sub(page, "page")
	if err != nil {
		panic(err) // page is embedded
	}
	mux.Handle("GET /", http.FileServerFS(files))
	mux.HandleFunc("GET /events", func(rw http.ResponseWriter, r *http.Request) { h.stream(rw, r) })
	mux.HandleFunc("POST /switch/{what}/{state}", func(rw http.ResponseWriter, r *http.Request) {
		if err := w.flip(r.Context(), r.PathValue("what"), r.PathValue("state")); err != nil {
			http.Error(rw, err.Error(), http.StatusBadRequest)
			return
		}
		rw.WriteHeader(http.StatusNoContent)
	})
	w.work.Go(func() { h.run(w) })
	return localOnly(mux)
}

// localOnly rejects requests that other sites make through a browser.
func localOnly(next http.Handler) http.Handler {
	return http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		host, _, err := net.SplitHostPort(r.Host)
		if err != nil || host != "localhost" && host != "127.0.0.1" || r.Header.Get("Sec-Fetch-Site") == "cross-site" {
			http.Error(rw, "this page is served to localhost only", http.StatusForbidden)
			return
		}
		next.ServeHTTP(rw, r)
	})
}

// flip applies a switch of the page.
func (w *world) flip(ctx context.Context, what, state string) error {
	switch what + " " + state {
	case "redis " + redisOK, "redis " + redisRefuses, "redis " + redisSlow, "redis " + redisHangs:
		w.proxy.set(state)
	case "bus ok", "bus cut":
		w.mu.Lock()
		w.busCut = state == "cut"
		w.mu.Unlock()
		w.proxy.cutBus(state == "cut")
	case "database " + databaseOK, "database " + databaseSlow, "database " + databaseDead:
		w.mu.Lock()
		w.database = state
		w.mu.Unlock()
		for _, s := range w.sides {
			s.db.set(state)
		}
	case "writes ok", "writes forgetful":
		for _, s := range w.sides {
			s.forgetful.Store(state != "ok")
		}
	case "stale " + staleNever, "stale " + staleDatabase, "stale " + staleRedis:
		return w.serveStale(ctx, state)
	case "failover now":
		return w.failover()
	default:
		return fmt.Errorf("unknown switch %q or value %q", what, state)
	}
	return nil
}

// run takes a snapshot twice a second until the world is closed.
func (h *hub) run(w *world) {
	ticker := time.NewTicker(500 * time.Millisecond)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
		case <-w.ctx.Done():
			return
		}
		text, err := json.Marshal(w.snapshot())
		if err != nil {
			continue // cannot happen for this type
		}
		h.mu.Lock()
		for watcher := range h.watchers {
			select {
			case watcher <- text:
			default: // a slow watcher skips this snapshot
			}
		}
		h.mu.Unlock()
	}
}

// stream sends the snapshots as server-sent events.
func (h *hub) stream(rw http.ResponseWriter, r *http.Request) {
	rw.Header().Set("Content-Type", "text/event-stream")
	rw.Header().Set("Cache-Control", "no-store")
	texts := make(chan []byte, 1)
	h.mu.Lock()
	h.watchers[texts] = struct{}{}
	h.mu.Unlock()
	defer func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		delete(h.watchers, texts)
	}()
	flush := http.NewResponseController(rw)
	for {
		select {
		case text := <-texts:
			if _, err := fmt.Fprintf(rw, "data: %s\n\n", text); err != nil || flush.Flush() != nil {
				return
			}
		case <-r.Context().Done():
			return
		}
	}
}
