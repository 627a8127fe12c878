package pgfeed

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"github.com/go-nearside/nearside/invalidation/feed"
)

// endSQL commits a logical decoding message, which flushes the WAL and wakes the reader's backend. The current flush position
// would miss asynchronous commits, and the reader may not reach the insert position until the next write.
const endSQL = `SELECT set_config('synchronous_commit', 'local', true), (pg_logical_emit_message(true, 'nearside', '') - '0/0')::bigint`

// End implements feed.Log.
func (s *source) End(ctx context.Context) (end feed.Position, err error) {
	current := s.current.Load()
	if current == nil {
		return end, errors.New("the feed is not connected to PostgreSQL")
	}
	end.Log = current.log
	err = current.db.do(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		return conn.QueryRow(ctx, endSQL).Scan(nil, &end.Offset)
	})
	return end, err
}
