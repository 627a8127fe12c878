package feed

import (
	"cmp"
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

// flushCause is a reason for invalidating a whole target. One with a remedy is reported the first time.
type flushCause struct{ target, why, remedy string }

type flushHistory struct {
	times  [flushLimit]time.Time // newest first
	logged time.Time
	err    error
}

// wholeInvalidated records that a whole target is invalidated, and logs each cause once a minute.
func (f *Feed) wholeInvalidated(cause flushCause, err error, attrs ...any) {
	f.flushCount.Add(1)
	now := time.Now()
	f.mu.Lock()
	h := f.flushes[cause]
	if h == nil {
		maps.DeleteFunc(f.flushes, func(_ flushCause, h *flushHistory) bool { return now.Sub(h.times[0]) > flushWindow })
		h = new(flushHistory)
		f.flushes[cause] = h
	}
	copy(h.times[1:], h.times[:])
	h.times[0] = now
	h.err = err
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
		level = slog.LevelWarn
		attrs = append(attrs, "error", err)
	} else if cause.remedy != "" {
		level = slog.LevelWarn
		attrs = append(attrs, "remedy", cause.remedy)
	}
	f.config.Logger.Log(context.Background(), level, "nearside: the feed is invalidating all entries", append([]any{"what", cause.target, "why", cause.why}, attrs...)...)
}

// flushFindings reports the targets that were invalidated for an avoidable cause or repeatedly. f.mu must be held.
func (f *Feed) flushFindings() (found []cache.Finding) {
	for cause, h := range f.flushes {
		verb := "repeatedly invalidates"
		if time.Since(h.times[flushLimit-1]) > flushWindow {
			verb = "invalidated"
			if cause.remedy == "" || time.Since(h.times[0]) > flushWindow {
				continue
			}
		}
		what := fmt.Sprintf("the feed %s %s all of %s: %s", f.config.Name, verb, cause.target, cause.why)
		do := "nothing if this is expected, as during a migration; otherwise remove the cause"
		if h.err != nil {
			what = what + ": " + h.err.Error()
			do = "fix the rule, or return feed.ErrSkip for rows that affect no entry"
		}
		found = append(found, cache.Finding{
			Severity: cache.SeverityWarning, What: what, Why: "every entry is reloaded from the database each time",
			Do: cmp.Or(cause.remedy, do),
		})
	}
	slices.SortFunc(found, func(a, b cache.Finding) int { return strings.Compare(a.What, b.What) })
	return found
}
