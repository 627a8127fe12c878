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
func (c *Client) logOutages(h *redisHealth) {
	var loads, fills uint64
	for _, cache := range c.members() {
		l, f := cache.loadsAndFills()
		loads, fills = loads+l, fills+f
	}
	if c.read.OpenBreakers() == 0 {
		if s, report := h.down.Recover(); report {
			// The total falls when a cache is closed.
			c.log.Warn("nearside: reads use Redis again", "after", s.Duration.String(), "fallback_loads", loads-min(loads, h.loads))
		}
		h.loads = loads
	} else if h.down.Fail() {
		c.log.Warn("nearside: reads do not use Redis because the circuit breaker is open; Policy.Fallback applies", "error", c.read.Failure())
	}
	outOfMemory := c.errors[transport.OOM].Load()
	if outOfMemory > h.outOfMemory {
		if h.full.Fail() {
			c.log.Warn("nearside: Redis is out of memory, so loaded values are not stored: " + transport.OOM.Remedy("cache"))
		}
	} else if fills > h.fills {
		if s, report := h.full.Recover(); report {
			c.log.Warn("nearside: Redis is storing values again", "after", s.Duration.String())
		}
	}
	h.outOfMemory, h.fills = outOfMemory, fills
}

// loadsAndFills returns how many keys were loaded without Redis, and how many values it has taken.
func (c *Cache[K, V]) loadsAndFills() (withoutRedis, fills uint64) {
	return c.stats.degraded.Load(), c.redis.Fills.Load()
}

// countError counts an error of Redis by its class, and warns once of what does not go away by itself.
// The end of a caller's own context is not an error of Redis.
func (c *Client) countError(err error, command string) {
	class := transport.Classify(err)
	if class == transport.Caller {
		return
	}
	c.errors[class].Add(1)
	c.explain(err, command)
}

// explain warns, once for each subject, of an error that does not go away by itself.
func (c *Client) explain(err error, command string) {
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
		if trip, sure := c.read.TooFar(c.config.ReadBudget); sure {
			if _, again := c.warned.LoadOrStore("distance", true); !again {
				c.log.Warn("nearside: " + c.tooFar(trip).String())
			}
		}
	case class == transport.BreakerOpen:
		if cause := c.read.Failure(); transport.Classify(cause) != class {
			c.explain(cause, "get") // what a new connection gets tells why the node is no use
		}
	case class == transport.Transport && !transport.DialFailed(err) && c.cuts.last(time.Now()):
		c.warnOnce("cuts", "connections are repeatedly closed without a reply; check that Redis and any proxy allow HELLO, AUTH, "+
			"CLIENT and this command", command, err)
	}
}

// droppedConnections tells connections that are closed one after another, though Redis takes new
// ones, from those that end together with a server.
type droppedConnections struct {
	mu            sync.Mutex
	first, latest time.Time // guarded by mu; of those that came one after another
}

// last records one more, and reports whether they have gone on for longer than an end of a server
// takes.
func (c *droppedConnections) last(now time.Time) bool {
	const apart = time.Second
	c.mu.Lock()
	defer c.mu.Unlock()
	if now.Sub(c.latest) > 2*apart {
		c.first = now
	}
	c.latest = now
	return now.Sub(c.first) > apart
}

// warnOnce logs a warning, once for each subject.
func (c *Client) warnOnce(subject, message, command string, err error) {
	if _, again := c.warned.LoadOrStore(subject, true); !again {
		c.log.Warn("nearside: "+message, "command", command, "error", err)
	}
}
