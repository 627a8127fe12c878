// Package tablestest compares wrapped functions with their originals on a real database, for the tests of pgfeed and
// mysqlfeed.
package tablestest

import (
	"context"
	"database/sql"
	"fmt"
	"strings"

	"github.com/go-nearside/nearside/cache/tables"
)

// Schema creates the tables, in SQL that both databases accept.
var Schema = []string{
	`CREATE TABLE users (id BIGINT PRIMARY KEY, email VARCHAR(100) NOT NULL UNIQUE, name VARCHAR(100), seen BIGINT NOT NULL DEFAULT 0)`,
	`CREATE TABLE items (id BIGINT PRIMARY KEY, title VARCHAR(100) NOT NULL)`,
	`CREATE TABLE orders (id BIGINT PRIMARY KEY, user_id BIGINT, item_id BIGINT NOT NULL, total BIGINT NOT NULL, note VARCHAR(100),
		FOREIGN KEY (user_id) REFERENCES users (id) ON DELETE CASCADE)`,
	`CREATE TABLE bans (id BIGINT PRIMARY KEY, user_id BIGINT NOT NULL UNIQUE, reason VARCHAR(100) NOT NULL)`,
}

type user struct {
	ID    int64
	Email string
	Name  sql.NullString
	Ban   sql.NullString // only by email
}

type order struct {
	ID, Item, Total int64
	Title, Note     sql.NullString
}

// orderFilter selects the orders that match all fields that are set.
type orderFilter struct {
	UserID *int64
	IDs    []int64
}

// querier is a pool or a transaction.
type querier interface {
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
}

// store is a data layer. Its second release also reads the notes of orders, and so needs a wider rule.
type store struct {
	db      *sql.DB
	release int

	userByEmail func(context.Context, string) (*user, error)
	userByID    func(int64) (user, error)
	orders      func(context.Context, int64, int64) ([]order, error)
	revenue     func() (int64, error)
	profile     func(context.Context, int64) (string, error)
	sumOrders   func(context.Context, querier, *orderFilter) (count, sum int64, err error)
	visits      func(context.Context) (visits, error)
	greeting    func(context.Context) (string, error)
}

func newStore(db *sql.DB, release int) *store {
	s := &store{db: db, release: release}
	s.userByEmail = s.queryUserByEmail
	s.userByID = s.queryUserByID
	s.orders = s.queryOrders
	s.revenue = s.queryRevenue
	s.profile = s.buildProfile
	s.sumOrders = querySum
	s.visits = s.queryVisits
	s.greeting = s.queryGreeting
	return s
}

func (s *store) wrap(set *tables.Set) {
	orders := tables.Key("orders", "user_id").Arg(2).Columns("id", "item_id", "total")
	if s.release > 1 {
		orders = orders.Columns("note")
	}
	id := func(u *user) int64 { return u.ID }
	s.userByEmail = tables.Wrap(set, "by email", s.userByEmail, tables.Result("users", "id", id).Ignore("seen"), tables.Result("bans", "user_id", id))
	s.userByID = tables.Wrap(set, "by id", s.userByID, tables.Key("users", "id").Ignore("seen"), tables.Shared())
	s.orders = tables.Wrap(set, "orders", s.orders, orders, tables.Each("items", "id", func(o order) int64 { return o.Item }), tables.Shared())
	s.revenue = tables.Wrap(set, "revenue", s.revenue, tables.Table("orders").Columns("total"))
	s.profile = tables.Wrap(set, "profile", s.profile, tables.Key("bans", "user_id"))
	s.sumOrders = tables.Wrap(set, "sum", s.sumOrders,
		tables.Field("orders", "user_id", func(f *orderFilter) *int64 { return f.UserID }),
		tables.Field("orders", "id", func(f *orderFilter) []int64 { return f.IDs }),
		tables.CacheKey(func(db querier) (struct{}, bool) { return struct{}{}, db == s.db }))
	s.visits = tables.Wrap(set, "visits", s.visits, tables.Table("users").Ignore("seen"))
	s.greeting = tables.Wrap(set, "greeting", s.greeting, tables.Table("items"), tables.Shared())
}

// buildProfile calls other functions, with and without the context, whose tables it does not declare.
func (s *store) buildProfile(ctx context.Context, id int64) (string, error) {
	var bans int
	if err := s.db.QueryRowContext(ctx, fmt.Sprint("SELECT COUNT(*) FROM bans WHERE user_id = ", id)).Scan(&bans); err != nil {
		return "", err
	}
	friend, err := s.userByEmail(context.Background(), fmt.Sprintf("u%d@example.com", (id+1)%users))
	if err != nil {
		return "", err
	}
	list, err := s.orders(ctx, 0, id)
	return fmt.Sprintf("%d bans, the friend %+v and the orders %+v", bans, friend, list), err
}

