package mysqlfeed

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
)

// database serializes queries on one connection.
type database struct {
	mariaDB bool
	charset string // that the DSN selects for results; "binary" for no conversion

	renamedStatus atomic.Bool // SHOW MASTER STATUS was removed in MySQL 8.4

	life context.Context // interrupts queries; see rows
	mu   sync.Mutex
	pool *sql.DB
	conn *sql.Conn // guarded by mu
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
func (d *database) rows(ctx context.Context, query string) ([][]string, error) {
	_, rows, err := d.query(ctx, query)
	return rows, err
}

// records is rows with the values by column name.
func (d *database) records(ctx context.Context, query string) (all []map[string]string, err error) {
	columns, rows, err := d.query(ctx, query)
	for _, row := range rows {
		record := make(map[string]string, len(row))
		for i, value := range row {
			record[columns[i]] = value
		}
		all = append(all, record)
	}
	return all, err
}

func (d *database) query(ctx context.Context, query string) (columns []string, all [][]string, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := ctx.Err(); err != nil {
		return nil, nil, err
	}
	ctx, cancel := context.WithTimeout(d.life, timeout)
	defer cancel()
	rows, err := d.conn.QueryContext(ctx, query)
	if err != nil {
		return nil, nil, err
	}
	defer rows.Close()
	columns, err = rows.Columns()
	if err != nil {
		return nil, nil, err
	}
	values := make([]sql.NullString, len(columns))
	targets := make([]any, len(columns))
	for i := range values {
		targets[i] = &values[i]
	}
	for rows.Next() {
		if err := rows.Scan(targets...); err != nil {
			return nil, nil, err
		}
		row := make([]string, len(values))
		for i, value := range values {
			row[i] = value.String
		}
		all = append(all, row)
	}
	return columns, all, rows.Err()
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
