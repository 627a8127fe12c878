package history

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"time"

	"github.com/go-nearside/nearside/invalidation/feed"
)

// changes is a database log that includes external writes. One instance's feed reads it.
type changes struct {
	w    *world
	in   *local
	next chan change

	random *rand.Rand
	undone []change // not yet confirmed by Redis; owned by Stream
}

type change struct {
	key     string
	version int
}

// foreign writes keys without invalidating them, like a psql session.
func (w *world) foreign(ctx context.Context, log *changes, keys []string, random *rand.Rand) {
	for ctx.Err() == nil {
		key := keys[random.IntN(len(keys))]
		_, version, err := w.commit(ctx, key)
		if err != nil {
			w.check.t.Error(err)
			return
		}
		select {
		case log.next <- change{key, version}:
			time.Sleep(time.Duration(random.IntN(20)) * time.Millisecond)
		case <-ctx.Done():
		}
	}
}

// updateConcurrently calls Update on keys that external writers also change.
func (w *world) updateConcurrently(ctx context.Context, instances []instance, keys []string, random *rand.Rand) {
	for ctx.Err() == nil {
		w.update(ctx, instances[random.IntN(len(instances))], keys[random.IntN(len(keys))])
		time.Sleep(time.Duration(random.IntN(20)) * time.Millisecond)
	}
}

// follow runs the feed of an instance until ctx ends.
func (w *world) follow(ctx context.Context, log *changes) {
	f, err := feed.New(log, feed.Config{Name: "history", Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		w.check.t.Error(err)
		return
	}
	feed.Keys(f, "rows", log.in.rows, func(r feed.Row) (string, error) { return r.Text("key") })
	if err := f.Run(ctx); err != nil {
		w.check.t.Error(err)
	}
}

// Stream delivers the changes. It fails occasionally, and resumes with the unconfirmed ones.
func (l *changes) Stream(ctx context.Context, to *feed.Sink) error {
	to.Report(feed.Progress{Active: true})
	for {
		if len(l.undone) == 0 {
			select {
			case c := <-l.next:
				l.undone = append(l.undone, c)
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		for more := true; more; {
			select {
			case c := <-l.next:
				l.undone = append(l.undone, c)
			default:
				more = false
			}
		}
		batch := to.Batch()
		for _, c := range l.undone {
			batch.Row("rows", feed.NewRow([]string{"key"}, [][]byte{[]byte(c.key)}))
		}
		if l.random.IntN(20) == 0 {
			return errors.New("the log connection failed")
		}
		era := l.w.check.now()
		if err := batch.Invalidate(ctx); err != nil {
			return err
		}
		for _, c := range l.undone {
			l.w.wrote(era, l.in, c.key, c.version, nil)
			l.in.mark(ctx, l.in.direct, c.key, c.version)
		}
		l.undone = nil
	}
}
