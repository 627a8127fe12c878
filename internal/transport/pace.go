package transport

import (
	"sync/atomic"
	"time"
)

// pace is how many bytes go in a round trip, so that none takes its whole budget for what it carries: a
// trip that did would look like a Redis that is silent, and end its connection. It is learned from the
// trips themselves, since nobody knows how fast the way to Redis is.
type pace struct{ most atomic.Int64 }

const (
	firstBytes = 1 << 20
	leastBytes = 64 << 10 // fewer say nothing about the way
	mostBytes  = 4 << 20  // more would spare no time that counts
)

func newPace() *pace {
	p := new(pace)
	p.most.Store(firstBytes)
	return p
}

// carried records how long a trip took beyond the shortest one. Racing trips may each change the bound:
// the next ones put it right.
func (p *pace) carried(bytes int64, took, budget time.Duration) {
	if bytes < leastBytes || budget <= 0 {
		return
	}
	switch most := p.most.Load(); {
	case took > budget/2:
		p.most.Store(max(leastBytes, int64(float64(bytes)*float64(budget/4)/float64(took))))
	case took < budget/8 && bytes > most/2:
		p.most.Store(min(2*most, mostBytes))
	}
}

// late records that a trip did not end within its budget, and how much it may have carried.
func (p *pace) late(bytes int64) {
	if bytes >= leastBytes {
		p.most.Store(max(leastBytes, min(p.most.Load(), bytes)/4))
	}
}
