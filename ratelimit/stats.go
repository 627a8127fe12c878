package ratelimit

import (
	"slices"
	"sync/atomic"

	"github.com/go-nearside/nearside/internal/transport"
)

// Stats holds a Limiter's cumulative counters.
type Stats struct {
	Allowed uint64 // allowed calls from any source, excluding Peek
	Refused uint64 // denied calls
	// Remembered counts the denials served from memory without contacting Redis.
	Remembered uint64
	// Undecided counts the calls decided by the fallback policy.
	Undecided uint64
	// RedisErrors counts Redis errors by kind, such as timeout, transport and breaker_open.
	RedisErrors map[string]uint64
}

type counters struct {
	allowed, refused [len(sources)]atomic.Uint64 // by the place of the source
	errors           [transport.NumClasses]atomic.Uint64
}

// sources are all sources.
var sources = [...]Source{SourceRedis, SourceMemory, SourceLocal, SourceOpen, SourceClosed}

func (c *counters) count(r *Result) {
	place := slices.Index(sources[:], r.Source)
	if r.Allowed {
		c.allowed[place].Add(1)
	} else {
		c.refused[place].Add(1)
	}
}

// Stats returns the counters.
func (l *Limiter) Stats() Stats {
	c := &l.stats
	s := Stats{RedisErrors: map[string]uint64{}}
	for place, source := range sources {
		s.Allowed += c.allowed[place].Load()
		s.Refused += c.refused[place].Load()
		if source == SourceMemory {
			s.Remembered = c.refused[place].Load()
		}
	}
	for class := range c.errors {
		if n := c.errors[class].Load(); n > 0 {
			s.RedisErrors[transport.Class(class).String()] = n
			s.Undecided += n
		}
	}
	return s
}
