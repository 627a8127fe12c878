package cache

import (
	"sync"
	"time"

	"github.com/go-nearside/nearside/internal/outage"
	"github.com/go-nearside/nearside/internal/transport"
)

// Outages are logged when they begin and end. Errors that need an operator are logged once, with
// advice. All other Redis errors are only counted.

// redisHealth is the state of logOutages.
type redisHealth struct {
	down, full                outage.Tracker
	loads, fills, outOfMemory uint64 // earlier readings of the counters
}

// logOutages logs changes in the state of Redis since its last call.
func (c *clientState) logOutages(h *redisHealth) {
	var loads, fills uint64
	for _, cache := range c.members() {
		loads += cache.Counters.Degraded.Load()
		fills += cache.Counters.Fills.Load()
	}
	if c.redis.Read.OpenBreakers() == 0 {
		if s, report := h.down.Recover(); report {
			// The total falls when a cache is closed.
			c.rt.Log.Warn("nearside: reads use Redis again", "after", s.Duration.String(), "fallback_loads", loads-min(loads, h.loads))
		}
		h.loads = loads
	} else if h.down.Fail() {
		c.rt.Log.Warn("nearside: reads do not use Redis because the circuit breaker is open; Policy.Fallback applies", "error", c.redis.Read.Failure())
	}
	outOfMemory := c.errors[transport.OOM].Load()
	if outOfMemory > h.outOfMemory {
		if h.full.Fail() {
			c.rt.Log.Warn("nearside: Redis is out of memory, so values are not stored: " + c.memoryRemedy())
		}
	} else if fills > h.fills {
		if s, report := h.full.Recover(); report {
			c.rt.Log.Warn("nearside: Redis is storing values again", "after", s.Duration.String())
		}
	}
	h.outOfMemory = outOfMemory
	h.fills = fills
}

// countError counts a Redis error by its class, and warns about one that needs an operator. The cancellation of a
// caller's context is not a Redis error.
func (c *clientState) countError(err error, command string) {
	class := transport.Classify(err)
	if class == transport.Caller {
		return
	}
	c.errors[class].Add(1)
	c.explain(err, command)
}

// explain warns, once per subject, about an error that needs an operator.
func (c *clientState) explain(err error, command string) {
	if r, ok := transport.Diagnose(err); ok {
		c.warnOnce(r.What, r.String(), command, err)
		return
	}
	switch class := transport.Classify(err); {
	case class == transport.Unauthenticated:
		c.warnOnce(class.String(), "Redis authentication failed: "+class.Remedy("cache"), command, err)
	case class == transport.Denied || class == transport.Reply:
		c.warnOnce(command, "Redis rejected a command that the cache needs: "+class.Remedy("cache"), command, err)
	case class == transport.Timeout:
		if trip, sure := c.redis.Read.TooFar(c.config.ReadBudget); sure {
			if _, again := c.warned.LoadOrStore("distance", true); !again {
				c.rt.Log.Warn("nearside: " + c.tooFar(trip).String())
			}
		}
	case class == transport.BreakerOpen:
		if cause := c.redis.Read.Failure(); transport.Classify(cause) != class {
			c.explain(cause, "get") // the error that opened the breaker names the cause
		}
	case class == transport.Transport && !transport.DialFailed(err) && c.dropped.persist(time.Now()):
		c.warnOnce("dropped", "connections are repeatedly closed without a reply; check that Redis and any proxy allow HELLO, AUTH, "+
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
func (c *clientState) warnOnce(subject, message, command string, err error) {
	if _, again := c.warned.LoadOrStore(subject, true); !again {
		c.rt.Log.Warn("nearside: "+message, "command", command, "error", err)
	}
}
