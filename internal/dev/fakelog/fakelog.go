// Package fakelog is the log of an imaginary database, for tests of feeds that need no server. It works inside
// testing/synctest.
package fakelog

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/go-nearside/nearside/internal/retry"
	"github.com/go-nearside/nearside/invalidation/feed"
)

// Row has the columns of a row. One that only the other side of an update has is NULL.
type Row map[string]string

// Null is the value of a column that is NULL.
const Null = "\x00"

// Log has one reader at a time, which continues where the previous one was confirmed. The zero value is empty.
type Log struct {
	History  string                   // the Position.Log
	Columns  map[string][]feed.Column // of the tables whose catalog is known
	HidesLag bool                     // the feeds report no lag, as before they have noticed it

	Ends   atomic.Int64 // calls of End
	Checks atomic.Int64 // visibility checks

	mu        sync.Mutex // guards the remaining fields
	changes   []change
	confirmed uint64
	taken     bool
	frozen    bool
	failure   error
	waker     chan struct{} // of the reader
}

type change struct {
	table         string
	before, after Row
	at            time.Time

	inserted  []Row // instead of before and after
	truncated bool
}

// Commit appends a change. before is nil for an insert, and after for a delete.
func (l *Log) Commit(table string, before, after Row) {
	l.append(change{table: table, before: before, after: after})
}

// Insert appends a transaction that inserts rows.
func (l *Log) Insert(table string, rows ...Row) { l.append(change{table: table, inserted: rows}) }

// Truncate appends a change of unknown rows.
func (l *Log) Truncate(table string) { l.append(change{table: table, truncated: true}) }

func (l *Log) append(c change) {
	c.at = time.Now()
	l.update(func() { l.changes = append(l.changes, c) })
}

// Confirmed reports whether the reader has recorded that all changes are invalidated.
func (l *Log) Confirmed() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.confirmed == uint64(len(l.changes))
}

// Freeze sets whether the reader receives nothing, without an error.
func (l *Log) Freeze(frozen bool) { l.update(func() { l.frozen = frozen }) }

// Fail makes all feeds fail with err, until it is called with nil.
func (l *Log) Fail(err error) { l.update(func() { l.failure = err }) }

func (l *Log) update(change func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	change()
	select {
	case l.waker <- struct{}{}:
	default:
	}
}

// Feed returns a feed of the log, without rules.
func (l *Log) Feed(t testing.TB) *feed.Feed {
	t.Helper()
	f, err := feed.New(l.Source(), feed.Config{Name: "fake", Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	return f
}

// Source returns the log as the source of a feed.
func (l *Log) Source() feed.Source { return source{l} }

type source struct{ *Log }

const pollInterval = 100 * time.Millisecond

func (s source) End(context.Context) (feed.Position, error) {
	s.Ends.Add(1)
	return s.position()
}

func (s source) position() (feed.Position, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return feed.Position{Log: s.History, Offset: uint64(len(s.changes))}, s.failure
}

func (s source) Stream(ctx context.Context, to *feed.Sink) error {
	if _, err := s.position(); err != nil {
		return err
	}
	for table, columns := range s.Columns {
		if _, err := to.CheckColumns(table, columns, false); err != nil {
			return err
		}
	}
	for {
		if err := s.report(to, false); err != nil {
			return err
		}
		if waker, from := s.take(); waker != nil {
			defer s.update(func() { s.taken = false })
			return s.read(ctx, to, waker, from)
		}
		if !retry.Sleep(ctx.Done(), pollInterval) {
			return ctx.Err()
		}
	}
}

func (s source) report(to *feed.Sink, active bool) error {
	s.mu.Lock()
	p := feed.Progress{Active: active, CaughtUp: true}
	if s.confirmed < uint64(len(s.changes)) && !s.HidesLag {
		p.Lag = time.Since(s.changes[s.confirmed].at)
	}
	err := s.failure
	s.mu.Unlock()
	if err == nil {
		to.Report(p)
	}
	return err
}

func (s source) take() (waker <-chan struct{}, from uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.taken {
		return nil, 0
	}
	s.taken = true
	s.waker = make(chan struct{}, 1)
	return s.waker, s.confirmed
}

func (s source) read(ctx context.Context, to *feed.Sink, waker <-chan struct{}, next uint64) error {
	queue := feed.NewQueue(to, next, func(context.Context, []uint64) ([]uint64, error) {
		s.Checks.Add(1)
		return nil, nil
	})
	work, ctx := errgroup.WithContext(ctx)
	work.Go(func() error { return queue.Run(ctx) })
	work.Go(func() error { return queue.Announce(ctx, s.History) })
	work.Go(func() (err error) {
		for {
			for _, c := range s.since(next, queue.Confirmed()) {
				next++
				err = errors.Join(err, queue.Add(ctx, c.batch(to), next, next))
			}
			err = errors.Join(err, s.report(to, true), ctx.Err())
			if err != nil {
				return err
			}
			select {
			case <-waker:
			case <-time.After(pollInterval):
			case <-ctx.Done():
			}
		}
	})
	return work.Wait()
}

// since records the reader's progress, and returns the changes that it has yet to receive.
func (s source) since(next, confirmed uint64) []change {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.confirmed = confirmed
	if s.frozen {
		return nil
	}
	return s.changes[next:]
}

func (c change) batch(to *feed.Sink) *feed.Batch {
	both := Row{}
	maps.Copy(both, c.before)
	maps.Copy(both, c.after)
	columns := slices.Sorted(maps.Keys(both))

	batch := to.Batch()
	switch {
	case c.truncated:
		batch.All("a table was truncated", c.table)
	case c.inserted != nil:
		for _, row := range c.inserted {
			batch.Row(c.table, row.convert(slices.Sorted(maps.Keys(row))))
		}
	case c.before == nil || c.after == nil:
		batch.Row(c.table, both.convert(columns))
	default:
		same := func(column string) bool { return c.before[column] == c.after[column] }
		batch.Update(c.table, same, c.before.convert(columns), c.after.convert(columns))
	}
	return batch
}

func (r Row) convert(columns []string) feed.Row {
	values := make([][]byte, len(columns))
	for i, column := range columns {
		if text, ok := r[column]; ok && text != Null {
			values[i] = []byte(text)
		}
	}
	return feed.NewRow(columns, values).Complete()
}
