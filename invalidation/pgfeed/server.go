package pgfeed

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"
)

// serverRun identifies a run of the server. Between runs, changes can be undone without a trace in the WAL: by
// restoring a snapshot, or by losing an asynchronous commit.
type serverRun struct {
	start string // of the postmaster, in seconds since the epoch
	reset string // of the statistics, which recovery discards also if the postmaster survives the crash
}

// position returns the part of a checkpoint entry that records the run and an LSN.
func (r serverRun) position(lsn uint64) string { return fmt.Sprintf("%s %d %s", r.start, lsn, r.reset) }

// continues reports whether a position is from this run, given the current end of the WAL.
func (r serverRun) continues(position string, walEnd uint64) bool {
	start, rest, _ := strings.Cut(position, " ")
	text, reset, recorded := strings.Cut(rest, " ")
	if lsn, _ := strconv.ParseUint(text, 10, 64); start != r.start || lsn > walEnd {
		return false
	}
	if !recorded { // by v0.4.0; a crash since the start may be later than the position
		started, _ := strconv.ParseFloat(r.start, 64)
		recovered, _ := strconv.ParseFloat(r.reset, 64)
		return recovered <= started
	}
	return reset == r.reset
}

// errStandby is not a setup error, because an instance may start during a failover.
var errStandby = errors.New("Config.ConnString leads to a standby: unless a failover is in progress, connect to the primary")

// checkServer returns the problems of the server and role, and records the run of the server.
func (s *source) checkServer(ctx context.Context, conn *pgx.Conn) (errs []error, err error) {
	var run serverRun
	var version int
	var pid int64
	var level, role, standbys string
	var mayReplicate, standby bool
	if err := conn.QueryRow(ctx, `
		SELECT current_setting('server_version_num')::int, current_setting('wal_level'), quote_ident(current_user), rolsuper OR rolreplication
			OR EXISTS (SELECT FROM pg_roles WHERE rolname = 'rds_replication' AND pg_has_role(oid, 'USAGE')),
			pg_is_in_recovery(), pg_backend_pid(), current_setting('synchronous_standby_names'), extract(epoch FROM pg_postmaster_start_time())::text,
			coalesce((SELECT extract(epoch FROM stats_reset)::text FROM pg_stat_archiver), '0')
		FROM pg_roles WHERE rolname = current_user`).Scan(&version, &level, &role, &mayReplicate, &standby, &pid, &standbys, &run.start, &run.reset); err != nil {
		return nil, err
	}
	if run != s.run {
		s.run = run
		s.first.Store(nil) // its LSN may belong to another history
	}
	if version < 140000 {
		return nil, setupError("PostgreSQL is older than 14: upgrade it")
	}
	if standby {
		return nil, errStandby
	}
	if pid != int64(conn.PgConn().PID()) { // a proxy announces its own process IDs
		if err := s.checkProxy(ctx); err != nil && (mayReplicate || code(err) != insufficientPrivilege) {
			return nil, err
		}
	}
	if err := checkStandbyNames(standbys); err != nil {
		errs = append(errs, err)
	}
	if level != "logical" {
		errs = append(errs, setupError("wal_level is %s: run ALTER SYSTEM SET wal_level = 'logical' as a superuser, and restart PostgreSQL", level))
	}
	if !mayReplicate {
		errs = append(errs, setupError("%s lacks the replication privilege: run ALTER ROLE %[1]s REPLICATION as a superuser", role))
	}
	return errs, nil
}
