// Command accounts is a gin and GORM service with a transaction, an email index, a composite key and logins.
// It uses SQLite and no Redis, unless DATABASE_URL and REDIS_URL are set.
//
//	go run -C examples ./accounts
//	curl -X PUT localhost:8080/accounts/acme/1 -d '{"email": "ada@example.com"}'
//	curl localhost:8080/accounts/acme/1
//	curl localhost:8080/accounts?email=Ada@Example.com
//	curl localhost:8080/login/code -d email=ada@example.com  # the code appears in the log
//	curl localhost:8080/login -d code=CODE -c cookies
//	curl localhost:8080/me -b cookies
//	curl -X POST localhost:8080/logout -b cookies
package main

import (
	"context"
	"errors"
	"flag"
	"log"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/gin-gonic/gin"
	"github.com/glebarez/sqlite"
	"github.com/redis/go-redis/v9"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/session"
)

func main() {
	addr := flag.String("addr", "localhost:8080", "address to listen on")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	send := func(email, code string) { log.Printf("email to %s: your login code is %s", email, code) }
	err := run(os.Getenv("REDIS_URL"), os.Getenv("DATABASE_URL"), send, func(handler http.Handler) error {
		server, failed := &http.Server{Addr: *addr, Handler: handler, ReadTimeout: 5 * time.Second}, make(chan error, 1)
		go func() { failed <- server.ListenAndServe() }()
		log.Printf(`try: curl -X PUT %s/accounts/acme/1 -d '{"email": "ada@example.com"}'`, *addr)
		select {
		case err := <-failed:
			return err
		case <-ctx.Done():
			stop()
			return server.Shutdown(context.Background())
		}
	})
	if err != nil {
		log.Fatal(err)
	}
}

func run(redisURL, databaseURL string, send sendFunc, serve func(http.Handler) error) error {
	dialect, connections := sqlite.Open(":memory:"), 1
	if databaseURL != "" {
		dialect, connections = postgres.Open(databaseURL), 16
	}
	db, err := gorm.Open(dialect, &gorm.Config{TranslateError: true, Logger: logger.Discard})
	if err != nil {
		return err
	}
	pool, err := db.DB()
	if err != nil {
		return err
	}
	defer pool.Close()
	pool.SetMaxOpenConns(connections)

	open := cache.OpenLocal
	if redisURL != "" {
		options, err := redis.ParseURL(redisURL)
		if err != nil {
			return err
		}
		rdb := redis.NewClient(options)
		defer rdb.Close()
		open = func(config cache.Config) (*cache.Client, error) { return cache.Open(rdb, config) }
	}
	client, err := open(cache.Config{Namespace: "accounts", MaxLoads: connections})
	if err != nil {
		return err
	}
	defer client.Close()
	s, err := newAccounts(client, db)
	if err != nil {
		return err
	}
	logins, err := newLogins(client, s, send)
	if err != nil {
		return err
	}
	return serve(session.Middleware(routes(s, logins)))
}

func routes(s *accounts, logins *logins) http.Handler {
	gin.SetMode(gin.ReleaseMode)
	router := gin.New()
	logins.routes(router)
	router.GET("/accounts", func(c *gin.Context) {
		a, err := s.byEmail.Get(c.Request.Context(), c.Query("email"))
		respond(c, a, err)
	})
	router.GET("/accounts/:tenant/:id", func(c *gin.Context) {
		if key := new(Key); c.BindUri(key) == nil {
			a, err := s.byKey.Get(c.Request.Context(), *key)
			respond(c, a, err)
		}
	})
	router.PUT("/accounts/:tenant/:id", func(c *gin.Context) {
		var body struct {
			Email string `binding:"required,email"`
		}
		if key := new(Key); c.BindUri(key) == nil && c.BindJSON(&body) == nil {
			a, err := s.put(c.Request.Context(), Account{*key, body.Email})
			respond(c, a, err)
		}
	})
	return router
}

func respond(c *gin.Context, a Account, err error) {
	switch {
	case err == nil:
		c.JSON(http.StatusOK, a)
	case errors.Is(err, cache.ErrNotFound), errors.Is(err, cache.ErrBadKey):
		c.JSON(http.StatusNotFound, gin.H{"error": "no such account"})
	case errors.Is(err, gorm.ErrDuplicatedKey):
		c.JSON(http.StatusConflict, gin.H{"error": "the email is taken"})
	default:
		log.Print(err)
		c.Status(http.StatusServiceUnavailable)
	}
}
