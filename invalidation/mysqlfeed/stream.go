package mysqlfeed

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"

	"github.com/go-mysql-org/go-mysql/client"
	protocol "github.com/go-mysql-org/go-mysql/mysql"
	"github.com/go-mysql-org/go-mysql/replication"
	"golang.org/x/sync/errgroup"
)

// errReset means that the log no longer continues from a checkpoint.
var errReset = errors.New("the binary log was reset")

// stream reads the log until something fails. It calls started when the first event arrives.
func (s *session) stream(ctx context.Context, started func()) error {
	saved, err := s.to.Saved(ctx)
	if err != nil {
		return fmt.Errorf("reading the checkpoint: %w", err)
	}
	server, err := s.readServer(ctx)
	if err != nil {
		return err
	}
	from, late := resumeFrom(saved, server, s.lost)
	var committing []commitID
	if from.at == 0 {
		from.at, committing, err = s.present(ctx, server)
		if err != nil {
			return err
		}
	}
	c, err := s.readCatalog(ctx, server) // after the position, so that later DDL is in the stream
	if err != nil {
		return err
	}
	s.catalog.Store(c)

	work, working := errgroup.WithContext(ctx)
	r := s.newReader(server, from)
	work.Go(func() error {
		conn, err := s.dump(working, server, from.at)
		if err != nil {
			return err
		}
		return r.receive(working, conn, func() error {
			defer started()
			s.reader.Store(r)
			batch := s.to.Batch()
			if len(late) > 0 {
				batch.All("the feed did not follow the table until now, Redis lost the checkpoint, the binary log was purged or reset, or the server restarted or failed over", late...)
			}
			return r.queue.Add(working, batch, uint64(from.at), committing...)
		})
	})
	work.Go(func() error { return r.queue.Run(working) })
	work.Go(func() error { return r.queue.Announce(working, server.run) })
	work.Go(func() error { return r.saveCheckpoints(working) })
	err = work.Wait()
	if errors.Is(err, errReset) || code(err) == unreadableLog {
		s.lost = checkpoint{run: server.run, created: max(from.created, r.created), at: r.position()}
	} else {
		r.leave(ctx)
	}
	return s.explainDenied(ctx, err)
}

// dump asks the server to send its log from a position. It bypasses the syncer of go-mysql, which buffers events by
// count, reconnects within transactions, and on closing kills its connection ID on whichever server answers.
func (s *session) dump(ctx context.Context, server *serverState, from position) (*client.Conn, error) {
	conn, err := s.connectLog(ctx)
	if err != nil {
		return nil, explain(err)
	}
	result, err := conn.Execute(s.db.runQuery())
	if err != nil {
		return nil, err
	}
	if run, _ := result.GetString(0, 0); s.runID(run) != server.run {
		return nil, errMoved
	}
	// NONE declares support for checksums, and omits one from the first event, which precedes the format.
	if _, err := conn.Execute(fmt.Sprintf(`SET @master_binlog_checksum = 'NONE', @source_binlog_checksum = 'NONE', @mariadb_slave_capability = 4,
		@master_heartbeat_period = %d, @source_heartbeat_period = %[1]d, net_write_timeout = 60`, pollInterval.Nanoseconds()/2)); err != nil {
		return nil, err
	}
	var flags uint16
	if s.db.mariaDB { // without all events, the offsets that version 11.4 omits cannot be computed
		flags = replication.BINLOG_SEND_ANNOTATE_ROWS_EVENT
	}
	command := append(make([]byte, 4), protocol.COM_BINLOG_DUMP) // after room for the packet header
	command = binary.LittleEndian.AppendUint32(command, from.offset())
	command = binary.LittleEndian.AppendUint16(command, flags)
	command = binary.LittleEndian.AppendUint32(command, rand.Uint32()|1<<31) // a server ID that no replica is likely to have
	conn.ResetSequence()
	return conn, conn.WritePacket(append(command, server.fileName(from)...))
}
