package cache

import (
	"cmp"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearside/nearside/internal/outage"
	"github.com/go-nearside/nearside/internal/transport"
)

// Outages are logged when they begin and end. Errors that need an operator are logged once, with
// advice. All other Redis errors are only counted.

// redisHealth counts and explains the Redis errors of a client.
type redisHealth struct {
	log        *slog.Logger
	read       transport.Calls // nil under OpenLocal
	readBudget time.Duration

	errors  [transport.NumClasses]atomic.Uint64
	warned  sync.Map // the subjects of one-time warnings
	dropped droppedConnections

	// Only the monitor uses these, through logOutages.
	down, full                outage.Tracker
	loads, fills, outOfMemory uint64 // earlier readings of the counters
}

// logOutages logs changes in the state of Redis since its last call. refusal is that of store.Redis.
func (h *redisHealth) logOutages(caches []*core, refusal error) {
	var loads, fills uint64
	for _, cache := range caches {
		loads += cache.Counters.Degraded.Load()
		fills += cache.Counters.Fills.Load()
	}
	switch {
	case refusal != nil:
		if h.down.Fail() {
			h.log.Warn("nearside: reads do not use Redis because it refuses writes and cannot take invalidations; Policy.Fallback applies: "+
				refusalRemedy(refusal), "error", refusal)
		}
	case h.read.OpenBreakers() > 0:
		if h.down.Fail() {
			h.log.Warn("nearside: reads do not use Redis because the circuit breaker is open; Policy.Fallback applies", "error", h.read.Failure())
		}
	default:
		if s, report := h.down.Recover(); report {
			// The total falls when a cache is closed.
			h.log.Warn("nearside: reads use Redis again", "after", s.Duration.String(), "fallback_loads", loads-min(loads, h.loads))
		}
		h.loads = loads
	}
	outOfMemory := h.errors[transport.OOM].Load()
	if outOfMemory > h.outOfMemory {
		if h.full.Fail() {
			h.log.Warn("nearside: Redis is out of memory, so values are not stored: " + memoryRemedy(caches))
		}
	} else if fills > h.fills {
		if s, report := h.full.Recover(); report {
			h.log.Warn("nearside: Redis is storing values again", "after", s.Duration.String())
		}
	}
	h.outOfMemory = outOfMemory
	h.fills = fills
}

// refusalRemedy returns the advice for a server that answers reads but refuses writes.
func refusalRemedy(refusal error) string {
	return cmp.Or(transport.Remedy(refusal, "cache"), "restore the replicas that min-replicas-to-write requires, or end a CLIENT PAUSE")
}

// countError counts a Redis error by its class, and warns about one that needs an operator. The cancellation of a
// caller's context is not a Redis error.
func (h *redisHealth) countError(err error, command string) {
	class := transport.Classify(err)
	if class == transport.Caller {
		return
	}
	h.errors[class].Add(1)
	h.explain(err, command)
}

// explain warns, once per subject, about an error that needs an operator.
func (h *redisHealth) explain(err error, command string) {
	if r, ok := transport.Diagnose(err); ok {
		h.warnOnce(r.What, r.String(), command, err)
		return
	}
	switch class := transport.Classify(err); {
	case class == transport.Unauthenticated:
		h.warnOnce(class.String(), "Redis authentication failed: "+class.Remedy("cache"), command, err)
	case class == transport.Denied || class == transport.Reply:
		h.warnOnce(command, "Redis rejected a command that the cache needs: "+class.Remedy("cache"), command, err)
	case class == transport.Timeout:
		if trip, sure := h.read.TooFar(h.readBudget); sure {
			if _, again := h.warned.LoadOrStore("distance", true); !again {
				h.log.Warn("nearside: " + tooFar(trip, h.readBudget).String())
			}
		}
	case class == transport.BreakerOpen:
		if cause := h.read.Failure(); transport.Classify(cause) != class {
			h.explain(cause, "get") // the error that opened the breaker names the cause
		}
	case class == transport.Transport && !transport.DialFailed(err) && h.dropped.persist(time.Now()):
		h.warnOnce("dropped", "connections are repeatedly closed without a reply; check that Redis and any proxy allow HELLO, AUTH, "+
			"CLIENT and this command", command, err)
	}
}

// droppedConnections distinguishes connections that a running server keeps closing from those that end with a server.
type droppedConnections struct {
	mu            sync.Mutex
	first, latest time.Time // guarded by mu; of the current series
}

// persist records a closed connection, and reports whether the series has lasted longer than a shutdown would.
func (c *droppedConnections) persist(now time.Time) bool {
	const gap = time.Second
	c.mu.Lock()
	defer c.mu.Unlock()
	if now.Sub(c.latest) > 2*gap {
		c.first = now
	}
	c.latest = now
	return now.Sub(c.first) > gap
}

// warnOnce logs a warning, once for each subject.
func (h *redisHealth) warnOnce(subject, message, command string, err error) {
	if _, again := h.warned.LoadOrStore(subject, true); !again {
		h.log.Warn("nearside: "+message, "command", command, "error", err)
	}
}
