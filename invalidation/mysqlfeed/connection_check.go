package mysqlfeed

import (
	"context"
	"errors"
	"fmt"

	"github.com/go-nearside/nearside/cache"
)

// errMoved means that the DSN no longer leads to the server of a session.
var errMoved = errors.New("Config.DSN now leads to another server, or the server has replicated changes without logging them")

// reportedChecks is the number of consecutive failed checks that is reported.
const reportedChecks = 3

// checkConnection opens a new connection to detect a failover that leaves the old primary running. Its other failures do not end
// the session, because a full server or a changed password is no reason to stop reading.
//
// A standby normally does not check, so that a changed password costs one failed login however many instances there are.
// It notices a failover when it gets the lock that the reader has left.
func (s *session) checkConnection(ctx context.Context, server *serverState) error {
	awaitsGrant := s.upstream.hidden != ""
	if s.reader.Load() == nil && !awaitsGrant {
		return nil
	}
	brief, cancel := context.WithTimeout(ctx, timeout/4) // it must end before the idle connection of the session does
	defer cancel()
	s.checkErr = s.connectAnew(brief, server, awaitsGrant)
	switch {
	case errors.Is(s.checkErr, errMoved), errors.Is(s.checkErr, errResolved):
		return s.checkErr
	case s.checkErr == nil:
		s.failedChecks = 0
	default:
		s.failedChecks++
	}
	return nil
}

func (s *session) connectAnew(ctx context.Context, server *serverState, awaitsGrant bool) error {
	db, err := s.connect(ctx)
	if err != nil {
		return err
	}
	defer db.close()
	row, err := db.row(ctx, db.runQuery())
	if err != nil {
		return err
	}
	if s.runID(row[0]) != server.run {
		return errMoved
	}
	if awaitsGrant { // a new privilege applies only to new connections
		if _, err := db.readChannels(ctx); err == nil {
			return errResolved
		}
	}
	return nil
}

func (s *session) connectionFindings() []cache.Finding {
	if s.failedChecks < reportedChecks {
		return nil
	}
	return []cache.Finding{{
		Severity: cache.SeverityWarning,
		What:     fmt.Sprintf("the feed %s cannot open a new connection: %v", s.name, s.checkErr),
		Why:      "it may be following a former primary, and cannot reconnect",
		Do:       "check that the server to which Config.DSN leads now accepts the feed's login",
	}}
}
