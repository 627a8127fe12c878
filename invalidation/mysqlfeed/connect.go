package mysqlfeed

import (
	"context"
	"crypto/tls"
	"database/sql"
	"fmt"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/go-mysql-org/go-mysql/client"
	"github.com/go-sql-driver/mysql"
)

// timeout bounds a query, a connection attempt and the silence of the binary log connection.
const timeout = 10 * time.Second

// connector opens connections: for queries with the application's driver, so that the DSN has its usual meaning,
// and for the binary log with go-mysql.
type connector struct {
	config *mysql.Config
	hook   func(context.Context, *mysql.Config) error
}

// configure returns the configuration for one connection.
func (c *connector) configure(ctx context.Context) (*mysql.Config, error) {
	config := c.config.Clone()
	if c.hook != nil {
		if err := c.hook(ctx, config); err != nil {
			return nil, fmt.Errorf("Config.BeforeConnect: %w", err)
		}
	}
	if config.DialFunc == nil {
		if !strings.HasPrefix(config.Net, "tcp") && config.Net != "unix" {
			return nil, setupError("the network of Config.DSN is neither tcp nor unix, so it needs a dialer: set DialFunc in Config.BeforeConnect")
		}
		config.DialFunc = new(net.Dialer).DialContext
	}
	config.Logger = new(mysql.NopLogger) // the feed reports the errors
	return config, nil
}

// database serializes queries on one connection.
type database struct {
	mariaDB bool
	charset string // that the DSN selects for results; "binary" for no conversion

	life context.Context // interrupts queries; see rows
	mu   sync.Mutex
	pool *sql.DB
	conn *sql.Conn // guarded by mu
}

// connect opens a connection for queries. The server closes it after ten idle seconds, which releases the lock of
// an instance that hangs.
func (c *connector) connect(life context.Context) (*database, error) {
	ctx, cancel := context.WithTimeout(life, timeout)
	defer cancel()
	config, err := c.configure(ctx)
	if err != nil {
		return nil, err
	}
	driver, err := mysql.NewConnector(config)
	if err != nil {
		return nil, setupError("%w: check Config.BeforeConnect", err)
	}
	d := &database{life: life, pool: sql.OpenDB(driver)}
	d.conn, err = d.pool.Conn(ctx)
	if err == nil {
		err = d.prepare(ctx)
	}
	if err != nil {
		d.close()
		return nil, err
	}
	return d, nil
}

// prepare overrides the session settings that are meant for other workloads.
func (d *database) prepare(ctx context.Context) error {
	row, err := d.row(ctx, "SELECT CAST(VERSION() AS BINARY), CAST(COALESCE(@@character_set_results, 'binary') AS BINARY) LIMIT 1")
	if err != nil {
		return err
	}
	d.mariaDB = strings.Contains(row[0], "MariaDB")
	d.charset = row[1]
	var major, minor int
	_, _ = fmt.Sscanf(row[0], "%d.%d", &major, &minor)
	oldMariaDB := d.mariaDB && major == 10 && minor < 5
	if major < 8 || oldMariaDB {
		return setupError("the server has version %s: upgrade to MySQL 8.0 or MariaDB 10.5, which log column names", row[0])
	}
	limit := "max_execution_time"
	if d.mariaDB {
		limit = "max_statement_time"
	}
	_, err = d.rows(ctx, fmt.Sprintf(`SET NAMES utf8mb4, autocommit = 1, sql_mode = '', sql_quote_show_create = 1, sql_select_limit = 1000000,
		%s = 0, wait_timeout = %d, lock_wait_timeout = %[2]d`, limit, int(timeout.Seconds())))
	return err
}

func (d *database) close() {
	if d.conn != nil {
		d.conn.Close()
	}
	d.pool.Close()
}

// rows runs a query and returns its values as text, with "" for NULL. ctx does not interrupt a running query,
// because that would close the connection, and the errors of its other users would hide the cause.
func (d *database) rows(ctx context.Context, query string) (all [][]string, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(d.life, timeout)
	defer cancel()
	rows, err := d.conn.QueryContext(ctx, query)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	columns, err := rows.Columns()
	if err != nil {
		return nil, err
	}
	values := make([]sql.NullString, len(columns))
	targets := make([]any, len(columns))
	for i := range values {
		targets[i] = &values[i]
	}
	for rows.Next() {
		if err := rows.Scan(targets...); err != nil {
			return nil, err
		}
		row := make([]string, len(values))
		for i, value := range values {
			row[i] = value.String
		}
		all = append(all, row)
	}
	return all, rows.Err()
}

// row runs a query that returns one row.
func (d *database) row(ctx context.Context, query string) ([]string, error) {
	rows, err := d.rows(ctx, query)
	if err != nil {
		return nil, err
	}
	if len(rows) == 0 {
		return nil, fmt.Errorf("%s: %w", query, sql.ErrNoRows)
	}
	return rows[0], nil
}

// pairs runs a query that returns names and values.
func (d *database) pairs(ctx context.Context, query string) (map[string]string, error) {
	rows, err := d.rows(ctx, query)
	values := make(map[string]string, len(rows))
	for _, row := range rows {
		values[strings.ToLower(row[0])] = row[1]
	}
	return values, err
}

// connectLog opens a connection for the binary log. It is closed when ctx is done.
func (c *connector) connectLog(ctx context.Context) (*client.Conn, error) {
	dialing, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	config, err := c.configure(dialing)
	if err != nil {
		return nil, err
	}
	secure, err := tlsOf(config)
	if err != nil {
		return nil, err
	}
	dial := func(dialing context.Context, network, address string) (net.Conn, error) {
		conn, err := config.DialFunc(dialing, network, address)
		if err == nil {
			context.AfterFunc(ctx, func() { conn.Close() })
		}
		return conn, err
	}
	for {
		conn, err := client.ConnectWithDialer(dialing, config.Net, config.Addr, config.User, config.Passwd, "", dial, func(conn *client.Conn) error {
			conn.ReadTimeout = timeout
			conn.WriteTimeout = timeout
			conn.SetTLSConfig(secure)
			return nil
		})
		if err == nil || secure == nil || !config.AllowFallbackToPlaintext || !strings.Contains(err.Error(), "does not support TLS") {
			return conn, err
		}
		secure = nil
	}
}

// tlsOf completes the TLS settings that a hook may have made, as the driver does for its own connections.
func tlsOf(config *mysql.Config) (*tls.Config, error) {
	if config.TLS == nil {
		resolved, err := mysql.ParseDSN((&mysql.Config{Net: config.Net, Addr: config.Addr, TLSConfig: config.TLSConfig}).FormatDSN())
		if err != nil {
			return nil, setupError("%w: check Config.BeforeConnect", err)
		}
		config.AllowFallbackToPlaintext = config.AllowFallbackToPlaintext || resolved.AllowFallbackToPlaintext
		return resolved.TLS, nil
	}
	secure := config.TLS.Clone()
	if secure.ServerName == "" {
		secure.ServerName, _, _ = net.SplitHostPort(config.Addr)
	}
	return secure, nil
}
