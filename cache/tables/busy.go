package tables

import (
	"context"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/go-nearside/nearside/cache/internal/validity"
	"github.com/go-nearside/nearside/invalidation"
)

// Redis remembers a limited number of tags, and an entry from before the oldest of them is invalid. A table with very many
// changed rows therefore ends the results of all others early. The process that invalidates the tags names that table to
// every instance.

const (
	// One tag in tagSample is recorded.
	tagSample = 64
	// busyTags leaves a margin for the error of the sample, and for the tags that Redis trims in advance.
	busyTags = validity.RetainedTags * 85 / 100 / tagSample
	busyName = "\x00tables busy"
)

// tagCensus estimates the distinct tags that this process has invalidated recently.
type tagCensus struct {
	found chan string // a table that has yet to be published

	mu     sync.Mutex
	window time.Duration          // guarded by mu; the longest TTL
	seen   map[uint64]tagSighting // guarded by mu; by hash
}

type tagSighting struct {
	table string
	at    time.Time
}

func (c *tagCensus) cover(ttl time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.window = max(c.window, ttl)
}

// add records a tag. If there were too many within the window, it returns the table with the most, and starts again.
func (c *tagCensus) add(table, tag string) (busiest string) {
	hash := xxhash.Sum64String(tag)
	if hash%tagSample != 0 {
		return ""
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.seen[hash] = tagSighting{table, time.Now()}
	if len(c.seen) >= busyTags {
		maps.DeleteFunc(c.seen, func(_ uint64, s tagSighting) bool { return time.Since(s.at) > c.window })
	}
	if len(c.seen) < busyTags {
		return ""
	}

	counts := map[string]int{}
	for _, s := range c.seen {
		counts[s.table]++
		if counts[s.table] > counts[busiest] {
			busiest = s.table
		}
	}
	clear(c.seen)
	return busiest
}

// countTags records the tags that this process invalidates for a table.
func (s *Set) countTags(table string, tags []string) {
	for _, tag := range tags {
		busiest := s.census.add(table, tag)
		if busiest == "" {
			continue
		}
		s.reportBusy(busiest)
		select {
		case s.census.found <- busiest:
		default: // the previous one is still being published
		}
	}
}

func (s *Set) reportBusy(table string) {
	s.problems.report(topic{kind: "busy"},
		fmt.Sprintf("so many rows of %.100s have changed that Redis, which remembers %d tags, forgets the oldest", table, validity.RetainedTags),
		"the results of all tables are invalidated before their TTL",
		"nothing if it was a single job; otherwise declare that table with Table, exclude its busy columns with Ignore, or move its functions to a set with another Namespace")
}

// shareBusyTables exchanges the busy tables with the other instances until ctx is done.
func (s *Set) shareBusyTables(ctx context.Context, bus *invalidation.Bus) {
	unsubscribe := bus.Subscribe(busyName, invalidation.Handler{Keys: func(tables []string) {
		for _, table := range tables {
			s.reportBusy(table)
		}
	}})
	defer unsubscribe()
	for {
		select {
		case table := <-s.census.found:
			if bus.Live() { // a failed message would cause a gap in the other processes
				_ = bus.Publish(context.WithoutCancel(ctx), busyName, table) // this instance reports the table anyway
			}
		case <-ctx.Done():
			return
		}
	}
}
