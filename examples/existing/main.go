// Command existing is the service of docs/existing-service.md. It caches a data layer without a call that invalidates. Set
// DATABASE_URL to a PostgreSQL with wal_level=logical and a max_slot_wal_keep_size, and REDIS_URL to turn caching on.
// FEED_DATABASE_URL gives the feed its own role.
package main

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/tables"
	"github.com/go-nearside/nearside/invalidation/pgfeed"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	err := run(ctx, func(handler http.Handler, _ *tables.Set) error { return listen(ctx, handler) })
	if err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, serve func(http.Handler, *tables.Set) error) error {
	dsn := os.Getenv("DATABASE_URL")
	db, err := sql.Open("pgx", dsn)
	if err != nil {
		return err
	}
	defer db.Close()
	db.SetMaxOpenConns(10)
	if _, err := db.ExecContext(ctx, schema); err != nil {
		return err
	}

	set, err := tables.Open(os.Getenv("REDIS_URL"), cache.Config{Namespace: "shop", MaxLoads: 10})
	if err != nil {
		return err
	}
	defer set.Close()
	store := newStore(set, &Queries{db})
	feedURL := cmp.Or(os.Getenv("FEED_DATABASE_URL"), dsn)
	f, err := pgfeed.New(pgfeed.Config{ConnString: feedURL, Slot: "shop"})
	if err != nil {
		return err
	}
	if err := set.Start(ctx, f); err != nil {
		return err
	}
	handler := set.Middleware(routes(store))
	return serve(handler, set)
}

func routes(store *Store) http.Handler {
	mux := http.NewServeMux()
	handle := func(pattern string, handler func(http.ResponseWriter, *http.Request, *User) error) {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			user, err := store.UserByLogin(r.Context(), r.PathValue("login"))
			if err == nil {
				err = errors.Join(store.MarkSeen(r.Context(), user.ID), handler(w, r, user))
			}
			if err == sql.ErrNoRows {
				http.NotFound(w, r)
			} else if err != nil {
				http.Error(w, "try again later", http.StatusServiceUnavailable)
			}
		})
	}
	handle("GET /users/{login}", func(w http.ResponseWriter, r *http.Request, user *User) error {
		orders, err := store.Orders(r.Context(), user.ID)
		if err == nil {
			fmt.Fprintln(w, user.Name, orders)
		}
		return err
	})
	handle("PUT /users/{login}", func(_ http.ResponseWriter, r *http.Request, user *User) error {
		return store.Rename(r.Context(), user.ID, r.FormValue("name"))
	})
	return mux
}

func listen(ctx context.Context, handler http.Handler) error {
	server := &http.Server{Addr: cmp.Or(os.Getenv("ADDR"), "localhost:8080"), Handler: handler, ReadHeaderTimeout: 5 * time.Second}
	failed := make(chan error, 1)
	go func() { failed <- server.ListenAndServe() }()
	log.Printf("try: curl %s/users/ada; curl -X PUT '%[1]s/users/ada?name=Grace'", server.Addr)
	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
		return server.Shutdown(context.WithoutCancel(ctx))
	}
}
