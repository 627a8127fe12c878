package feed

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/go-nearside/nearside/cache"
)

// Invalidating a whole target this often for one reason is reported by Check.
const (
	flushLimit  = 3
	flushWindow = 5 * time.Minute
)

type flushCause struct{ target, why string }

type flushHistory struct {
	times  [flushLimit]time.Time // newest first
	logged time.Time
	err    error
}

// wholeInvalidated records that a whole target is invalidated, and logs each cause once a minute.
func (f *Feed) wholeInvalidated(target, why string, err error, attrs ...any) {
	f.flushCount.Add(1)
	cause, now := flushCause{target, why}, time.Now()
	f.mu.Lock()
	h := f.flushes[cause]
	if h == nil {
		maps.DeleteFunc(f.flushes, func(_ flushCause, h *flushHistory) bool { return now.Sub(h.times[0]) > flushWindow })
		h = new(flushHistory)
		f.flushes[cause] = h
	}
	copy(h.times[1:], h.times[:])
	h.times[0], h.err = now, err
	log := now.Sub(h.logged) > time.Minute
	if log {
		h.logged = now
	}
	f.mu.Unlock()
	if !log {
		return
	}
	level := slog.LevelInfo
	if err != nil { // a rule's error is likely to recur
		level, attrs = slog.LevelWarn, append(attrs, "error", err)
	}
	f.config.Logger.Log(context.Background(), level, "nearside: the feed is invalidating all entries", append([]any{"what", target, "why", why}, attrs...)...)
}

// flushFindings reports the targets that are invalidated repeatedly. f.mu must be held.
func (f *Feed) flushFindings() (found []cache.Finding) {
	for cause, h := range f.flushes {
		if time.Since(h.times[flushLimit-1]) > flushWindow {
			continue
		}
		what := fmt.Sprintf("the feed %s repeatedly invalidates all of %s: %s", f.config.Name, cause.target, cause.why)
		if h.err != nil {
			what += ": " + h.err.Error()
		}
		found = append(found, cache.Finding{
			Severity: cache.SeverityWarning, What: what, Why: "every entry is reloaded from the database each time",
			Do: "fix the cause; if it is an error from a rule, return feed.ErrSkip for rows that affect no entry",
		})
	}
	slices.SortFunc(found, func(a, b cache.Finding) int { return strings.Compare(a.What, b.What) })
	return found
}
