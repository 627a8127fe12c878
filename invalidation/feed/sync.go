package feed

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/go-nearside/nearside/internal/share"
)

// Sync needs no list of the instances:
//
//	caller  reads the end of the log -> publishes a request for it -> waits for an announcement
//	reader  invalidates up to there  -> announces its position and its targets
//
// messages.go carries both, and announce.go is the reader's side.

// Position is a place in a database's log.
//
// For authors of sources.
type Position struct {
	Log    string // identifies the history within which offsets are comparable
	Offset uint64 // as passed to a Queue
}

// Log is a source that supports [Feed.Sync]. Its reader runs [Queue.Announce].
//
// For authors of sources.
type Log interface {
	Source
	// End returns a position that follows all transactions that have committed, and that the reader reaches without
	// further writes. It is called concurrently with Stream.
	End(ctx context.Context) (Position, error)
}

const (
	syncTimeout = 10 * time.Second
	askEvery    = 250 * time.Millisecond // a request can be lost, or reach no reader during a takeover
)

var errNotRunning = errors.New("it is not running")

// Sync waits until Redis has confirmed the invalidations for all transactions that committed before the call, whichever
// instance reads the log. A read with cache.Consistent then sees those writes on every instance. Concurrent calls share
// their queries: one or two with pgfeed, and one SHOW statement with mysqlfeed. They write no change or message to the
// log. Sync does not cover the DDL that pgfeed finds by polling.
//
// It fails when ctx is done or after ten seconds, and at once if the feed is not running or not connected. With kafkafeed
// and streamfeed, the error wraps errors.ErrUnsupported.
func (f *Feed) Sync(ctx context.Context) error {
	if err := f.sync(ctx); err != nil {
		return fmt.Errorf("feed %s: sync: %w", f.config.Name, err)
	}
	return nil
}

func (f *Feed) sync(ctx context.Context) error {
	if _, ok := f.source.(Log); !ok {
		return fmt.Errorf("%w: the source cannot read the end of the database's log", errors.ErrUnsupported)
	}
	s := f.syncer.Load()
	if s == nil {
		return errNotRunning
	}
	ctx, cancel := context.WithTimeout(ctx, syncTimeout)
	defer cancel()
	w, err := s.waits.Do(ctx)
	if errors.Is(err, share.ErrStopped) {
		return errNotRunning
	}
	if err != nil {
		return err
	}
	f.setOrigin(w.end.Log)
	for {
		select {
		case <-w.reached:
			return nil
		case <-time.After(askEvery):
			s.ask(ctx, w.end)
		case <-s.stopped:
			return errNotRunning
		case <-ctx.Done():
			return fmt.Errorf("no instance with these rules has read that far: %w", ctx.Err())
		}
	}
}

// syncer is the state of Sync during one Run.
type syncer struct {
	*messenger
	log     Log
	waits   *share.Calls[*wait]
	stopped <-chan struct{}

	mu      sync.Mutex
	waiting []*wait // guarded by mu; not older than syncTimeout when one is added
}

// wait is shared by the calls of Sync that have read the same end of the log.
type wait struct {
	end     Position
	began   time.Time
	reached chan struct{}
}

// startSyncer enables Sync until stop is called, if the source supports it.
func (f *Feed) startSyncer(ctx context.Context) (stop func()) {
	log, ok := f.source.(Log)
	if !ok {
		return func() {}
	}
	ctx, cancel := context.WithCancel(ctx)
	s := &syncer{log: log, waits: share.New[*wait](), stopped: ctx.Done()}
	s.messenger = f.newMessenger(s.release)
	var running sync.WaitGroup
	running.Go(func() { s.waits.Serve(ctx, s.begin) })
	f.syncer.Store(s)
	return func() {
		f.syncer.Store(nil)
		cancel()
		running.Wait()
		s.unsubscribe()
	}
}

// begin reads the end of the log, and asks the reader to report when it gets there.
func (s *syncer) begin(ctx context.Context) (*wait, error) {
	end, err := s.log.End(ctx)
	if err != nil {
		return nil, fmt.Errorf("reading the end of the log: %w", err)
	}
	w := &wait{end: end, began: time.Now(), reached: make(chan struct{})}
	s.mu.Lock()
	s.waiting = slices.DeleteFunc(s.waiting, func(old *wait) bool { return time.Since(old.began) > syncTimeout })
	s.waiting = append(s.waiting, w)
	s.mu.Unlock()
	s.ask(ctx, end)
	return w, nil
}

// release ends the waits up to an announced position. That is not remembered for later waits, because a log can be reset.
func (s *syncer) release(reached Position) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var left []*wait
	for _, w := range s.waiting {
		if w.end.Log == reached.Log && w.end.Offset <= reached.Offset {
			close(w.reached)
		} else {
			left = append(left, w)
		}
	}
	s.waiting = left
}
