package mysqlfeed

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/go-nearside/nearside/internal/errlist"
	"github.com/go-nearside/nearside/internal/retry"
	"github.com/go-nearside/nearside/invalidation/feed"
)

// source reads the binary log. A session restarts after an error. Its steps are:
//
//	check the server -> take the lock -> find the checkpoint -> read transactions into a queue
//	  -> wait until they are visible -> invalidate -> store the checkpoint
//	concurrently, watch reports progress
type source struct {
	connector
	name string

	worked   bool                     // a session has started
	lost     checkpoint               // the log is unreadable from checkpoints up to this one; owned by stream
	backlog  feed.Backlog[checkpoint] // owned by watch
	upstream upstream                 // owned by watch

	current atomic.Pointer[session] // for End; nil between sessions

	// first is the first transaction of the latest stream that had one, or nil.
	first atomic.Pointer[datedChange]
}

// datedChange is the start of a transaction, with its time on the server's clock.
type datedChange struct {
	checkpoint
	time time.Time
}

// errResolved ends a session, so that the next one has a new privilege, or invalidates a table that can be followed again.
var errResolved = errors.New("a problem has been resolved")

// Stream reads the binary log until an error occurs.
func (s *source) Stream(ctx context.Context, to *feed.Sink) error {
	for {
		err := s.session(ctx, to)
		if errors.Is(err, feed.ErrStalled) {
			return errors.Join(err, pause(ctx, 4*pollInterval)) // lets another instance take the lock
		}
		if !errors.Is(err, errResolved) || ctx.Err() != nil {
			return explain(err)
		}
	}
}

// session is the state shared by the goroutines of one session.
type session struct {
	*source
	db *database
	to *feed.Sink

	run     atomic.Pointer[string] // the latest serverState.run
	catalog atomic.Pointer[catalog]
	reader  atomic.Pointer[reader] // nil while another instance reads the log

	failedChecks int   // in a row; owned by watch
	checkErr     error // of the latest; owned by watch
}

func (s *source) session(ctx context.Context, to *feed.Sink) error {
	db, err := s.connect(ctx)
	if err != nil {
		return err
	}
	defer db.close()
	run := &session{source: s, db: db, to: to}
	if err := run.setup(ctx); err != nil {
		return err
	}
	s.worked = true
	s.current.Store(run)
	defer s.current.Store(nil)

	work, ctx := errgroup.WithContext(ctx)
	started := make(chan struct{})
	work.Go(func() error { return run.read(ctx, started) })
	work.Go(func() error {
		select { // the first report ends the phase in which Run returns setup errors
		case <-started:
			return run.watch(ctx)
		case <-ctx.Done():
			return ctx.Err()
		}
	})
	return work.Wait()
}

// setup checks the server and the tables. The first time, all problems are returned together. Later, those that
// leave the feed partly working are only findings.
func (s *session) setup(ctx context.Context) error {
	server, serverErr := s.readServer(ctx)
	if serverErr != nil && (s.worked || !errors.Is(serverErr, feed.ErrSetup)) {
		return serverErr
	}
	c, err := s.readCatalog(ctx, server)
	if err != nil {
		return err
	}
	s.catalog.Store(c)
	if s.worked {
		return nil
	}
	errs := append(s.formatProblems(server.settings), serverErr)
	for _, rule := range slices.Sorted(maps.Keys(c.problems)) {
		errs = append(errs, c.problems[rule])
	}
	return errlist.Join(append(errs, c.columnErrors...)...)
}

// read waits for the lock, and then reads the log. It closes started once it is reading or standing by.
//
// The lock only saves work. Each checkpoint is true whoever stores it, so two readers are harmless.
func (s *session) read(ctx context.Context, started chan<- struct{}) error {
	lock := fmt.Sprintf("nearside %s %.6x", s.name, sha256.Sum256([]byte(s.to.Group(s.config.DBName))))
	start := sync.OnceFunc(func() { close(started) })
	for {
		row, err := s.db.row(ctx, fmt.Sprintf("SELECT GET_LOCK(%s, 0)", literal(lock)))
		if err != nil {
			return err
		}
		if row[0] == "1" {
			s.to.Resume()
			return s.stream(ctx, start)
		}
		s.to.Suspend()
		start()
		if err := pause(ctx, pollInterval); err != nil {
			return err
		}
	}
}

// End implements feed.Log. A commit is in the log before it returns.
func (s *source) End(ctx context.Context) (feed.Position, error) {
	current := s.current.Load()
	if current == nil {
		return feed.Position{}, errors.New("the feed is not connected to the server")
	}
	status, err := current.db.logStatus(ctx)
	if err != nil {
		return feed.Position{}, err
	}
	end, err := parsePosition(status[0], status[1])
	return feed.Position{Log: *current.run.Load(), Offset: uint64(end)}, err
}

// pollInterval is the interval between attempts to take the lock, and between checkpoints.
const pollInterval = 500 * time.Millisecond

func pause(ctx context.Context, d time.Duration) error {
	retry.Sleep(ctx.Done(), d)
	return ctx.Err()
}
