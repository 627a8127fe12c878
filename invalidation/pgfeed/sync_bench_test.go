package pgfeed_test

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/go-nearside/nearside/internal/dev/pgtest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/invalidation/pgfeed"
)

// BenchmarkSync measures an UPDATE and the Sync after it, as at the end of a POST. The time depends on what flushes the WAL.
func BenchmarkSync(b *testing.B) {
	const unflushed = "BEGIN; UPDATE other SET n = n + 1"
	for _, c := range []struct {
		name, synchronousCommit string
		others                  string // runs 200 times a second on another connection
	}{
		{"idle", "on", ""},
		{"other commits", "on", "UPDATE other SET n = n + 1"},
		{"open transaction", "on", unflushed},
		{"asynchronous", "off", ""},
	} {
		b.Run(c.name, func(b *testing.B) {
			db, server := pgtest.Start(b, "wal_level=logical", "max_slot_wal_keep_size=1GB", "fsync=on", "synchronous_commit="+c.synchronousCommit), redistest.Shared(b)
			db.SQL(b, "CREATE TABLE products (id BIGINT PRIMARY KEY, name TEXT); INSERT INTO products VALUES (1, ''); CREATE TABLE other AS SELECT 0 AS n")
			p, err := openProcess(db.URL, server.Addr(), server.Prefix(b))
			if err != nil {
				b.Fatal(err)
			}
			defer p.close()
			f, err := pgfeed.New(pgfeed.Config{ConnString: db.URL, Slot: "shop", Logger: slog.New(slog.DiscardHandler)})
			if err != nil {
				b.Fatal(err)
			}
			pgfeed.Keys(f, "products", p.products, byID)

			ctx, stop := context.WithCancel(b.Context())
			var running sync.WaitGroup
			defer running.Wait()
			defer stop()
			running.Go(func() { _ = f.Run(ctx) }) // Sync fails if it ends early
			redistest.Eventually(b, "the feed has caught up", func() bool { return f.Sync(ctx) == nil })
			if c.others != "" {
				running.Go(func() { p.repeat(ctx, b, c.others) })
			}

			var times []time.Duration
			for b.Loop() {
				time.Sleep(rand.N(200 * time.Millisecond)) // not in step with the WAL writer
				began := time.Now()
				if _, err := p.pool.Exec(ctx, "UPDATE products SET name = random()"); err != nil {
					b.Fatal(err)
				}
				if err := f.Sync(ctx); err != nil {
					b.Fatal(err)
				}
				times = append(times, time.Since(began))
			}
			slices.Sort(times)
			b.ReportMetric(0, "ns/op") // it includes the pauses
			for unit, percent := range map[string]int{"p50-ms": 50, "p95-ms": 95} {
				b.ReportMetric(times[len(times)*percent/100].Seconds()*1000, unit)
			}
		})
	}
}

// repeat runs statements on one connection until ctx is done.
func (p *process) repeat(ctx context.Context, b *testing.B, statements string) {
	conn, err := p.pool.Acquire(ctx)
	if err != nil {
		b.Error(err)
		return
	}
	defer conn.Release()
	for ticks := time.Tick(5 * time.Millisecond); ctx.Err() == nil; <-ticks {
		if _, err := conn.Exec(ctx, statements); err != nil && ctx.Err() == nil {
			b.Error(err)
		}
	}
}
