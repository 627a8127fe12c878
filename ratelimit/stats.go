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
	// ShadowAllowed, ShadowRefused and ShadowUndecided count the allowed calls that had shadow limits, by what
	// those would have decided. A call is undecided if Redis has failed.
	ShadowAllowed, ShadowRefused, ShadowUndecided uint64
}

type counters struct {
	allowed, refused [len(sources)]atomic.Uint64 // indexed like sources
	shadow           [len(shadowOutcomes)]atomic.Uint64
	errors           [transport.NumClasses]atomic.Uint64
}

// sources lists every Source.
var sources = [...]Source{SourceRedis, SourceMemory, SourceLocal, SourceOpen, SourceClosed, SourceShadow}

func (c *counters) count(r *Result) {
	index := slices.Index(sources[:], r.Source)
	if r.Allowed {
		c.allowed[index].Add(1)
	} else {
		c.refused[index].Add(1)
	}
}

// Stats returns the counters.
func (l *Limiter) Stats() Stats {
	c := &l.stats
	s := Stats{
		RedisErrors:   map[string]uint64{},
		ShadowAllowed: c.shadow[shadowAllowed].Load(), ShadowRefused: c.shadow[shadowRefused].Load(), ShadowUndecided: c.shadow[shadowUndecided].Load(),
	}
	for index, source := range sources {
		s.Allowed += c.allowed[index].Load()
		s.Refused += c.refused[index].Load()
		if source == SourceMemory {
			s.Remembered = c.refused[index].Load()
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
