package mysqlfeed

import (
	"context"
	"errors"
	"fmt"

	"github.com/go-nearside/nearside/cache"
)

// errMoved means that the DSN no longer leads to the server of a session.
var errMoved = errors.New("Config.DSN now leads to another server, or the server has replicated changes without logging them")

// reportedProbes is the number of consecutive failed probes that is reported.
const reportedProbes = 3

// probe opens a new connection to detect a failover that leaves the old primary running. Its other failures do not end
// the session, because a full server or a changed password is no reason to stop reading.
func (s *session) probe(ctx context.Context, server *serverState) error {
	brief, cancel := context.WithTimeout(ctx, timeout/4) // it must end before the idle connection of the session does
	defer cancel()
	s.probeErr = s.sampleAnew(brief, server)
	switch {
	case errors.Is(s.probeErr, errMoved):
		return errMoved
	case s.probeErr == nil:
		s.failedProbes = 0
	default:
		s.failedProbes++
	}
	return nil
}

func (s *session) sampleAnew(ctx context.Context, server *serverState) error {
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
	return s.upstream.sample(ctx, db) // a new privilege applies only to new connections
}

func (s *session) probeFindings() []cache.Finding {
	if s.failedProbes < reportedProbes {
		return nil
	}
	return []cache.Finding{{
		Severity: cache.SeverityWarning,
		What:     fmt.Sprintf("the feed %s cannot open a new connection: %v", s.name, s.probeErr),
		Why:      "it may be following a former primary, and cannot reconnect",
		Do:       "check that the server to which Config.DSN leads now accepts the feed's login",
	}}
}
