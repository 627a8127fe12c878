package pgfeed

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/login"
	"github.com/go-nearside/nearside/internal/retry"
	"github.com/go-nearside/nearside/invalidation/feed"
)

// source reads a slot. A session restarts after an error or a change of a table's definition. Its steps are:
//
//	setup (publication) -> wait until the slot is free -> invalidate newly followed tables -> read changes into a batch
//	  -> wait until they are visible -> invalidate -> confirm
//	concurrently, watch reports progress and polls the catalog for DDL
type source struct {
	config *pgx.ConnConfig
	hook   ConnectHook // or nil
	slot   string      // also names the publication
	logins login.Gate

	allowsUnlimitedWAL bool

	worked                bool // setup has succeeded once
	hasTransactionTimeout bool // the server has that setting
	run                   serverRun
	backlog               feed.Backlog[int64] // of LSNs; owned by watch

	current atomic.Pointer[session] // for End; nil between sessions

	// first is the first transaction of the latest stream that had one, or nil.
	first atomic.Pointer[pglogrepl.BeginMessage]
}

// Stream reads the slot, starting a new session whenever the tables change.
func (s *source) Stream(ctx context.Context, to *feed.Sink) error {
	for {
		err := s.session(ctx, to)
		if errors.Is(err, feed.ErrStalled) {
			return errors.Join(err, pause(ctx, 4*pollInterval)) // lets another instance take the slot
		}
		if !errors.Is(err, errChanged) || ctx.Err() != nil {
			return explain(err)
		}
	}
}

// errChanged ends a session because a table's definition has changed.
var errChanged = errors.New("the tables have changed")

// session is the state shared by the goroutines of one session.
type session struct {
	*source
	db       *database
	to       *feed.Sink
	log      string // identifies the run of the server in a feed.Position
	encoding string // overrides client_encoding for the row values, if not empty

	reads     atomic.Bool                   // this process reads the slot
	late      atomic.Bool                   // a whole table has yet to be invalidated
	uncovered atomic.Bool                   // the process that reads the slot lacks one of this process's targets
	tables    atomic.Pointer[tables]        // the followed tables, as of the last poll
	reader    atomic.Pointer[cache.Finding] // a problem with the process that reads the slot, or nil

	// newPartitions maps the OIDs of partitions that the WAL has shown, but no poll yet, to the names
	// of their tables.
	newPartitions sync.Map

	viewRefused bool      // guarded by db.mu; see flush
	lacking     time.Time // owned by read; since when the reader has lacked one of this process's targets
}

func (s *source) session(ctx context.Context, to *feed.Sink) error {
	conn, err := s.connect(ctx)
	if err != nil {
		return err
	}
	run := &session{source: s, db: &database{life: ctx, conn: conn}, to: to}
	defer run.db.close()
	followed, err := s.setup(ctx, run.db, to)
	if err != nil {
		return err
	}
	run.tables.Store(&followed)
	if server := conn.PgConn().ParameterStatus("server_encoding"); server == "SQL_ASCII" {
		run.encoding = server // one invalid byte would otherwise stop the stream for good
	}
	run.log = s.run.start + " " + s.run.reset
	s.current.Store(run)
	defer s.current.Store(nil)

	work, ctx := errgroup.WithContext(ctx)
	polled, signalPolled := context.WithCancel(ctx)
	defer signalPolled()
	work.Go(func() error { return run.watch(ctx, signalPolled) })
	work.Go(func() error {
		// The first report decides whether Run retries a setup error, so the error must not overtake it.
		defer func() { <-polled.Done() }()
		return run.read(ctx)
	})
	return work.Wait()
}

// read waits until the slot is free, and then reads it.
func (s *session) read(ctx context.Context) error {
	for {
		state, err := s.readSlot(ctx, s.db)
		if err != nil {
			return err
		}
		wait := pollInterval
		switch {
		case len(*s.tables.Load()) == 0: // watch reports why, and ends the session once a table can be followed
		case !state.exists || state.lost:
			wait = 0
			err = s.create(ctx, state)
		case state.confirmed == 0: // another instance is creating the slot
		case state.active:
			s.to.Suspend()
			var replaced bool
			replaced, err = s.replace(ctx, state)
			if replaced {
				wait = pollInterval / 50 // take the slot before the other process reconnects
			}
		default:
			wait = 0
			err = s.stream(ctx, state)
		}
		if err == nil {
			err = pause(ctx, wait)
		}
		if err != nil {
			return err
		}
	}
}

// pollInterval is the interval between polls of the database.
const pollInterval = 500 * time.Millisecond

func pause(ctx context.Context, d time.Duration) error {
	retry.Sleep(ctx.Done(), d)
	return ctx.Err()
}
