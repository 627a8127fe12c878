package cache_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"time"

	"github.com/go-nearside/nearside/cache"
)

// A SQL loader reads all requested keys in one query.
func ExampleLoader() {
	db := exampleDB()
	defer db.Close()
	client, done := exampleClient()
	defer done()

	loadUsers := func(ctx context.Context, ids []int64) (map[int64]User, error) {
		args := make([]any, len(ids))
		for i, id := range ids {
			args[i] = id
		}
		rows, err := db.QueryContext(ctx, "SELECT id, name FROM users WHERE id IN (?"+strings.Repeat(", ?", len(ids)-1)+")", args...)
		if err != nil {
			return nil, err
		}
		defer rows.Close()
		found := make(map[int64]User, len(ids))
		for rows.Next() {
			var u User
			if err := rows.Scan(&u.ID, &u.Name); err != nil {
				return nil, err
			}
			found[u.ID] = u
		}
		return found, rows.Err() // missing rows are omitted
	}
	users, err := cache.New(client, "user", loadUsers, cache.Policy{TTL: time.Minute})
	if err != nil {
		fmt.Println(err)
		return
	}

	many, err := users.GetMany(context.Background(), []int64{42, 43, 404})
	fmt.Println(len(many), many[42].Name, err)
	// Output: 2 Ada <nil>
}

// A loader for one row reports a missing one with ErrNotFound.
func ExampleSingle_sql() {
	db := exampleDB()
	defer db.Close()
	client, done := exampleClient()
	defer done()

	users, err := cache.New(client, "user", cache.Single(func(ctx context.Context, id int64) (u User, err error) {
		err = db.QueryRowContext(ctx, "SELECT id, name FROM users WHERE id = ?", id).Scan(&u.ID, &u.Name)
		if errors.Is(err, sql.ErrNoRows) {
			err = cache.ErrNotFound
		}
		return u, err
	}), cache.Policy{TTL: time.Minute})
	if err != nil {
		fmt.Println(err)
		return
	}

	u, err := users.Get(context.Background(), 42)
	fmt.Println(u.Name, err)
	_, err = users.Get(context.Background(), 404)
	fmt.Println(errors.Is(err, cache.ErrNotFound))
	// Output:
	// Ada <nil>
	// true
}

// A handler maps cache errors to HTTP status codes.
func ExampleCache_Get() {
	users, done := exampleUsers()
	defer done()

	handler := func(w http.ResponseWriter, r *http.Request) {
		id, err := strconv.ParseInt(r.PathValue("id"), 10, 64)
		if err != nil {
			http.Error(w, "no such user", http.StatusNotFound)
			return
		}
		switch u, err := users.Get(r.Context(), id); {
		case err == nil:
			fmt.Fprint(w, u.Name)
		case errors.Is(err, cache.ErrNotFound):
			http.Error(w, "no such user", http.StatusNotFound)
		case errors.Is(err, cache.ErrOverloaded):
			http.Error(w, "come back later", http.StatusServiceUnavailable)
		default: // a loader error; Redis failures are not returned
			http.Error(w, "try again", http.StatusInternalServerError)
		}
	}

	routes := http.NewServeMux()
	routes.HandleFunc("GET /users/{id}", handler)
	for _, path := range []string{"/users/42", "/users/404"} {
		answer := httptest.NewRecorder()
		routes.ServeHTTP(answer, httptest.NewRequest("GET", path, nil))
		fmt.Println(answer.Code, strings.TrimSpace(answer.Body.String()))
	}
	// Output:
	// 200 Ada
	// 404 no such user
}

// Inside a transaction, the loader takes the transaction from the context, and uncommitted rows are
// not cached.
func ExampleBypass() {
	db := exampleDB()
	defer db.Close()
	client, done := exampleClient()
	defer done()

	type inside struct{} // context key for the transaction
	users, err := cache.New(client, "user", cache.Single(func(ctx context.Context, id int64) (u User, err error) {
		query := db.QueryRowContext
		if tx, ok := ctx.Value(inside{}).(*sql.Tx); ok {
			query = tx.QueryRowContext
		}
		err = query(ctx, "SELECT id, name FROM users WHERE id = ?", id).Scan(&u.ID, &u.Name)
		if errors.Is(err, sql.ErrNoRows) {
			err = cache.ErrNotFound
		}
		return u, err
	}), cache.Policy{TTL: time.Minute})
	if err != nil {
		fmt.Println(err)
		return
	}

	ctx := context.Background()
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		fmt.Println(err)
		return
	}
	defer tx.Rollback()
	ctx = cache.Bypass(context.WithValue(ctx, inside{}, tx))
	u, err := users.Get(ctx, 42) // as the transaction sees it
	fmt.Println(u.Name, err)
	// Output: Ada <nil>
}

// InTx delays invalidations until a database/sql transaction has ended.
func ExampleInTx() {
	db := exampleDB()
	defer db.Close()
	client, done := exampleClient()
	defer done()

	type txKey struct{}
	transact := func(ctx context.Context, work func(context.Context, *sql.Tx) error) error {
		ctx, finish := cache.InTx(ctx)
		defer func() { // runs after the commit or rollback
			if err := finish(); err != nil {
				log.Print(err) // do not fail the request; unconfirmed invalidations are retried
			}
		}()
		tx, err := db.BeginTx(ctx, nil)
		if err != nil {
			return err
		}
		defer tx.Rollback()
		if err := work(context.WithValue(ctx, txKey{}, tx), tx); err != nil {
			return err
		}
		return tx.Commit()
	}
	users, err := cache.New(client, "user", cache.Single(func(ctx context.Context, id int64) (u User, err error) {
		queryRow := db.QueryRowContext
		if tx, ok := ctx.Value(txKey{}).(*sql.Tx); ok {
			queryRow = tx.QueryRowContext
		}
		err = queryRow(ctx, "SELECT id, name FROM users WHERE id = ?", id).Scan(&u.ID, &u.Name)
		if errors.Is(err, sql.ErrNoRows) {
			err = cache.ErrNotFound
		}
		return u, err
	}), cache.Policy{TTL: time.Minute})
	if err != nil {
		fmt.Println(err)
		return
	}

	err = transact(context.Background(), func(ctx context.Context, _ *sql.Tx) error {
		// Update the row through the transaction here.
		u, err := users.Get(ctx, 42) // as the transaction sees it
		fmt.Println(u.Name, err)
		return users.Invalidate(ctx, 42) // sent by finish
	})
	fmt.Println(err)
	// Output:
	// Ada <nil>
	// <nil>
}
