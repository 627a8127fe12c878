package pgfeed

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"golang.org/x/sync/errgroup"

	"github.com/go-nearside/nearside/invalidation/feed"
)

// causeTimeout is how long a reader that has lost its slot waits for the error from its backend.
const causeTimeout = 2 * time.Second

// stream reads the slot until something fails. It returns nil if another process took the slot
// first.
func (s *session) stream(ctx context.Context, state slot) error {
	position := uint64(state.confirmed)
	conn, pid, err := s.start(ctx)
	if err != nil {
		if code(err) == objectInUse {
			return pause(ctx, pollInterval)
		}
		return err
	}
	defer closeConn(conn)
	_ = s.db.do(ctx, s.markPublication) // the feed works without the mark, and the next stream tries again
	s.to.Resume()
	s.late.Store(true) // until follow has read the checkpoint
	s.reads.Store(true)
	defer s.reads.Store(false)
	r := &reader{session: s, conn: conn, pid: pid, relations: make(map[uint32]*relation), queue: feed.NewQueue(s.to, position, s.invisible)}
	work, working := errgroup.WithContext(ctx)
	r.announce = sync.OnceFunc(func() {
		work.Go(func() error { return r.queue.Announce(working, s.log) })
	})
	work.Go(func() error { return r.receive(working) })
	work.Go(func() error { return r.queue.Run(working) })
	work.Go(func() error {
		err := r.follow(working, position, uint64(state.now))
		if errors.Is(err, errSlotReleased) {
			// The backend has sent the cause on the replication connection. Let receive report that instead.
			_ = pause(working, causeTimeout)
		}
		return err
	})
	err = work.Wait()
	if code(err) == undefinedObject {
		// The publication did not exist when these changes were made, so PostgreSQL can never decode them.
		closeConn(conn)
		return s.db.do(ctx, func(ctx context.Context, conn *pgx.Conn) error {
			if _, err := conn.Exec(ctx, `SELECT pg_drop_replication_slot($1)`, s.slot); err != nil {
				return err
			}
			return errChanged
		})
	}
	return err
}

// start begins replication from the last confirmed position. It also returns the PID of the backend, which a
// proxy may hide from the handshake.
func (s *session) start(ctx context.Context) (conn *pgconn.PgConn, pid int64, err error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	conn, err = s.connectReplication(ctx, s.encoding)
	if err != nil {
		return nil, 0, err
	}
	pid, err = s.startOn(ctx, conn)
	if err != nil {
		closeConn(conn)
		return nil, 0, err
	}
	return conn, pid, nil
}

func (s *session) startOn(ctx context.Context, conn *pgconn.PgConn) (pid int64, err error) {
	statements := []string{"SELECT pg_backend_pid()", resetFormats}
	for _, target := range s.to.Targets() { // see replace
		statements = append(statements, fmt.Sprintf(`SELECT pg_advisory_lock_shared(hashtext(%s), hashtext(%s))`, literal(s.prefix()), literal(target)))
	}
	results, err := conn.Exec(ctx, strings.Join(statements, ";")).ReadAll()
	if err != nil {
		return 0, err
	}
	pid, err = strconv.ParseInt(string(results[0].Rows[0][0]), 10, 64)
	if err != nil {
		return 0, err
	}
	return pid, pglogrepl.StartReplication(ctx, conn, pgx.Identifier{s.slot}.Sanitize(), 0, pglogrepl.StartReplicationOptions{
		PluginArgs: []string{"proto_version '1'", "publication_names " + literal(s.publication())},
	})
}
