// Fencing shows why a lock with a TTL needs a fencing token.
//
//	go run -C examples ./fencing
//
// The first owner is suspended beyond the lock's 300 ms TTL and then writes. The scenario runs twice:
// against a table that accepts every write, and against one that rejects outdated tokens.
//
// Redis and the database are embedded unless REDIS_URL or DATABASE_URL is set. With PostgreSQL, tokens
// come from a sequence.
package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/alicebob/miniredis/v2"
	_ "github.com/jackc/pgx/v5/stdlib" // the driver "pgx"
	"github.com/redis/go-redis/v9"
	_ "modernc.org/sqlite" // the driver "sqlite"

	"github.com/go-nearside/nearside/lock"
)

const (
	ttl        = 300 * time.Millisecond
	suspension = 500 * time.Millisecond // how long the first owner is suspended
)

const schema = `
	CREATE TABLE IF NOT EXISTS report (id INTEGER PRIMARY KEY, author TEXT NOT NULL, fence BIGINT NOT NULL);
	DELETE FROM report;
	INSERT INTO report VALUES (1, 'nobody', 0), (2, 'nobody', 0)`

// The two ways to write a report. The second one is safe: it changes no row if a newer owner has
// written.
const (
	plainWrite  = "UPDATE report SET author = $1, fence = $2 WHERE id = $3"
	fencedWrite = "UPDATE report SET author = $1, fence = $2 WHERE id = $3 AND fence <= $2"
)

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	if err := run(ctx, os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "fencing:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, out io.Writer) (err error) {
	url := os.Getenv("REDIS_URL")
	if url == "" {
		server, err := miniredis.Run()
		if err != nil {
			return err
		}
		defer server.Close()
		server.ClockTTL(true) // expire keys in real time
		url = "redis://" + server.Addr()
	}
	options, err := redis.ParseURL(url)
	if err != nil {
		return fmt.Errorf("REDIS_URL: %w", err)
	}
	rdb := redis.NewClient(options)
	defer rdb.Close()
	db, fences, err := openDatabase(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		return err
	}
	defer db.Close()

	// Renewal is off to simulate a suspended process.
	locker, err := lock.New(rdb, lock.Options{Namespace: "fencing", TTL: ttl, RenewEvery: lock.Off, FenceSource: fences})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, locker.Close()) }()

	fmt.Fprintln(out, "1. Without fencing, the table accepts every write.")
	if err := play(ctx, out, locker, db, 1, plainWrite, "the first owner"); err != nil {
		return err
	}
	fmt.Fprintln(out, "\n2. With fencing, the table rejects writes with an outdated token.")
	return play(ctx, out, locker, db, 2, fencedWrite, "the second owner")
}

// openDatabase opens PostgreSQL at url, or an embedded SQLite if url is empty. With PostgreSQL, a sequence
// supplies the tokens.
func openDatabase(ctx context.Context, url string) (db *sql.DB, fences func(context.Context, string) (uint64, error), err error) {
	if url == "" {
		db, err = sql.Open("sqlite", ":memory:")
	} else {
		db, err = sql.Open("pgx", url)
	}
	if err != nil {
		return nil, nil, err
	}
	db.SetMaxOpenConns(1) // each connection to :memory: is a separate database
	_, err = db.ExecContext(ctx, schema)
	if err == nil && url != "" {
		_, err = db.ExecContext(ctx, "CREATE SEQUENCE IF NOT EXISTS fences")
		fences = func(ctx context.Context, _ string) (fence uint64, err error) {
			return fence, db.QueryRowContext(ctx, "SELECT nextval('fences')").Scan(&fence)
		}
	}
	if err != nil {
		return nil, nil, errors.Join(err, db.Close())
	}
	return db, fences, nil
}

// play has two owners write the same report, and checks whose write remains.
func play(ctx context.Context, out io.Writer, locker *lock.Locker, db *sql.DB, report int, statement, want string) error {
	began := time.Now()
	say := func(format string, args ...any) {
		fmt.Fprintf(out, "   %4d ms  %s\n", time.Since(began).Milliseconds(), fmt.Sprintf(format, args...))
	}
	write := func(who string, lease *lock.Lease) error {
		result, err := db.ExecContext(ctx, statement, who, int64(lease.Fence()), report)
		if err != nil {
			return err
		}
		rows, err := result.RowsAffected()
		say("%s writes with token %d: %d row changed (its lease: %v)", who, lease.Fence(), rows, errOr(lease.Err(), "held"))
		return err
	}

	first, err := locker.Acquire(ctx, "report")
	if err != nil {
		return err
	}
	say("the first owner acquires the lock and is suspended")
	wakes := time.After(suspension)

	second, err := locker.Acquire(ctx, "report")
	if err != nil {
		return err
	}
	say("the lock expires and the second owner acquires it")
	if err := write("the second owner", second); err != nil {
		return err
	}
	<-wakes
	if err := write("the first owner", first); err != nil {
		return err
	}

	var author string
	if err := db.QueryRowContext(ctx, "SELECT author FROM report WHERE id = $1", report).Scan(&author); err != nil {
		return err
	}
	say("the report is by %s", author)
	if author != want {
		return fmt.Errorf("expected the report by %s, and it is by %s", want, author)
	}
	if err := first.Release(ctx); !errors.Is(err, lock.ErrLost) {
		return fmt.Errorf("expected the first owner to lose its lock, but Release returned %v", err)
	}
	return second.Release(ctx)
}

func errOr(err error, text string) string {
	if err == nil {
		return text
	}
	return err.Error()
}
