package pgfeed

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/go-nearside/nearside/cache"
)

// slot is the state of a replication slot.
type slot struct {
	exists, active bool
	lost           bool  // PostgreSQL has discarded unread WAL
	pid            int   // the backend that reads it
	since          int64 // the start time of the reading process in ms, or 0 if it is not a feed

	now, confirmed, kept int64     // LSNs: the end of the WAL, confirmed_flush_lsn and restart_lsn
	bound                string    // max_slot_wal_keep_size
	standbys             string    // synchronous_standby_names
	blockers             []int32   // the backends that the creation of the slot waits for
	clock                time.Time // of the server
	snapshot             string    // changes whenever a transaction ends
}

// readSlot returns the state of the slot.
func (s *source) readSlot(ctx context.Context, db *database) (state slot, err error) {
	err = db.do(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		var plugin, in, here string
		err := conn.QueryRow(ctx, `
			SELECT s.active, coalesce(s.wal_status, '') = 'lost', coalesce(s.active_pid, 0), coalesce(substring(a.application_name from '^nearside (\d+)$')::bigint, 0),
				(pg_current_wal_lsn() - '0/0')::bigint, coalesce((s.confirmed_flush_lsn - '0/0')::bigint, 0), coalesce((s.restart_lsn - '0/0')::bigint, 0),
				current_setting('max_slot_wal_keep_size'), coalesce(s.plugin, ''), coalesce(s.database, ''), current_database(),
				current_setting('synchronous_standby_names'), CASE WHEN s.confirmed_flush_lsn IS NULL THEN pg_blocking_pids(s.active_pid) END, pg_current_snapshot()::text, now()
			FROM pg_replication_slots s LEFT JOIN pg_stat_activity a ON a.pid = s.active_pid WHERE s.slot_name = $1`, s.slot).
			Scan(&state.active, &state.lost, &state.pid, &state.since, &state.now, &state.confirmed, &state.kept, &state.bound, &plugin, &in, &here,
				&state.standbys, &state.blockers, &state.snapshot, &state.clock)
		if errors.Is(err, pgx.ErrNoRows) {
			return nil
		}
		state.exists = true
		if err == nil && (plugin != "pgoutput" || in != here) {
			return setupError("the slot %s belongs to database %q and plugin %q: choose another Config.Slot", s.slot, in, plugin)
		}
		return cmp.Or(err, checkStandbyNames(state.standbys))
	})
	return state, err
}

// create creates the slot. Earlier changes are unknown, so it first clears the checkpoint, before another
// instance can read the new slot.
func (s *session) create(ctx context.Context, state slot) error {
	if err := s.to.Follow(ctx, nil, 0); err != nil {
		return err
	}
	conn, err := s.connect(ctx) // a separate connection, because creation waits for open transactions
	if err != nil {
		return err
	}
	defer closeConn(conn.PgConn())
	if state.exists {
		if _, err := conn.Exec(ctx, `SELECT pg_drop_replication_slot($1)`, s.slot); err != nil && code(err) != undefinedObject {
			return err
		}
	}
	_, err = conn.Exec(ctx, `SELECT pg_create_logical_replication_slot($1, 'pgoutput')`, s.slot)
	if code(err) == duplicateObject { // another instance created it first
		return nil
	}
	return err
}

// started is the start time of this process, in ms.
var started = time.Now().UnixMilli()

// replace terminates a reader that lacks one of this process's targets, such as the previous deployment, which would
// consume changes without invalidating them. Readers advertise their targets with shared advisory locks. The
// process with more targets wins, or else the newer one, so takeovers cannot cycle. The checkpoint then
// determines which targets to invalidate completely; see follow.
func (s *session) replace(ctx context.Context, by slot) (done bool, err error) {
	var lacks []string
	err = s.db.do(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		var theirs, mine []int64
		targets := s.to.Targets()
		if err := conn.QueryRow(ctx, `
			SELECT ARRAY(SELECT objid::bigint FROM pg_locks WHERE locktype = 'advisory' AND objsubid = 2 AND pid = $1 AND classid::bigint = hashtext($2)::bigint & 4294967295),
				ARRAY(SELECT hashtext(t)::bigint & 4294967295 FROM unnest($3::text[]) WITH ORDINALITY x(t, n) ORDER BY n)`, by.pid, s.prefix(), targets).Scan(&theirs, &mine); err != nil {
			return err
		}
		for i, target := range targets {
			if !slices.Contains(theirs, mine[i]) {
				lacks = append(lacks, target)
			}
		}
		theyWin := len(theirs) > len(mine) || len(theirs) == len(mine) && by.since >= started
		if len(lacks) == 0 || by.since == 0 || theyWin {
			return nil
		}
		return conn.QueryRow(ctx, `SELECT pg_terminate_backend($1)`, by.pid).Scan(&done)
	})
	var finding *cache.Finding
	if len(lacks) == 0 || done {
		s.lacking = time.Time{}
	} else if s.lacking.IsZero() {
		s.lacking = time.Now()
	} else if time.Since(s.lacking) > 4*pollInterval { // until then, it may be creating the slot or exiting
		finding = &cache.Finding{
			Severity: cache.SeverityError, What: fmt.Sprintf("another program reads the slot %s and does not invalidate %s", s.slot, strings.Join(lacks, "; ")),
			Why: "external writes to these tables stay stale until the TTL expires", Do: "stop it if it is an earlier deployment of this service; if it is another service, use a separate slot for each",
		}
		if err != nil {
			finding.What += ": " + err.Error()
		}
	}
	if len(lacks) > 0 {
		err = nil // the backend may belong to another role; the finding reports the error
	}
	s.reader.Store(finding)
	s.uncovered.Store(len(lacks) > 0)
	return done, err
}
