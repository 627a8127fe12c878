package cache_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"io"
)

// exampleDB returns a database that answers every query with the users whose ids are its arguments.
func exampleDB() *sql.DB { return sql.OpenDB(connector{}) }

// connector opens connections to the example database.
type connector struct{}

func (connector) Connect(context.Context) (driver.Conn, error) { return connection{}, nil }

func (connector) Driver() driver.Driver { return nil }

type connection struct{}

func (connection) Begin() (driver.Tx, error) { return transaction{}, nil }

func (connection) Prepare(string) (driver.Stmt, error) { return nil, errors.ErrUnsupported }

func (connection) Close() error { return nil }

func (connection) QueryContext(_ context.Context, _ string, ids []driver.NamedValue) (driver.Rows, error) {
	found := new(resultSet)
	for _, id := range ids {
		if u, ok := table[id.Value.(int64)]; ok {
			found.users = append(found.users, u)
		}
	}
	return found, nil
}

// resultSet holds the unread rows of a query.
type resultSet struct{ users []User }

func (*resultSet) Columns() []string { return []string{"id", "name"} }

func (*resultSet) Close() error { return nil }

func (r *resultSet) Next(row []driver.Value) error {
	if len(r.users) == 0 {
		return io.EOF
	}
	row[0], row[1], r.users = r.users[0].ID, r.users[0].Name, r.users[1:]
	return nil
}

type transaction struct{}

func (transaction) Commit() error { return nil }

func (transaction) Rollback() error { return nil }
