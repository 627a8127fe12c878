package pgfeed

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/go-nearside/nearside/internal/login"
)

// queryTimeout bounds a query or a connection attempt, neither of which should be slow.
const queryTimeout = 10 * time.Second

// walTimeout is how long either end of the replication connection waits for a silent peer.
const walTimeout = 10 * time.Second

// parameters apply to all connections. They override settings of the role or database that are meant for other
// workloads, and let PostgreSQL detect a dead client within seconds.
var parameters = map[string]string{
	"statement_timeout": "0", "lock_timeout": "0", "idle_in_transaction_session_timeout": "0", "idle_session_timeout": "0",
	"default_transaction_read_only": "off", "default_transaction_isolation": "read committed", "standard_conforming_strings": "on",
	"tcp_keepalives_idle": "5", "tcp_keepalives_interval": "1", "tcp_keepalives_count": "4",
}

// configure returns the configuration for one connection, or an error if the server has recently refused that login.
func (s *source) configure(ctx context.Context) (*pgx.ConnConfig, error) {
	config := s.config.Copy()
	if s.hook != nil {
		if err := s.hook.BeforeConnect(ctx, config); err != nil {
			return nil, fmt.Errorf("Config.BeforeConnect: %w", err)
		}
		if err := checkHosts(config); err != nil {
			return nil, setupError("Config.BeforeConnect: %w", err)
		}
	}
	params := map[string]string{"client_encoding": "UTF8"}
	maps.Copy(params, config.RuntimeParams)
	maps.Copy(params, parameters)
	if s.hasTransactionTimeout {
		params["transaction_timeout"] = "0"
	}
	config.RuntimeParams = params
	return config, s.logins.Check(credentialsOf(config))
}

func credentialsOf(config *pgx.ConnConfig) login.Credentials {
	return login.Of(config.Host, config.User, config.Password)
}

// loggedIn records the result of a login, and returns its error.
func (s *source) loggedIn(config *pgx.ConnConfig, err error) error {
	switch {
	case err == nil:
		s.logins.Accepted()
	case code(err) == wrongPassword, code(err) == wrongLogin:
		return s.logins.Refused(credentialsOf(config), err)
	}
	return err
}

// connect opens a connection for queries.
func (s *source) connect(ctx context.Context) (*pgx.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	for {
		config, err := s.configure(ctx)
		if err != nil {
			return nil, err
		}
		// Catalog statistics are out of date after many partitions are created, which leads to quadratic plans.
		config.RuntimeParams["enable_seqscan"] = "off"
		config.RuntimeParams["jit"] = "off"
		conn, err := pgx.ConnectConfig(ctx, config)
		if err := s.loggedIn(config, err); err != nil {
			s.hasTransactionTimeout = false // the server may have been replaced with an older one
			return nil, err
		}
		// Older servers reject the parameter, and a SET would leak to other clients behind a pooler.
		if s.hasTransactionTimeout || majorVersion(conn.PgConn()) < 17 {
			return conn, nil
		}
		s.hasTransactionTimeout = true
		closeConn(conn.PgConn())
	}
}

func majorVersion(conn *pgconn.PgConn) (major int) {
	_, _ = fmt.Sscanf(conn.ParameterStatus("server_version"), "%d", &major)
	return major
}

// connectReplication opens a replication connection. A non-empty encoding overrides client_encoding.
func (s *source) connectReplication(ctx context.Context, encoding string) (*pgconn.PgConn, error) {
	config, err := s.configure(ctx)
	if err != nil {
		return nil, err
	}
	config.RuntimeParams["client_encoding"] = cmp.Or(encoding, config.RuntimeParams["client_encoding"])
	config.RuntimeParams["replication"] = "database"
	config.RuntimeParams["wal_sender_timeout"] = strconv.FormatInt(walTimeout.Milliseconds(), 10)
	config.RuntimeParams["application_name"] = applicationName()
	conn, err := pgconn.ConnectConfig(ctx, &config.Config)
	return conn, s.loggedIn(config, err)
}

// resetFormats fixes the settings that change the text of values, unless the connection string has set them. The time
// zone stays that of the server. It cannot be read once a role or database overrides it, but initdb sets log_timezone to
// the same value.
const resetFormats = `
	SELECT set_config(name, CASE name WHEN 'TimeZone' THEN current_setting('log_timezone') ELSE boot_val END, false) FROM pg_settings
	WHERE name IN ('DateStyle', 'IntervalStyle', 'bytea_output', 'extra_float_digits', 'lc_monetary', 'quote_all_identifiers') AND source <> 'client'
		OR name = 'TimeZone' AND source IN ('global', 'database', 'user', 'database user')`

// checkProxy returns an error unless the proxy in front of the server supports replication.
func (s *source) checkProxy(ctx context.Context) error {
	conn, err := s.connectReplication(ctx, "")
	if err == nil {
		defer closeConn(conn)
		err = conn.Exec(ctx, "IDENTIFY_SYSTEM").Close()
	}
	switch code(err) {
	case syntaxError, protocolViolation, notSupported: // the proxy has ignored or rejected the replication parameter
		return setupError("%w: %s", err, poolerAdvice)
	}
	return err
}

func closeConn(conn *pgconn.PgConn) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	conn.Close(ctx)
}

// withoutPool removes the pgxpool parameters, which PostgreSQL would reject.
func withoutPool(config *pgx.ConnConfig) *pgx.ConnConfig {
	maps.DeleteFunc(config.RuntimeParams, func(name, _ string) bool { return strings.HasPrefix(name, "pool_") })
	return config
}

// database serializes queries on one connection.
type database struct {
	life context.Context // interrupts queries
	mu   sync.Mutex
	conn *pgx.Conn // guarded by mu
}

// do runs a query unless ctx is done. ctx does not interrupt it, because that would close the connection, and the
// errors of its other users would hide the cause.
func (d *database) do(ctx context.Context, query func(context.Context, *pgx.Conn) error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(d.life, queryTimeout)
	defer cancel()
	d.mu.Lock()
	defer d.mu.Unlock()
	return query(ctx, d.conn)
}

func (d *database) close() {
	d.mu.Lock() // End may outlast its session
	defer d.mu.Unlock()
	closeConn(d.conn.PgConn())
}
