package pgfeed_test

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/invalidation/pgfeed"
)

// A character that the feed's encoding lacks ends every connection at the same transaction.
func TestLag_GrowsAcrossReconnects_Long(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	p := w.process(t)
	run := func() (*pgfeed.Feed, func()) {
		f, err := pgfeed.New(pgfeed.Config{ConnString: w.postgres.URL + "&client_encoding=LATIN1", Slot: "shop", Logger: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		pgfeed.Keys(f, "products", p.products, byID)
		return f, feedtest.Run(t, f)
	}
	f, stop := run()
	awaitCaughtUp(t, f)
	w.postgres.SQL(t, `UPDATE products SET name = U&'\20AC'`)
	feedtest.Eventually(t, "the lag exceeds 11 s", func() bool { return f.Stats().Lag > 11*time.Second })
	for range 20 {
		if found := fmt.Sprint(p.client.Check(t.Context())); !strings.Contains(found, "LATIN1") {
			t.Fatalf("Check = %s", found)
		}
		time.Sleep(100 * time.Millisecond) // spreads the calls over several connections
	}

	stop()
	restarted := time.Now()
	f, _ = run()
	feedtest.Eventually(t, "a new process knows the age of the change", func() bool { return f.Stats().Lag > time.Since(restarted)+10*time.Second })
	if f.Stats().CaughtUp {
		t.Error("the feed reports that it has caught up")
	}
}

// A backend releases the slot when it fails, and a checkpoint can notice that before the error arrives.
func TestProblem_IsTheErrorOfTheBackendThatReleasedTheSlot(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	p, f, stop := w.withFeed(t)
	awaitCaughtUp(t, f)
	stop()
	w.postgres.SQL(t, `UPDATE products SET name = U&'\20AC'`)

	connString := w.proxyWith(t, delayStreamError) + "&client_encoding=LATIN1"
	f, err := pgfeed.New(pgfeed.Config{ConnString: connString, Slot: "shop", Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	pgfeed.Keys(f, "products", p.products, byID)
	feedtest.Run(t, f)
	var problem error
	feedtest.Eventually(t, "the feed fails", func() bool {
		problem = f.Stats().Problem
		return problem != nil
	})
	if !strings.Contains(problem.Error(), "LATIN1") {
		t.Errorf("Problem = %v; want the encoding error", problem)
	}
}

// delayStreamError relays a replication stream only once it has failed, and its error later than the rest.
func delayStreamError(client io.Writer, server io.Reader) {
	frontend := pgproto3.NewFrontend(server, io.Discard)
	var held []byte
	streaming := false
	for {
		message, err := frontend.Receive()
		if err != nil {
			return
		}
		_, starts := message.(*pgproto3.CopyBothResponse)
		_, fails := message.(*pgproto3.ErrorResponse)
		if streaming && fails {
			client.Write(held)
			held = nil
			time.Sleep(200 * time.Millisecond)
		}
		streaming = starts || streaming && !fails
		held, _ = message.Encode(held)
		if !streaming {
			client.Write(held)
			held = nil
		}
	}
}

// The postmaster survives the crash of a backend, but recovery undoes commits that were not flushed.
func TestCrash_OfOneBackendCountsAsRestart(t *testing.T) {
	t.Parallel()
	w := newWorld(t, "wal_writer_delay=10s")
	p, f, _ := w.withFeed(t)
	awaitCaughtUp(t, f)
	var writer, backend int
	if _, err := fmt.Sscanf(w.postgres.SQL(t, "SELECT pid FROM pg_stat_activity WHERE backend_type = 'walwriter'"), "%d", &writer); err != nil {
		t.Fatal(err)
	}
	conn, err := p.pool.Acquire(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Release()
	backend = int(conn.Conn().PgConn().PID())
	if err := syscall.Kill(writer, syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	defer syscall.Kill(writer, syscall.SIGCONT)
	if _, err := conn.Exec(t.Context(), "SET synchronous_commit = off; UPDATE products SET name = 'undone' WHERE id = 1"); err != nil {
		t.Fatal(err)
	}
	p.awaitName(t, 1, "undone")
	whole := f.Stats().Whole
	for _, pid := range []int{writer, backend} {
		syscall.Kill(pid, syscall.SIGKILL) // the postmaster may end the second one first
	}
	feedtest.Eventually(t, "the crash invalidates the cache", func() bool { return f.Stats().Whole > whole })
	feedtest.Eventually(t, "the cache matches the table", func() bool {
		got, err := p.products.Get(t.Context(), 1)
		return err == nil && got == w.postgres.SQL(t, "SELECT name FROM products WHERE id = 1")
	})
}

func TestTags_RowLeavesAListUnderTheDefaultReplicaIdentity(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	p := w.process(t)
	counts, err := cache.New(p.client, "counts", cache.Single(func(ctx context.Context, name string) (n int, err error) {
		err = p.pool.QueryRow(ctx, "SELECT count(*) FROM products WHERE name = $1", name).Scan(&n)
		return n, err
	}), cache.Policy{TTL: time.Hour}, cache.Hooks[string, int]{Tags: func(name string, _ int) []string { return []string{name} }})
	if err != nil {
		t.Fatal(err)
	}
	f := w.feed(t, slog.DiscardHandler)
	pgfeed.Tags(f, "products", p.client, func(r pgfeed.Row) ([]string, error) {
		name, err := r.Text("name")
		return []string{name}, err
	})
	feedtest.Run(t, f)
	awaitCaughtUp(t, f)
	await := func(want int) {
		t.Helper()
		feedtest.Eventually(t, fmt.Sprint("the count is ", want), func() bool { n, _ := counts.Get(t.Context(), "old"); return n == want })
	}
	await(100)
	w.postgres.SQL(t, "UPDATE products SET name = 'new' WHERE id = 1")
	await(99)
	const remedy = "ALTER TABLE products REPLICA IDENTITY FULL"
	p.awaitFinding(t, remedy)

	w.postgres.SQL(t, remedy)
	whole := f.Stats().Whole
	w.postgres.SQL(t, "UPDATE products SET name = 'new' WHERE id = 2")
	if await(98); f.Stats().Whole != whole {
		t.Error("all tags were invalidated despite the remedy")
	}
}
