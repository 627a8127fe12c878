package feed

import (
	"context"
	"errors"
	"hash/fnv"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-nearside/nearside/cache"
)

// Source produces changes for a feed.
//
// For authors of sources.
type Source interface {
	// Stream delivers changes until ctx is done or an error occurs. It collects them in a [Batch] and
	// acknowledges them only after Batch.Invalidate returns nil. The feed calls Stream again after an
	// error. If the processes divide the changes among them, it calls [Sink.Suspend] and [Sink.Resume].
	Stream(ctx context.Context, to *Sink) error
}

// ErrSetup means that the source is misconfigured. A [Source] wraps it with the remedy.
var ErrSetup = errors.New("the source is not set up for a feed")

// Sink receives changes from a [Source].
//
// For authors of sources.
type Sink struct{ feed *Feed }

// Tables returns the registered tables, sorted by name.
func (s *Sink) Tables() []string { return slices.Sorted(maps.Keys(s.feed.rules)) }

// Targets returns each table with the cache or tag set that it invalidates. Processes with equal
// targets are interchangeable.
func (s *Sink) Targets() (all []string) {
	for _, rules := range s.feed.rules {
		for i := range rules {
			all = append(all, rules[i].target())
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// Group returns a consumer group name that includes a hash of the targets. A release that adds a
// target starts a new group, because older processes would consume changes without invalidating that
// target.
func (s *Sink) Group(name string) string {
	targets := fnv.New32a()
	targets.Write([]byte(strings.Join(s.Targets(), "\x00")))
	return name + ":" + strconv.FormatUint(uint64(targets.Sum32()), 36)
}

// Batch returns an empty batch.
func (s *Sink) Batch() *Batch { return &Batch{feed: s.feed, drops: make(map[target]drops)} }

// Report records the source's progress. The first report marks the source as working. Call it every
// few seconds.
func (s *Sink) Report(p Progress) { s.feed.report(p) }

// Progress describes a source's state.
//
// For authors of sources.
type Progress struct {
	Active   bool            // this process is consuming changes
	CaughtUp bool            // all changes from before Stream started have been invalidated
	Lag      time.Duration   // age of the oldest unprocessed change, across calls of Stream; see [Backlog]
	Held     int64           // bytes that the source retains for the feed
	Findings []cache.Finding // problems to report through cache.Client.Check
	Hazards  []cache.Finding // those that miss no change or end with a deploy, so that even an error is no failure of the feed
}
