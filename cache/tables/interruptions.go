package tables

import (
	"sync"
	"time"

	"github.com/go-nearside/nearside/cache"
)

// interruptions notices that a process keeps losing its token. Each loss stops caching for too short a time to count as an
// outage.
type interruptions struct {
	mu          sync.Mutex // guards the remaining fields
	first, last time.Time  // of a series of losses that are at most reportAfter apart
}

var interruptedFinding = cache.Finding{
	Severity: cache.SeverityWarning,
	What:     "caching of wrapped functions is interrupted repeatedly, because another instance takes writes but cannot wait for the feed, or Redis is not storing entries",
	Why:      "after each such write, calls query the database until the feed has passed it",
	Do:       "find the instance that reports a problem with its feed, or finish the deploy that changes declarations",
}

// add records a loss, and reports whether the series has just become lasting.
func (i *interruptions) add() (report bool) {
	i.mu.Lock()
	defer i.mu.Unlock()
	reported := i.lastingLocked()
	now := time.Now()
	if now.Sub(i.last) > reportAfter {
		i.first = now
	}
	i.last = now
	return !reported && i.lastingLocked()
}

func (i *interruptions) lasting() bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.lastingLocked()
}

func (i *interruptions) lastingLocked() bool {
	return i.last.Sub(i.first) >= reportAfter && time.Since(i.last) <= reportAfter
}
