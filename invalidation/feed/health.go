package feed

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/go-nearside/nearside/cache"
)

// Stats describes a feed's health and progress.
type Stats struct {
	Active   bool          // this process is consuming changes rather than standing by
	CaughtUp bool          // all changes from before the feed started have been invalidated
	Lag      time.Duration // age of the oldest unprocessed change, accurate to a second or two
	Held     int64         // bytes that the source retains for the feed
	Rows     uint64        // changed rows that this process has invalidated
	Whole    uint64        // times that this process has invalidated a whole cache, or all tags
	Problem  error         // the current failure, or nil

	// Current reports whether changes are being invalidated: the feed is connected and less than five seconds behind,
	// follows all its tables, and is read by an instance that has all its rules. Unlike CaughtUp, it can become false again.
	Current bool
}

// Stats returns the feed's health and progress.
func (f *Feed) Stats() Stats {
	f.mu.Lock()
	defer f.mu.Unlock()
	s := Stats{Active: f.progress.Active, CaughtUp: f.progress.CaughtUp, Lag: f.progress.Lag, Held: f.progress.Held, Rows: f.rowsDone.Load(), Whole: f.flushCount.Load(), Problem: f.problem}
	if silent := time.Since(f.reported); !f.reported.IsZero() && silent > maxSilence {
		s.Lag += silent
	}
	s.Current = f.covered && s.Problem == nil && s.Lag < maxCurrentLag
	return s
}

// maxCurrentLag exceeds the error of Stats.Lag.
const maxCurrentLag = 5 * time.Second

func isError(f cache.Finding) bool { return f.Severity == cache.SeverityError }

// maxSilence is how long a source may go without a report before the silence counts as lag.
const maxSilence = 5 * time.Second

// maxLag is the lag above which Check reports a finding.
const maxLag = 10 * time.Second

// check returns the feed's findings for cache.Client.Check.
func (f *Feed) check(context.Context) (found []cache.Finding) {
	s := f.Stats()
	f.mu.Lock()
	defer f.mu.Unlock()
	report := func(what, do string) {
		found = append(found, cache.Finding{
			Severity: cache.SeverityError, What: fmt.Sprintf("the feed %s %s", f.config.Name, what), Why: "external changes are not invalidated, so the entries are loaded again every few seconds", Do: do,
		})
	}
	if s.Problem == nil {
		found = slices.Clone(f.progress.Findings)
	}
	switch {
	case s.Problem != nil:
		report(fmt.Sprint("does not work: ", s.Problem), "fix the cause named in the error")
	case s.Lag > maxLag:
		do := "check the source, that Redis confirms deletes, and that an instance is reading the feed"
		if slices.ContainsFunc(found, isError) {
			do = "resolve the feed's other findings first"
		}
		what := fmt.Sprintf("is %v behind", s.Lag.Round(time.Second))
		if f.lastProblem != nil {
			what += fmt.Sprint(", and last failed with: ", f.lastProblem)
		}
		report(what, do)
	}
	return slices.Concat(found, f.progress.Hazards, f.flushFindings())
}

// addChecks registers the feed's check with each client.
func (f *Feed) addChecks() {
	f.removeChecks() // left by a failed Run
	f.mu.Lock()
	defer f.mu.Unlock()
	for client := range f.clients {
		f.checkRemovers = append(f.checkRemovers, client.AddCheck(f.check))
	}
}

func (f *Feed) removeChecks() {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, remove := range f.checkRemovers {
		remove()
	}
	f.checkRemovers = nil
}
