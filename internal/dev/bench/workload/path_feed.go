package main

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/go-nearside/nearside/internal/dev/pgproc"
	"github.com/go-nearside/nearside/invalidation"
	"github.com/go-nearside/nearside/invalidation/feed"
	"github.com/go-nearside/nearside/invalidation/pgfeed"
)

// changed measures the median time from an UPDATE in PostgreSQL until another process drops the row. Either
// the writer calls Invalidate, or a feed does. The writer pauses before each UPDATE.
func changed(byFeed bool, pause time.Duration) func(job) (result, error) {
	return func(j job) (m result, err error) {
		postgres, err := pgproc.New("wal_level=logical")
		if err != nil {
			return m, err
		}
		defer func() { err = errors.Join(err, postgres.Close()) }()
		ctx, cancel := context.WithCancel(context.Background())
		defer cancel()
		writer, err := pgx.Connect(ctx, postgres.URL)
		if err != nil {
			return m, err
		}
		defer writer.Close(ctx)
		if _, err := writer.Exec(ctx, "CREATE TABLE t (id TEXT PRIMARY KEY, n INT); INSERT INTO t VALUES ('"+nthKey(0)+"', 0)"); err != nil {
			return m, err
		}
		here, err := openCache(j, func(int) int { return 0 }, 0, defaultPolicy)
		if err != nil {
			return m, err
		}
		defer here.close()
		there, err := openCache(j, func(int) int { return 0 }, 0, defaultPolicy)
		if err != nil {
			return m, err
		}
		defer there.close()
		notified := make(chan time.Time, 100)
		there.client.Bus().Subscribe(j.row, invalidation.Handler{Keys: func([]string) { notified <- time.Now() }})
		if byFeed {
			f, err := pgfeed.New(pgfeed.Config{ConnString: postgres.URL, Slot: "bench", Logger: slog.New(slog.NewTextHandler(io.Discard, nil))})
			if err != nil {
				return m, err
			}
			feed.Keys(f, "t", here.rows, func(r feed.Row) (string, error) { return r.Text("id") })
			ended := make(chan error, 1)
			go func() { ended <- f.Run(ctx) }()
			defer func() { cancel(); err = errors.Join(err, <-ended) }()
			if err := await(func() error {
				if !f.Stats().Active {
					return errors.New("the feed is not active")
				}
				return nil
			}); err != nil {
				return m, err
			}
		}
		var took []time.Duration
		for began := time.Now(); len(took) < 10 || time.Since(began) < time.Duration(j.seconds*float64(time.Second)); {
			time.Sleep(pause)
			called := time.Now()
			if _, err := writer.Exec(ctx, "UPDATE t SET n = n + 1"); err != nil {
				return m, err
			}
			if !byFeed {
				if err := here.rows.Invalidate(ctx, nthKey(0)); err != nil {
					return m, err
				}
			}
			select {
			case at := <-notified:
				took = append(took, at.Sub(called))
			case <-time.After(timeout):
				return m, errors.New("the other process was not notified")
			}
		}
		m.value = percentile(took, 50).Seconds()
		return m, nil
	}
}
