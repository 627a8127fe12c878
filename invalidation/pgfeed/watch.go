package pgfeed

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/invalidation/feed"
)

// watch reports the progress of the slot, and ends the session when a table changes in a way that
// the WAL does not show. It calls polled after each poll.
func (s *session) watch(ctx context.Context, polled func()) error {
	began := time.Now()
	poller := catalogPoller{session: s, published: time.Now()}
	for {
		state, err := s.readSlot(ctx, s.db)
		if err == nil {
			err = poller.poll(ctx, state.snapshot)
		}
		if err != nil {
			return err
		}
		identities, _ := s.tables.Load().checkColumns(s.to) // setup has returned the errors
		findings := slices.Concat(state.findings(s.slot), identities, s.tables.Load().ambiguousNames())
		hazards := s.hazards(state)
		if reader := s.reader.Load(); reader != nil && !s.reads.Load() {
			hazards = append(hazards, *reader)
		}
		for _, problem := range poller.problems {
			findings = append(findings, cache.Finding{
				Severity: cache.SeverityError, What: fmt.Sprintf("the feed %s is skipping a table: %v", s.slot, problem),
				Why: "external changes to it are not visible until the entries expire", Do: "fix the table; the feed resumes by itself",
			})
		}
		if state.exists { // otherwise the feed has not started, and may never do so
			lag := s.lag(state)
			followsAll := !s.late.Load() && len(poller.problems) == 0
			standingBy := !s.reads.Load() && s.uncovered.Load()
			caughtUp := s.backlog.CaughtUp(began) && followsAll && !standingBy
			s.to.Report(feed.Progress{Active: s.reads.Load(), Lag: lag, CaughtUp: caughtUp, Held: state.held(), Findings: findings, Hazards: hazards})
		}
		polled()
		if err := pause(ctx, 2*pollInterval); err != nil {
			return err
		}
	}
}

// held returns the bytes of WAL that PostgreSQL retains for the slot.
func (s *slot) held() int64 {
	if s.lost {
		return 0
	}
	return s.now - s.kept
}

func (s *slot) findings(name string) []cache.Finding {
	if len(s.blockers) > 0 {
		return []cache.Finding{{
			Severity: cache.SeverityError,
			What:     fmt.Sprintf("creating the slot %s waits for an open transaction (backend PIDs %v)", name, s.blockers),
			Why:      "the feed cannot start until older write transactions have ended",
			Do:       "end the transaction: see pg_stat_activity, or pg_prepared_xacts for PID 0",
		}}
	}
	return nil
}

func (s *session) hazards(state slot) []cache.Finding {
	if state.bound != unlimited || s.allowsUnlimitedWAL {
		return nil
	}
	return []cache.Finding{{
		Severity: cache.SeverityError,
		What:     fmt.Sprintf("WAL retention for the slot %s is unlimited (currently %d MB)", s.slot, state.held()>>20),
		Why:      "a stopped feed can fill the database disk",
		Do:       limitWAL,
	}}
}

// lag returns the age of the oldest change that has not been invalidated.
func (s *session) lag(state slot) time.Duration {
	late := s.late.Load()
	lag := s.backlog.Observe(state.now, func(end int64) bool { return !late && end <= state.confirmed })
	// The samples cannot date the changes from before this process started.
	if first := s.first.Load(); first != nil && int64(first.FinalLSN) >= state.confirmed {
		lag = max(lag, state.clock.Sub(first.CommitTime))
	}
	return lag
}
