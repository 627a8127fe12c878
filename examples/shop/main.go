// Command shop is a complete HTTP service that caches a table of products.
//
//	go run -C examples ./shop                 # embedded Redis and SQLite, on localhost:8080
//	REDIS_URL=redis://... DATABASE_URL=postgres://... go run -C examples ./shop
//
// REPLICA_URL adds a PostgreSQL read replica. With -feed, the shop also captures external writes, which
// requires wal_level=logical and a max_slot_wal_keep_size.
//
//	GET /products/{id}                  one product
//	GET /products?ids=1,2,3             a batch
//	GET /products?category=toys&page=1  a cached list
//	PUT /products/{id}                  {"name": "...", "cents": 100, "category": "toys"}
//	GET /healthz                        the health of the database, Redis and the invalidation bus
//
// Operators have a private address (-operators, localhost:6060):
//
//	GET /             the inspect page, as HTML or JSON
//	GET /metrics      Prometheus metrics; traces go to OTEL_EXPORTER_OTLP_ENDPOINT if it is set
//	PUT /mode/{mode}  switches the caches of this instance to on, shadow or off
//
// Start reading at catalog.go, which has the caches. This file handles startup and shutdown.
package main

import (
	"context"
	"database/sql"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/inspect"
	"github.com/go-nearside/nearside/cache/session"
	"github.com/go-nearside/nearside/ratelimit"
	"github.com/go-nearside/nearside/ratelimit/httplimit"
)

func main() {
	addr := flag.String("addr", "localhost:8080", "listen address")
	operators := flag.String("operators", "localhost:6060", "address of the inspect page and metrics")
	feed := flag.Bool("feed", false, "capture external writes to DATABASE_URL; requires wal_level=logical and a max_slot_wal_keep_size")
	rate := flag.Int64("rate", 100, "requests per second per client; 0 disables the limit")
	lag := flag.Duration("replica-lag", time.Second, "maximum delay of REPLICA_URL")
	sessions := flag.Bool("sessions", true, "let clients read their own writes on every instance")
	mode := flag.String("mode", "on", "initial mode of the caches: on, shadow or off")
	audit := flag.Float64("audit", 0.001, "fraction of the hits that are compared with the database")
	var proxies []netip.Prefix // without them, all clients of a proxy share one limit
	flag.Func("proxy", "trusted proxy network, such as 10.0.0.0/8; repeatable", func(text string) error {
		network, err := netip.ParsePrefix(text)
		proxies = append(proxies, network)
		return err
	})
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop) // a second signal exits immediately
	log := slog.New(slog.NewJSONHandler(os.Stdout, nil))
	config := config{addr: *addr, operators: *operators, rate: *rate, proxies: proxies, redisURL: os.Getenv("REDIS_URL"), databaseURL: os.Getenv("DATABASE_URL"), feed: *feed, log: log}
	config.sessions, config.mode, config.auditRate = *sessions, cache.Mode(*mode), *audit
	if config.replicaURL = os.Getenv("REPLICA_URL"); config.replicaURL != "" {
		config.replicaLag = *lag
	}
	if err := run(ctx, config, func(public, operators net.Addr, _ *catalog) {}); err != nil {
		log.Error("shop", "error", err)
		os.Exit(1)
	}
}

type config struct {
	addr, operators       string // where to listen
	rate                  int64  // requests per second per client; 0 disables the limit
	proxies               []netip.Prefix
	redisURL, databaseURL string // empty selects the embedded servers
	feed                  bool   // see feed.go
	replicaURL            string
	replicaLag            time.Duration
	sessions              bool
	mode                  cache.Mode
	auditRate             float64
	auditDelay            time.Duration
	log                   *slog.Logger
}

// drainTime is how long requests may run during shutdown. It exceeds the longest request, so that no write is
// cut off between its commit and its invalidation.
const drainTime = readTimeout + putTimeout + 2*time.Second

const readTimeout = 5 * time.Second // for a whole request

