package pgfeed

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/go-nearside/nearside/invalidation/feed"
)

// The end of the log is the insert position, because the flush position would miss asynchronous commits. The reader gets
// there only once the WAL is flushed. That is usually the case, and otherwise End commits a transaction that no slot decodes.
//
// PostgreSQL flushes a commit at once only if its transaction has written WAL, for which an exclusive lock on a temporary
// view suffices. A logical decoding message would reach every consumer that asks for messages, whatever its publication.
// Rolling one back in a subtransaction would overflow the snapshots of the standbys.
const (
	endSQL = `SELECT (inserted - '0/0')::bigint, inserted <= pg_current_wal_flush_lsn(), to_regclass('pg_temp.nearside_flush') IS NOT NULL
		FROM pg_current_wal_insert_lsn() inserted`

	lockViewSQL   = `LOCK TABLE pg_temp.nearside_flush IN ACCESS EXCLUSIVE MODE`
	createViewSQL = `CREATE OR REPLACE TEMPORARY VIEW nearside_flush AS SELECT`
	// takeIDSQL needs no privilege, but leaves the flush to the WAL writer, which waits for up to wal_writer_delay.
	takeIDSQL = `SELECT pg_current_xact_id()`
)

// End implements feed.Log.
func (s *source) End(ctx context.Context) (end feed.Position, err error) {
	current := s.current.Load()
	if current == nil {
		return end, errors.New("the feed is not connected to PostgreSQL")
	}
	end.Log = current.log
	err = current.db.do(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		var flushed, hasView bool
		err := conn.QueryRow(ctx, endSQL).Scan(&end.Offset, &flushed, &hasView)
		if err != nil || flushed {
			return err
		}
		return current.flush(ctx, conn, hasView)
	})
	return end, err
}

// flush makes PostgreSQL flush the WAL that it has written so far.
func (s *session) flush(ctx context.Context, conn *pgx.Conn, hasView bool) error {
	commit := func(statement string) error { // without waiting for a standby
		return conn.PgConn().Exec(ctx, "SET LOCAL synchronous_commit = local; "+statement).Close()
	}
	refused := func(err error) bool { return code(err) != "" }

	if hasView {
		err := commit(lockViewSQL)
		if !refused(err) { // behind a pooler, this may be another backend
			return err
		}
	}
	if !s.viewRefused {
		err := commit(createViewSQL)
		if !refused(err) {
			return err
		}
		s.viewRefused = !isTransient(err)
	}
	return commit(takeIDSQL)
}

// isTransient reports whether the class of an error is a conflict, a lack of resources, a lock or a cancellation.
func isTransient(err error) bool {
	return slices.ContainsFunc([]string{"40", "53", "55", "57"}, func(class string) bool { return strings.HasPrefix(code(err), class) })
}
