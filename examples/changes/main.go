// Changes compares three ways to invalidate a cache after external writes. It measures their latency
// and the changes missed while the listeners are stopped.
//
//	go run -C examples ./changes
//
// Pub/sub requires every writer to publish, and loses messages while a subscriber is disconnected. A
// Redis stream filled from an outbox table suits events that other services also consume. PostgreSQL's
// WAL needs no cooperation from writers.
//
// The example starts redis-server and PostgreSQL, which must be installed.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"time"

	"github.com/go-nearside/nearside/internal/dev/pgproc"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := run(ctx, os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "changes:", err)
		os.Exit(1)
	}
}

const (
	products = 100
	timed    = 50              // changes whose latency is measured
	downtime = 2 * time.Second // how long the listeners are stopped
)

func run(ctx context.Context, out io.Writer) (err error) {
	end := func(close func() error) { err = errors.Join(err, close()) }
	redis, err := redistest.Launch()
	if err != nil {
		return err
	}
	defer redis.Close()
	postgres, err := pgproc.New("wal_level=logical")
	if err != nil {
		return fmt.Errorf("%w: install it: %s", err, pgproc.Install())
	}
	defer end(postgres.Close)
	w, err := openWorld(ctx, redis.Addr(), postgres.URL)
	if err != nil {
		return err
	}
	defer end(w.close)

	fmt.Fprintf(out, "Two instances cache %d products. An external program updates a product %d times.\n\n", products, timed)
	fmt.Fprintf(out, "  %-18s %22s %12s\n", "notified through", "time until both fresh", "slowest")
	for _, way := range w.ways {
		if err := way.listen(ctx); err != nil {
			return err
		}
		times := make([]time.Duration, timed)
		for i := range times {
			if times[i], err = w.timeChange(ctx, way, int64(i)); err != nil {
				return err
			}
		}
		slices.Sort(times)
		fmt.Fprintf(out, "  %-18s %22s %12s\n", way.name, "after "+ms(times[timed/2]), ms(times[timed-1]))
	}

	fmt.Fprintf(out, "\nAll %[2]d products now change while the listeners are stopped for %[1]v.\n\n", downtime, products)
	for _, way := range w.ways {
		way.leave()
	}
	if err := errors.Join(w.fillCaches(ctx), w.changeAll(ctx), pause(ctx, downtime)); err != nil {
		return err
	}
	for _, way := range w.ways {
		if err := way.listen(ctx); err != nil {
			return err
		}
	}
	if err := pause(ctx, time.Second); err != nil {
		return err
	}
	fmt.Fprintf(out, "  %-18s %22s %12s\n", "", "changes received", "old rows")
	for _, way := range w.ways {
		old, err := w.old(ctx, way)
		if err != nil {
			return err
		}
		fmt.Fprintf(out, "  %-18s %22d %12d\n", way.name, way.received(), old)
	}
	fmt.Fprint(out, `
Stale rows stay until they expire. Use pub/sub for notifications that may be lost, a stream for events that other services also
consume, and the WAL for caches, because it needs no cooperation from writers. A service calls Invalidate after its own writes.
`)
	return nil
}

func ms(d time.Duration) string { return fmt.Sprintf("%.1f ms", float64(d.Microseconds())/1000) }

func pause(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
