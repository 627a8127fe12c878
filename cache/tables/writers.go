package tables

import (
	"maps"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearside/nearside/cache/internal/callstack"
)

// writers knows whether the handler of a request that writes may be running. Middleware such as http.TimeoutHandler runs it in
// another goroutine, which continues after the request has timed out. Nothing shows when that goroutine ends.
type writers struct {
	running  atomic.Int64
	timedOut atomic.Pointer[time.Time] // when a request last timed out, or nil
	reported atomic.Bool               // since then

	mu         sync.RWMutex
	goroutines map[uint64]time.Time // guarded by mu; when a request timed out, by the number of its goroutine
}

const (
	// anyCallerFor is how long after a timeout any goroutine may belong to the handler.
	anyCallerFor = 10 * time.Second
	// childrenFor is that time for the goroutines that the request has started. Recognizing them makes a hit over ten times slower.
	childrenFor = 10 * time.Minute
	// maxTimedOut is the number of goroutines that are remembered.
	maxTimedOut = 10_000
)

func (w *writers) begin() { w.running.Add(1) }

// end must be called in the goroutine of the request.
func (w *writers) end(timedOut bool) {
	defer w.running.Add(-1)
	if !timedOut {
		return
	}
	goroutine := callstack.Goroutine()
	now := time.Now()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.timedOut.Store(&now)
	w.reported.Store(false)
	if len(w.goroutines) == maxTimedOut {
		maps.DeleteFunc(w.goroutines, func(_ uint64, at time.Time) bool { return now.Sub(at) >= childrenFor })
	}
	if len(w.goroutines) < maxTimedOut {
		w.goroutines[goroutine] = now
	}
}

func (w *writers) timedOutWithin(d time.Duration) bool {
	at := w.timedOut.Load()
	return at != nil && time.Since(*at) < d
}

// idle reports whether no goroutine can belong to a writer.
func (w *writers) idle() bool { return w.running.Load() == 0 && !w.timedOutWithin(childrenFor) }

// mayBeRunning reports whether any goroutine may belong to a writer.
func (w *writers) mayBeRunning() bool { return w.running.Load() > 0 || w.timedOutWithin(anyCallerFor) }

// abandonedCaller reports whether a request that has timed out has started the calling goroutine.
func (w *writers) abandonedCaller() bool {
	if !w.timedOutWithin(childrenFor) {
		return false
	}
	parent := callstack.Parent()
	w.mu.RLock()
	defer w.mu.RUnlock()
	at, known := w.goroutines[parent]
	return known && time.Since(at) < childrenFor
}

// reportTimeout is called for a call that may get a cached result. Only the parent of its goroutine is known, so it may still
// descend from an abandoned handler.
func (s *Set) reportTimeout() {
	if !s.writers.timedOutWithin(childrenFor) {
		return
	}
	if reported := s.writers.reported.Swap(true); !reported {
		s.problems.report(topic{kind: "timeout"},
			"a request that writes may have timed out, and wrapped functions are called without the context of a request",
			"if middleware has left the handler running, a goroutine of that handler can get a cached row and save old values",
			"if http.TimeoutHandler or similar middleware is inside Set.Middleware, move it outside; otherwise nothing")
	}
}

const (
	// statusClientClosed is what some middleware sends once the client has left.
	statusClientClosed = 499
	// minTimeout tells a timeout from a handler that refuses a request with the same status, as during maintenance.
	minTimeout = 50 * time.Millisecond
)

// isTimeout reports whether timeout middleware may have sent a status, some time after a request began.
func isTimeout(r *http.Request, status int, after time.Duration) bool {
	switch status {
	case http.StatusRequestTimeout, statusClientClosed, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		return after >= minTimeout || r.Context().Err() != nil
	}
	return false
}