// describeUser is the loader of a cache above the functions.
func (s *store) describeUser(ctx context.Context, id int64) (string, error) {
	u, err := s.userByID(id)
	if err != nil && err != sql.ErrNoRows {
		return "", err
	}
	list, err := s.orders(ctx, 0, id)
	return fmt.Sprint(u, len(list)), err
}

// countOrders is the loader of a cache that tracks its dependencies.
func (s *store) countOrders(ctx context.Context, id int64) (string, error) {
	list, err := s.orders(ctx, 2, id)
	return fmt.Sprint(len(list)), err
}

func (s *store) queryUserByEmail(ctx context.Context, email string) (*user, error) {
	u := new(user)
	query := fmt.Sprintf("SELECT u.id, u.email, u.name, b.reason FROM users u LEFT JOIN bans b ON b.user_id = u.id WHERE u.email = '%s'", email)
	err := s.db.QueryRowContext(ctx, query).Scan(&u.ID, &u.Email, &u.Name, &u.Ban)
	if err == sql.ErrNoRows {
		return nil, nil
	}
	return u, err
}

func (s *store) queryUserByID(id int64) (u user, err error) {
	err = s.db.QueryRow(fmt.Sprint("SELECT id, email, name FROM users WHERE id = ", id)).Scan(&u.ID, &u.Email, &u.Name)
	return u, err
}

func (s *store) queryOrders(ctx context.Context, least, userID int64) (all []order, err error) {
	query := fmt.Sprintf(`SELECT o.id, o.item_id, o.total, i.title, o.note FROM orders o LEFT JOIN items i ON i.id = o.item_id
		WHERE o.user_id = %d AND o.total >= %d ORDER BY o.id`, userID, least)
	if s.release == 1 {
		query = strings.Replace(query, "o.note", "NULL", 1)
	}
	rows, err := s.db.QueryContext(ctx, query)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	for rows.Next() {
		var o order
		if err := rows.Scan(&o.ID, &o.Item, &o.Total, &o.Title, &o.Note); err != nil {
			return nil, err
		}
		all = append(all, o)
	}
	return all, rows.Err()
}

func (s *store) queryRevenue() (sum int64, err error) {
	err = s.db.QueryRow("SELECT COALESCE(SUM(total), 0) FROM orders").Scan(&sum)
	return sum, err
}

func querySum(ctx context.Context, db querier, f *orderFilter) (count, sum int64, err error) {
	query := "SELECT COUNT(*), COALESCE(SUM(total), 0) FROM orders WHERE 1 = 1"
	if f.UserID != nil {
		query += fmt.Sprint(" AND user_id = ", *f.UserID)
	}
	if len(f.IDs) > 0 {
		query += " AND id IN (" + strings.ReplaceAll(strings.Trim(fmt.Sprint(f.IDs), "[]"), " ", ", ") + ")"
	}
	err = db.QueryRowContext(ctx, query).Scan(&count, &sum)
	return count, sum, err
}

var orderFilters = []orderFilter{{}, {UserID: new(int64(0))}, {UserID: new(int64(1))}, {IDs: []int64{0, 1, 2}}, {UserID: new(int64(2)), IDs: []int64{3, 4}}}

// The rows have few distinct keys, so that most writes concern cached results.
const (
	users  = 4
	items  = 3
	orders = 8
)

// readAll calls every function with every key, and describes the results.
func (s *store) readAll(ctx context.Context) (results []string) {
	record := func(call string, value any, err error) {
		results = append(results, fmt.Sprintf("%s = %+v, %v", call, value, err))
	}
	for id := range int64(users) {
		byEmail, err := s.userByEmail(ctx, fmt.Sprintf("u%d@example.com", id))
		record(fmt.Sprint("user by email ", id), byEmail, err)
		byID, err := s.userByID(id)
		record(fmt.Sprint("user ", id), byID, err)
		list, err := s.orders(ctx, 2, id)
		record(fmt.Sprint("orders of ", id), list, err)
		profile, err := s.profile(ctx, id)
		record(fmt.Sprint("profile ", id), profile, err)
	}
	for i, filter := range orderFilters {
		count, sum, err := s.sumOrders(ctx, s.db, &filter)
		record(fmt.Sprint("filter ", i), []int64{count, sum}, err)
	}
	sum, err := s.revenue()
	record("revenue", sum, err)
	greeting, err := s.greeting(ctx)
	record("greeting", greeting, err)
	_, _ = s.visits(ctx) // only cached, because it may be stale
	return results
}
