// Command users serves the rows of a PostgreSQL table through a cache. It is the program of docs/getting-started.md.
package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
)

// User is stored as JSON, so its fields must be exported.
type User struct{ Login, Name string }

type service struct {
	db    *pgxpool.Pool
	users *cache.Cache[string, User]
}

// loadUsers gets the keys that neither tier has. A key that it omits is cached as missing.
func (s *service) loadUsers(ctx context.Context, logins []string) (map[string]User, error) {
	rows, err := s.db.Query(ctx, "SELECT login, name FROM users WHERE login = ANY($1)", logins)
	if err != nil {
		return nil, err
	}
	found := make(map[string]User, len(logins))
	var u User
	_, err = pgx.ForEachRow(rows, []any{&u.Login, &u.Name}, func() error {
		found[u.Login] = u
		return nil
	})
	return found, err
}

func (s *service) getUser(w http.ResponseWriter, r *http.Request) {
	switch u, err := s.users.Get(r.Context(), r.PathValue("login")); {
	case err == nil:
		fmt.Fprintln(w, u.Name)
	case errors.Is(err, cache.ErrNotFound), errors.Is(err, cache.ErrNotCached): // the latter only without a loader
		http.Error(w, "no such user", http.StatusNotFound)
	case errors.Is(err, cache.ErrBadKey): // empty, or longer than 16 KiB
		http.Error(w, "invalid login", http.StatusBadRequest)
	case errors.Is(err, cache.ErrOverloaded), errors.Is(err, cache.ErrUnavailable):
		http.Error(w, "try again later", http.StatusServiceUnavailable)
	default: // the loader failed, or the request was canceled
		log.Print(err)
		http.Error(w, "internal error", http.StatusInternalServerError)
	}
}

func (s *service) putUser(w http.ResponseWriter, r *http.Request) {
	login := r.PathValue("login")
	_, err := s.db.Exec(r.Context(), "INSERT INTO users VALUES ($1, $2) ON CONFLICT (login) DO UPDATE SET name = $2", login, r.FormValue("name"))
	// Invalidate after an error too, because the write may have been committed.
	if err := s.users.Invalidate(context.WithoutCancel(r.Context()), login); err != nil {
		log.Print(err) // it is retried in the background, so the request need not fail
	}
	if err != nil {
		log.Print(err)
		http.Error(w, "internal error", http.StatusInternalServerError)
	}
}

func run(ctx context.Context) (err error) {
	db, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		return err
	}
	defer db.Close()
	rdb := redis.NewClient(&redis.Options{Addr: os.Getenv("REDIS_ADDR")}) // default: localhost:6379
	defer rdb.Close()

	client, err := cache.Open(rdb, cache.Config{Namespace: "shop", MaxLoads: int(db.Config().MaxConns)})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, client.Close()) }() // sends pending invalidations
	s := &service{db: db}
	if s.users, err = cache.New(client, "user", s.loadUsers, cache.Policy{TTL: 5 * time.Minute}); err != nil {
		return err
	}

	routes := http.NewServeMux()
	routes.HandleFunc("GET /users/{login}", s.getUser)
	routes.HandleFunc("PUT /users/{login}", s.putUser)
	server := &http.Server{Addr: cmp.Or(os.Getenv("ADDR"), "localhost:8080"), Handler: routes, ReadTimeout: 10 * time.Second}
	failed := make(chan error, 1)
	go func() { failed <- server.ListenAndServe() }()
	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
		return server.Shutdown(context.WithoutCancel(ctx))
	}
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx); err != nil {
		log.Fatal(err)
	}
}
