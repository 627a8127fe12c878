package tablestest

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/http"
	"sync"

	"github.com/go-nearside/nearside/cache/tables"
)

// This file has the callers that must not get what others have cached: tenants, transactions, jobs and abandoned handlers.

type (
	tenantKey struct{}
	txKey     struct{}
)

// visits has a column that its declaration ignores, so a cached one is usually stale.
type visits struct{ Seen int64 }

func (s *store) queryVisits(ctx context.Context) (v visits, err error) {
	err = s.db.QueryRowContext(ctx, "SELECT COALESCE(MAX(seen), 0) FROM users").Scan(&v.Seen)
	return v, err
}

// queryGreeting takes its tenant and its transaction from the context, and declares neither.
func (s *store) queryGreeting(ctx context.Context) (string, error) {
	var db querier = s.db
	if tx, ok := ctx.Value(txKey{}).(*sql.Tx); ok {
		db = tx
	}
	var titles int
	err := db.QueryRowContext(ctx, "SELECT COUNT(*) FROM items").Scan(&titles)
	return fmt.Sprint(titles, " items for ", ctx.Value(tenantKey{})), err
}

// compareContexts makes a request that reads with a random tenant, or in a transaction that is rolled back.
func (f *fleet) compareContexts(in *instance) {
	f.run(in, http.MethodGet, func(ctx context.Context) {
		if tenant := f.random.IntN(3); tenant > 0 {
			ctx = context.WithValue(ctx, tenantKey{}, tenant)
		}
		if f.random.IntN(4) == 0 {
			tx, err := f.db.BeginTx(ctx, nil)
			if err != nil {
				f.t.Fatal(err)
			}
			defer tx.Rollback()
			if _, err := tx.Exec(fmt.Sprintf("INSERT INTO items VALUES (%d, 'uncommitted')", items)); err != nil {
				f.t.Fatal(err)
			}
			ctx = context.WithValue(ctx, txKey{}, tx)
		}
		got, errGot := in.wrapped.greeting(ctx)
		want, errWant := in.original.greeting(ctx)
		if got != want || errGot != nil || errWant != nil {
			f.t.Fatalf("got %q, %v; want %q, %v", got, errGot, want, errWant)
		}
	})
}

// countVisit reads a value, adds one and saves it, as a random caller that is not a reader.
func (f *fleet) countVisit(in *instance) {
	read := in.wrapped.visits
	if f.random.IntN(2) == 0 {
		read = func(ctx context.Context) (visits, error) { return in.visits.Get(ctx, 0) }
	}
	save := func() {
		got, errGot := read(context.Background())
		want, errWant := in.original.visits(context.Background())
		_, errSave := f.db.Exec(fmt.Sprint("UPDATE users SET seen = ", got.Seen+1))
		if err := errors.Join(errGot, errWant, errSave); got != want || err != nil {
			f.t.Errorf("an update was lost: read %d instead of %d, %v", got.Seen, want.Seen, err)
		}
	}
	method := []string{"", http.MethodGet, http.MethodPost}[f.random.IntN(3)]
	if isJob := method == ""; isJob {
		save()
		return
	}

	answered := make(chan struct{})
	var abandoned sync.WaitGroup
	in.serve(method, func(context.Context) {
		abandoned.Go(func() {
			<-answered
			save()
		})
	})
	close(answered)
	abandoned.Wait()
}

// Reading returns a wrapped function that makes each call in Set.Read.
func Reading[K, V any](set *tables.Set, wrapped func(K) (V, error)) func(K) (V, error) {
	return func(key K) (v V, err error) {
		err = set.Read(context.Background(), func(context.Context) error {
			v, err = wrapped(key)
			return err
		})
		return v, err
	}
}
