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
	detail string // of the latest time
	err    error
}

// wholeInvalidated records that a whole target is invalidated, and logs each cause once a minute.
func (f *Feed) wholeInvalidated(cause flushCause, err error, attrs ...any) {
	f.flushCount.Add(1)
	now := time.Now()
	why := cause.why
	cause.why, _, _ = strings.Cut(why, ": ") // the rest may differ with each row
	f.mu.Lock()
	h := f.flushes[cause]
	if h == nil {
		maps.DeleteFunc(f.flushes, func(_ flushCause, h *flushHistory) bool { return now.Sub(h.times[0]) > flushWindow })
		h = new(flushHistory)
		f.flushes[cause] = h
	}
	copy(h.times[1:], h.times[:])
	h.times[0] = now
	h.detail = why[len(cause.why):]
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
	f.config.Logger.Log(context.Background(), level, "nearside: the feed is invalidating all entries", append([]any{"what", cause.target, "why", why}, attrs...)...)
}

// flushFindings reports each avoidable or repeated cause once, with all of its targets. f.mu must be held.
func (f *Feed) flushFindings() (found []cache.Finding) {
	targets := map[flushCause][]string{} // by cause without a target
	latest := map[flushCause]*flushHistory{}
	for cause, h := range f.flushes {
		avoidable := cause.remedy != "" && time.Since(h.times[0]) <= flushWindow
		if !avoidable && !h.repeats() {
			continue
		}
		shared := flushCause{why: cause.why, remedy: cause.remedy}
		if h.err != nil && cause.remedy == "" { // the error of one rule
			shared = cause
		}
		targets[shared] = append(targets[shared], cause.target)
		if other := latest[shared]; other == nil || h.times[0].After(other.times[0]) {
			latest[shared] = h
		}
	}
	for cause, h := range latest {
		slices.Sort(targets[cause])
		found = append(found, f.flushFinding(cause, h, targets[cause]))
	}
	slices.SortFunc(found, func(a, b cache.Finding) int { return strings.Compare(a.What, b.What) })
	return found
}

func (h *flushHistory) repeats() bool { return time.Since(h.times[flushLimit-1]) <= flushWindow }

func (f *Feed) flushFinding(cause flushCause, h *flushHistory, targets []string) cache.Finding {
	verb := "invalidated"
	if h.repeats() {
		verb = "repeatedly invalidates"
	}
	what := fmt.Sprintf("the feed %s %s all of %s: %s%s", f.config.Name, verb, strings.Join(targets, " and "), cause.why, h.detail)
	do := "nothing if this is expected, as during a migration; otherwise remove the cause"
	if h.err != nil {
		what += ": " + h.err.Error()
		do = "fix the rule, or return feed.ErrSkip for rows that affect no entry"
	}
	return cache.Finding{Severity: cache.SeverityWarning, What: what, Why: "every entry is reloaded from the database each time", Do: cmp.Or(cause.remedy, do)}
}
