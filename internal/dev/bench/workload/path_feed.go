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

// changedRows is the number of rows that are updated in turn.
const changedRows = 1000

// updates changes rows in PostgreSQL, and notes when another process drops them.
type updates struct {
	update func(row int) error
	heard  [changedRows]chan time.Time
}

func (u *updates) hear(keys []string) {
	for _, key := range keys {
		select {
		case u.heard[must(index(key))] <- time.Now():
		default: // a repeated invalidation
		}
	}
}

// delay returns how long after a time the other process has dropped a row.
func (u *updates) delay(row int, since time.Time) (time.Duration, error) {
	select {
	case at := <-u.heard[row]:
		return at.Sub(since), nil
	case <-time.After(timeout):
		return 0, errors.New("the other process was not notified")
	}
}

// changed measures the median time from an UPDATE until another process drops the row. Either the writer calls
// Invalidate, or a feed does. The writer waits for that, and pauses before each UPDATE.
func changed(byFeed bool, pause time.Duration) func(job) (result, error) {
	return medianDelay(byFeed, func(j job, u *updates) (delays []time.Duration, err error) {
		for began := time.Now(); len(delays) < 10 || time.Since(began).Seconds() < j.seconds; {
			time.Sleep(pause)
			called := time.Now()
			if err := u.update(0); err != nil {
				return nil, err
			}
			delay, err := u.delay(0, called)
			if err != nil {
				return nil, err
			}
			delays = append(delays, delay)
		}
		return delays, nil
	})
}

// changedSteadily is like changed for a writer with a fixed number of updates per second.
func changedSteadily(byFeed bool, rate int) func(job) (result, error) {
	return medianDelay(byFeed, func(j job, u *updates) (delays []time.Duration, err error) {
		called := make([]time.Time, min(max(10, int(float64(rate)*j.seconds)), changedRows))
		began := time.Now()
		for row := range called {
			time.Sleep(time.Until(began.Add(time.Duration(row) * time.Second / time.Duration(rate))))
			called[row] = time.Now()
			if err := u.update(row); err != nil {
				return nil, err
			}
		}
		for row, at := range called {
			delay, err := u.delay(row, at)
			if err != nil {
				return nil, err
			}
			delays = append(delays, delay)
		}
		return delays, nil
	})
}

func medianDelay(byFeed bool, run func(job, *updates) ([]time.Duration, error)) func(job) (result, error) {
	return func(j job) (m result, err error) {
		err = withUpdates(j, byFeed, func(u *updates) error {
			delays, err := run(j, u)
			if err == nil {
				m.value = percentile(delays, 50).Seconds()
			}
			return err
		})
		return m, err
	}
}

// withUpdates calls use with a new database and two caches of its rows.
func withUpdates(j job, byFeed bool, use func(*updates) error) (err error) {
	postgres, err := pgproc.New("wal_level=logical", "max_slot_wal_keep_size=1GB")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, postgres.Close()) }()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	writer, err := pgx.Connect(ctx, postgres.URL)
	if err != nil {
		return err
	}
	defer writer.Close(ctx)
	if _, err := writer.Exec(ctx, "CREATE TABLE t (id TEXT PRIMARY KEY, n INT)"); err != nil {
		return err
	}
	for i := range changedRows {
		if _, err := writer.Exec(ctx, "INSERT INTO t VALUES ($1, 0)", nthKey(i)); err != nil {
			return err
		}
	}
	here, err := openCache(j, func(int) int { return 0 }, 0, defaultPolicy)
	if err != nil {
		return err
	}
	defer here.close()
	there, err := openCache(j, func(int) int { return 0 }, 0, defaultPolicy)
	if err != nil {
		return err
	}
	defer there.close()
	var u updates
	for i := range u.heard {
		u.heard[i] = make(chan time.Time, 1)
	}
	there.client.Bus().Subscribe(j.row, invalidation.Handler{Keys: u.hear})
	if byFeed {
		f, err := pgfeed.New(pgfeed.Config{ConnString: postgres.URL, Slot: "bench", Logger: slog.New(slog.NewTextHandler(io.Discard, nil))})
		if err != nil {
			return err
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
			return err
		}
	}

	u.update = func(row int) error {
		_, err := writer.Exec(ctx, "UPDATE t SET n = n + 1 WHERE id = $1", nthKey(row))
		if err != nil || byFeed {
			return err
		}
		return here.rows.Invalidate(ctx, nthKey(row))
	}
	return use(&u)
}
