package pgfeed

import (
	"context"
	"fmt"
	"maps"
	"strconv"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"golang.org/x/sync/errgroup"
)

// stream reads the slot until something fails. It returns nil if another process took the slot
// first.
func (s *session) stream(ctx context.Context, state slot) error {
	position := uint64(state.confirmed)
	conn, err := s.start(ctx)
	if err != nil {
		if code(err) == objectInUse {
			return pause(ctx, pollInterval)
		}
		return err
	}
	defer closeConn(conn)
	s.late.Store(true) // until follow has read the checkpoint
	s.reads.Store(true)
	defer s.reads.Store(false)
	r := s.newReader(conn, position)
	work, working := errgroup.WithContext(ctx)
	work.Go(func() error { return r.receive(working) })
	work.Go(func() error { return r.invalidate(working) })
	work.Go(func() error { return r.follow(working, position, uint64(state.now)) })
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

func closeConn(conn *pgconn.PgConn) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	conn.Close(ctx)
}

// walTimeout is how long either end of the replication connection waits for a silent peer.
const walTimeout = 10 * time.Second

// start begins replication from the last confirmed position.
func (s *session) start(ctx context.Context) (*pgconn.PgConn, error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	config := s.config.Config.Copy()
	maps.Copy(config.RuntimeParams, parameters)
	config.RuntimeParams["client_encoding"] = s.encoding
	config.RuntimeParams["replication"] = "database"
	config.RuntimeParams["wal_sender_timeout"] = strconv.FormatInt(walTimeout.Milliseconds(), 10)
	config.RuntimeParams["application_name"] = applicationName()
	conn, err := pgconn.ConnectConfig(ctx, config)
	if err != nil {
		return nil, err
	}
	if err := s.startOn(ctx, conn); err != nil {
		closeConn(conn)
		return nil, err
	}
	return conn, nil
}

func (s *session) startOn(ctx context.Context, conn *pgconn.PgConn) error {
	for _, target := range s.to.Targets() { // see replace
		if _, err := conn.Exec(ctx, fmt.Sprintf(`SELECT pg_advisory_lock_shared(hashtext(%s), hashtext(%s))`, literal(s.prefix()), literal(target))).ReadAll(); err != nil {
			return err
		}
	}
	return pglogrepl.StartReplication(ctx, conn, pgx.Identifier{s.slot}.Sanitize(), 0, pglogrepl.StartReplicationOptions{
		PluginArgs: []string{"proto_version '1'", "publication_names " + literal(s.publication())},
	})
}
