package pgfeed

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/go-nearside/nearside/invalidation/feed"
)

// reader consumes the WAL: receive collects changes while the queue invalidates earlier ones.
type reader struct {
	conn      *pgconn.PgConn // read by receive
	relations map[uint32]*relation
	described description   // the latest, until a change follows it
	tx        *feed.Batch   // the transaction being received, or nil
	xid       uint32        // the ID of the latest transaction, or 0
	commitLSN pglogrepl.LSN // of that transaction

	*session
	pid          int64 // of the backend
	queue        *feed.Queue[uint32]
	announce     func()                   // starts answering calls of Sync
	checkpointed atomic.Uint64            // the LSN in the checkpoint, which the slot may advance to; see follow
	unfollowed   atomic.Pointer[[]string] // tables missing from the checkpoint, or nil

	// narrowAt is the latest commit that described a partition with less than its current replica identity, or 0. That
	// description would hide old values of the other partitions, so the session restarts once the slot has passed it.
	narrowAt atomic.Uint64
}

// statusEvery is the interval between keepalives.
const statusEvery = 250 * time.Millisecond

// receive reads the replication connection and keeps it alive.
func (r *reader) receive(ctx context.Context) error {
	stop := context.AfterFunc(ctx, func() { _ = r.conn.Conn().SetReadDeadline(time.Unix(1, 0)) })
	defer stop()
	var next time.Time
	lastMessage := time.Now()
	for {
		if now := time.Now(); !now.Before(next) {
			if err := r.keepAlive(); err != nil {
				return err
			}
			next = now.Add(statusEvery)
			if err := r.conn.Conn().SetReadDeadline(next); err != nil {
				return err
			}
		}
		if ctx.Err() != nil {
			return errors.Join(ctx.Err(), r.leave(ctx))
		}
		message, err := r.conn.ReceiveMessage(context.Background()) // a cancelable context would cost a goroutine per message
		if timeout := net.Error(nil); errors.As(err, &timeout) && timeout.Timeout() {
			next = (time.Time{})
			if time.Since(lastMessage) > walTimeout {
				return fmt.Errorf("no message from PostgreSQL for %v", walTimeout)
			}
			continue
		}
		if err != nil {
			return err
		}
		lastMessage = time.Now()
		switch m := message.(type) {
		case *pgproto3.ErrorResponse:
			return pgconn.ErrorResponseToPgError(m)
		case *pgproto3.CopyDone:
			return errors.New("PostgreSQL closed the replication stream")
		case *pgproto3.CopyData:
			if err := r.handleData(ctx, m.Data); err != nil {
				return err
			}
		}
	}
}

// leave stores a final checkpoint, so that the next reader does not repeat finished work.
func (r *reader) leave(ctx context.Context) error {
	if r.checkpointed.Load() > 0 && r.checkpointed.Load() != r.queue.Confirmed() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
		defer cancel()
		return r.checkpoint(ctx)
	}
	return nil
}

// handleData handles a message of the replication stream.
func (r *reader) handleData(ctx context.Context, data []byte) error {
	if len(data) == 0 {
		return nil
	}
	switch data[0] {
	case pglogrepl.PrimaryKeepaliveMessageByteID:
		alive, err := pglogrepl.ParsePrimaryKeepaliveMessage(data[1:])
		if err != nil || r.tx != nil {
			return err
		}
		r.queue.Advance(uint64(alive.ServerWALEnd)) // the WAL up to there has no relevant changes
	case pglogrepl.XLogDataByteID:
		log, err := pglogrepl.ParseXLogData(data[1:])
		if err != nil {
			return err
		}
		message, err := pglogrepl.Parse(log.WALData)
		if err != nil {
			return err
		}
		return r.add(ctx, message)
	}
	return nil
}
