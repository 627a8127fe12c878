package mysqlfeed

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/invalidation/feed"
)

// recheckEvery is the interval between the checks that need a new connection or the catalog.
const recheckEvery = 5 * time.Second

// watch reports progress, and ends the session when the server or its log is replaced.
func (s *session) watch(ctx context.Context) error {
	began := time.Now()
	if err := s.upstream.sample(ctx, s.db); err != nil {
		return err
	}
	for rechecked := began; ; {
		r := s.reader.Load()
		var confirmed position
		var saved map[string][]string
		var redisErr error // a standby keeps waiting for the lock while Redis is unavailable
		if r != nil {      // progress is read before the end of the log, which it therefore cannot exceed
			confirmed = position(r.queue.Confirmed())
		} else {
			saved, redisErr = s.to.Saved(ctx)
		}
		if redisErr != nil && !errors.Is(redisErr, cache.ErrUnavailable) {
			return fmt.Errorf("reading the checkpoint: %w", redisErr)
		}
		server, err := s.readServer(ctx)
		switch {
		case err != nil:
			return err
		case r != nil && server.run != r.server.run:
			return errMoved
		case confirmed > server.end:
			return errReset
		case r != nil:
			r.clock.Store(server.clock.Unix())
		case redisErr == nil:
			confirmed = storedPosition(saved, server)
		}
		if time.Since(rechecked) > recheckEvery {
			if err := s.recheck(ctx, server); err != nil {
				return err
			}
			rechecked = time.Now()
		}
		lag := s.lag(server, confirmed)
		findings := slices.Concat(s.findings(server), s.connectionFindings(), s.upstream.findings(s.name))
		if r == nil && redisErr == nil && confirmed == 0 && lag > timeout {
			findings = append(findings, cache.Finding{
				Severity: cache.SeverityError, What: fmt.Sprintf("another instance reads the log for the feed %s, but this Redis has no checkpoint of it", s.name),
				Why: "it may be invalidating other caches than these", Do: "see the findings of that instance; if it uses another Redis, give each its own Config.Name",
			})
		}
		caughtUp := s.backlog.CaughtUp(began.Add(s.upstream.delay)) && len(s.catalog.Load().problems) == 0
		s.to.Report(feed.Progress{Active: r != nil, Lag: lag + s.upstream.lag(), CaughtUp: caughtUp, Findings: findings})
		if err := pause(ctx, 2*pollInterval); err != nil {
			return err
		}
	}
}

// storedPosition returns the position that the reading instance has reached for all targets, or 0.
func storedPosition(saved map[string][]string, server *serverState) position {
	reached := server.end
	for _, states := range saved {
		for _, state := range states {
			c, ok := parseCheckpoint(state, server)
			if !ok {
				return 0
			}
			reached = min(reached, c.at)
		}
	}
	return reached
}

// lag returns the age of the oldest change after confirmed.
func (s *session) lag(server *serverState, confirmed position) time.Duration {
	lag := s.backlog.Observe(checkpoint{run: server.run, at: server.end}, func(end checkpoint) bool {
		return end.run == server.run && end.at <= confirmed
	})

	// The samples cannot date the changes from before this process started.
	first := s.first.Load()
	if first == nil {
		return lag
	}
	caughtUp := lag == 0 && confirmed == server.end
	if first.run != server.run || first.at < confirmed || caughtUp {
		s.first.CompareAndSwap(first, nil)
		return lag
	}
	return max(lag, server.clock.Sub(first.time))
}

// recheck samples the replication, checks the DSN, and detects tables whose problem has been fixed.
func (s *session) recheck(ctx context.Context, server *serverState) error {
	if err := s.upstream.sample(ctx, s.db); err != nil {
		return err
	}
	if err := s.checkConnection(ctx, server); err != nil {
		return err
	}
	if known := s.catalog.Load(); len(known.problems) > 0 {
		c, err := s.readCatalog(ctx, server)
		if err == nil && c.resolves(known) {
			return errResolved
		}
		return err
	}
	return nil
}

func (s *session) findings(server *serverState) (found []cache.Finding) {
	problems := s.catalog.Load().problems
	for _, rule := range slices.Sorted(maps.Keys(problems)) {
		found = append(found, cache.Finding{
			Severity: cache.SeverityError, What: fmt.Sprintf("the feed %s cannot follow %s: %v", s.name, rule, problems[rule]),
			Why: "external changes to it may not be visible until the entries expire", Do: "fix the table; the feed resumes by itself",
		})
	}
	for _, problem := range s.formatProblems(server.settings) {
		found = append(found, cache.Finding{
			Severity: cache.SeverityWarning, What: fmt.Sprintf("the feed %s lacks row details: %v", s.name, problem),
			Why: "each write may invalidate whole caches", Do: "restore the setting, and reconnect the writers",
		})
	}
	if len(server.only)+len(server.ignored) > 0 {
		found = append(found, cache.Finding{
			Severity: cache.SeverityWarning, What: "the binary log is filtered by database",
			Why: "a TRUNCATE or DDL statement is missed if the default database of its session is filtered out", Do: "remove binlog-do-db and binlog-ignore-db",
		})
	}
	return found
}