// run serves until ctx is done, and passes its addresses and catalog to ready. Resources are closed in
// reverse order: the server, then the cache, then its dependencies.
func run(ctx context.Context, config config, ready func(public, operators net.Addr, c *catalog)) (err error) {
	end := func(close func() error) { err = errors.Join(err, close()) }

	tel, err := openTelemetry(ctx)
	if err != nil {
		return err
	}
	defer end(tel.close)
	db, err := openStore(ctx, config.databaseURL)
	if err != nil {
		return err
	}
	defer end(db.close)
	if config.replicaURL != "" {
		if db.replica, err = sql.Open("pgx", config.replicaURL); err != nil {
			return fmt.Errorf("REPLICA_URL: %w", err)
		}
		defer end(db.replica.Close)
		db.replica.SetMaxIdleConns(maxConnections)
	}

	if config.redisURL == "" {
		embedded, err := miniredis.Run()
		if err != nil {
			return err
		}
		defer embedded.Close()
		embedded.ClockTTL(true) // expire keys in real time
		config.redisURL = "redis://" + embedded.Addr()
	}
	options, err := redis.ParseURL(config.redisURL)
	if err != nil {
		return fmt.Errorf("REDIS_URL: %w", err)
	}
	rdb := redis.NewClient(options)
	defer end(rdb.Close)
	unwatch, err := tel.watch(rdb)
	if err != nil {
		return err
	}
	defer end(unwatch)

	client, err := cache.Open(rdb, cache.Config{
		Namespace: "shop", Logger: config.log,
		MaxLoads:  maxConnections, // each load uses one connection, so more would only queue in the pool
		Telemetry: tel.Providers,
	})
	if err != nil {
		return err
	}
	defer end(client.Close)
	products, err := newCatalog(client, db, config)
	if err != nil {
		return err
	}
	var feedFailed <-chan error
	if config.feed {
		stop, failed, err := products.follow(config, tel)
		if err != nil {
			return err
		}
		defer stop()
		feedFailed = failed
	}

	listener, err := net.Listen("tcp", config.addr)
	if err != nil {
		return err
	}
	inside, err := net.Listen("tcp", config.operators)
	if err != nil {
		return errors.Join(fmt.Errorf("-operators: %w", err), listener.Close())
	}
	handler, limiter, err := limited(newServer(products, &health{client: client, db: db}, config.log), rdb, config, tel)
	if err != nil {
		return errors.Join(err, listener.Close(), inside.Close())
	}
	defer end(limiter.Close)
	if config.sessions {
		handler = session.Middleware(handler)
	}
	pages := &http.Server{Handler: operatorPages(client, tel), ReadTimeout: readTimeout, WriteTimeout: 30 * time.Second}
	inspected := make(chan struct{})
	go func() {
		defer close(inspected)
		_ = pages.Serve(inside) // until it is closed
	}()
	defer func() { <-inspected }()
	defer end(pages.Close)
	server := &http.Server{
		Handler:     tel.requests(handler),
		ReadTimeout: readTimeout, WriteTimeout: 30 * time.Second, IdleTimeout: time.Minute,
		MaxHeaderBytes: 16 << 10,
		ErrorLog:       slog.NewLogLogger(config.log.Handler(), slog.LevelWarn),
	}
	served := make(chan error, 1)
	go func() { served <- server.Serve(listener) }()
	config.log.Info("listening", "addr", listener.Addr().String(), "operators", inside.Addr().String())
	ready(listener.Addr(), inside.Addr(), products)

	select {
	case err := <-served:
		return err
	case err := <-feedFailed:
		return errors.Join(err, server.Close(), <-served)
	case <-ctx.Done():
	}
	config.log.Info("stopping")
	drained, cancel := context.WithTimeout(context.Background(), drainTime)
	defer cancel()
	if err = server.Shutdown(drained); err != nil {
		err = errors.Join(err, server.Close())
	}
	if closed := <-served; !errors.Is(closed, http.ErrServerClosed) {
		err = errors.Join(err, closed)
	}
	return err
}

// operatorPages serves the inspect page, the metrics and the switch for the caches.
func operatorPages(client *cache.Client, tel *telemetry) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", tel.page)
	mux.HandleFunc("PUT /mode/{mode}", func(w http.ResponseWriter, r *http.Request) {
		for _, c := range client.Caches() {
			if err := c.SetMode(cache.Mode(r.PathValue("mode"))); err != nil {
				writeError(w, http.StatusBadRequest, err.Error())
				return
			}
		}
		w.WriteHeader(http.StatusNoContent)
	})
	mux.Handle("/{$}", inspect.Handler(client, inspect.Options{Values: true, Drop: true}))
	return mux
}

// limited rate-limits each client. Health checks are exempt.
func limited(next http.Handler, rdb *redis.Client, config config, tel *telemetry) (http.Handler, *ratelimit.Limiter, error) {
	limiter, err := ratelimit.New(rdb, "http", ratelimit.Options{Namespace: "shop", Logger: config.log, Telemetry: tel.Providers})
	if err != nil || config.rate == 0 {
		return next, limiter, err
	}
	limit, err := httplimit.New(limiter, httplimit.Options{
		Limits:         []ratelimit.Limit{ratelimit.PerSecond(config.rate)},
		TrustedProxies: config.proxies,
		Skip:           func(r *http.Request) bool { return r.URL.Path == "/healthz" },
		Logger:         config.log,
	})
	if err != nil {
		return nil, nil, errors.Join(err, limiter.Close())
	}
	return limit(next), limiter, nil
}
