package mysqlfeed

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/go-nearside/nearside/invalidation/feed"
)

// serverState is a sample of the server's binary log and settings.
type serverState struct {
	run      string // see checkpoint
	clock    time.Time
	base     string // of the names of the log files
	end      position
	settings map[string]string

	only, ignored []string // the databases of binlog-do-db and binlog-ignore-db
}

func (s *serverState) fileName(p position) string { return fmt.Sprintf("%s.%06d", s.base, p.file()) }

// runQuery returns a query for a text that identifies the server and its start, and for its clock. A restart can
// lose the end of the log or restore a snapshot, so no checkpoint outlasts it. The text also changes when the
// server replicates transactions without logging them, as it may between two failovers.
func (d *database) runQuery() string {
	server, schema := `@@server_uuid, (SELECT GTID_SUBTRACT(@@global.gtid_executed, CONCAT(@@server_uuid, ':1-9223372036854775806'))
		FROM performance_schema.global_variables WHERE variable_name IN ('log_slave_updates', 'log_replica_updates') AND variable_value = 'OFF' LIMIT 1)`, "performance_schema"
	if d.mariaDB {
		server = "@@hostname, @@port, @@server_id, IF(@@log_slave_updates, '', @@gtid_slave_pos)"
		schema = "information_schema"
	}
	return fmt.Sprintf(`SELECT CONCAT_WS(' ', %s, UNIX_TIMESTAMP() - CAST(variable_value AS SIGNED)), UNIX_TIMESTAMP()
		FROM %s.global_status WHERE variable_name = 'Uptime' LIMIT 1`, server, schema)
}

// runID shortens the result of runQuery. It includes the default database, which gives the rules their meaning.
func (c *connector) runID(server string) string {
	return fmt.Sprintf("%.12x", sha256.Sum256([]byte(server+"\x00"+c.config.DBName)))
}

const settingsQuery = `SHOW GLOBAL VARIABLES WHERE variable_name IN ('log_bin', 'binlog_format', 'binlog_row_image', 'binlog_row_metadata',
	'gtid_mode', 'read_only', 'log_slave_updates', 'log_replica_updates', 'wsrep_on', 'lower_case_table_names', 'innodb_native_foreign_keys', 'server_id')`

// readServer samples the server. If the error is a setup error, the settings are valid.
func (s *session) readServer(ctx context.Context) (*serverState, error) {
	state := new(serverState)
	var err error
	state.settings, err = s.db.pairs(ctx, settingsQuery)
	if err != nil {
		return state, err
	}
	if state.settings["log_bin"] != "ON" {
		return state, setupError("the binary log is off: add log_bin to the [mysqld] section of the configuration, remove skip-log-bin, and restart the server")
	}
	row, err := s.db.row(ctx, s.db.runQuery())
	if err != nil {
		return state, err
	}
	seconds, _ := strconv.ParseInt(row[1], 10, 64)
	state.run = s.runID(row[0])
	state.clock = time.Unix(seconds, 0)
	s.run.Store(new(state.run))
	row, err = s.db.logStatus(ctx)
	if err != nil {
		return state, errors.Join(s.explainDenied(ctx, err), s.checkRole(ctx, state.settings))
	}
	state.base = row[0][:max(0, strings.LastIndex(row[0], "."))]
	isComma := func(r rune) bool { return r == ',' }
	state.only = strings.FieldsFunc(row[2], isComma)
	state.ignored = strings.FieldsFunc(row[3], isComma)
	state.end, err = parsePosition(row[0], row[1])
	if err != nil {
		return state, err
	}
	return state, s.checkRole(ctx, state.settings)
}

// logStatus returns the file and offset at which the log ends, and its filters.
func (d *database) logStatus(ctx context.Context) ([]string, error) {
	if !d.renamedStatus.Load() {
		row, err := d.row(ctx, "SHOW MASTER STATUS")
		if code(err) != syntaxError {
			return row, err
		}
		d.renamedStatus.Store(true)
	}
	return d.row(ctx, "SHOW BINARY LOG STATUS")
}

// errReadOnly is not a setup error, because an instance may start during a failover.
var errReadOnly = errors.New("Config.DSN leads to a read-only server: unless a failover is in progress, connect to the primary")

// checkRole returns an error if the feed cannot rely on the log of this server.
func (s *session) checkRole(ctx context.Context, settings map[string]string) error {
	if settings["read_only"] != "OFF" {
		return errReadOnly
	}
	if settings["log_slave_updates"] == "OFF" || settings["log_replica_updates"] == "OFF" {
		query := "SELECT 1 FROM information_schema.global_status WHERE variable_name = 'Slaves_running' AND variable_value > 0"
		if !s.db.mariaDB {
			query = "SHOW REPLICA STATUS"
		}
		sources, err := s.db.rows(ctx, query)
		if err != nil {
			return err
		}
		if len(sources) > 0 || settings["wsrep_on"] == "ON" {
			return setupError("the server does not log the changes that it replicates: connect to the primary, or set log_slave_updates = ON and restart the server")
		}
	}
	if !s.db.mariaDB {
		return checkGTIDMode(settings["gtid_mode"])
	}
	return nil
}

// checkGTIDMode returns an error unless GTIDs are on. It names no statements, because those stop a lagging replica
// unless the operator waits between them.
func checkGTIDMode(mode string) error {
	if mode == "ON" {
		return nil
	}
	return setupError("gtid_mode is %s, so the feed cannot tell when a commit is visible: follow all steps of "+
		"https://dev.mysql.com/doc/refman/8.4/en/replication-mode-change-online-enable-gtids.html, including those that wait for the replicas", mode)
}

// formatProblems returns the settings that turn changes into invalidations of whole caches.
func (s *session) formatProblems(settings map[string]string) (problems []error) {
	for _, want := range [][2]string{{"binlog_format", "ROW"}, {"binlog_row_image", "FULL"}, {"binlog_row_metadata", "FULL"}} {
		if got, known := settings[want[0]]; known && !strings.HasPrefix(got, want[1]) {
			problems = append(problems, setupError("%s is %s: %s", want[0], got, s.db.setAdvice(want[0], want[1])))
		}
	}
	return problems
}

func (d *database) setAdvice(name, value string) string {
	if d.mariaDB {
		return fmt.Sprintf("set %s in the configuration file, and run SET GLOBAL %[1]s = '%s'", name, value)
	}
	return fmt.Sprintf("run SET PERSIST %s = '%s'", name, value)
}

// explainDenied adds the statement that grants access to the binary log, if that was denied.
func (s *session) explainDenied(ctx context.Context, err error) error {
	denied := code(err) == missingPrivilege || code(err) == accessDenied
	if denied && !errors.Is(err, feed.ErrSetup) { // a refused login has its own advice
		return setupError("%w: run GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO %s", err, s.db.account(ctx))
	}
	return err
}

// account returns the current account as GRANT expects it.
func (d *database) account(ctx context.Context) string {
	row, err := d.row(ctx, "SELECT CURRENT_USER()")
	if err != nil || !strings.Contains(row[0], "@") {
		return "the user of Config.DSN"
	}
	i := strings.LastIndex(row[0], "@")
	return quote(row[0][:i]) + "@" + quote(row[0][i+1:])
}
