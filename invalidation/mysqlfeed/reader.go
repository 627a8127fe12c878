package mysqlfeed

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-mysql-org/go-mysql/client"
	protocol "github.com/go-mysql-org/go-mysql/mysql"
	"github.com/go-mysql-org/go-mysql/replication"
	"github.com/klauspost/compress/zstd"

	"github.com/go-nearside/nearside/invalidation/feed"
)

// reader turns the events of the log into transactions for the queue.
type reader struct {
	*session
	server *serverState // at the start
	from   checkpoint
	queue  *feed.Queue[commitID]
	clock  atomic.Int64 // of the server at the last poll, in seconds

	commits    commitTracker
	lastCommit atomic.Uint64 // the end of the latest transaction

	filesMu sync.Mutex
	files   map[uint64]uint32 // the creation time of recent files; guarded by filesMu

	// The remaining fields are owned by receive.
	parser       *replication.BinlogParser
	checksums    bool   // events end with a checksum
	file, offset uint64 // the end of the last event
	created      uint32 // of the file
	dated        bool   // source.first has been set
	tx           *transaction
	prepared     map[string]*feed.Batch // XA transactions, by ID
	values       converter
	zstd         *zstd.Decoder // created on first use
}

// transaction is a group of events that is being received.
type transaction struct {
	batch      *feed.Batch
	gtid       commitID // on MySQL
	standalone bool     // a single statement, without a commit event
	xa         string   // the ID of an XA transaction
	tables     map[uint64]*mappedTable
}

func (s *session) newReader(server *serverState, from checkpoint) *reader {
	r := &reader{
		session: s, server: server, from: from, files: map[uint64]uint32{}, prepared: map[string]*feed.Batch{},
		parser: replication.NewBinlogParser(), file: from.at.file(), offset: uint64(from.at.offset()), values: converter{db: s.db},
	}
	r.queue = feed.NewQueue(s.to, 0, r.invisible)
	r.clock.Store(server.clock.Unix())
	if s.db.mariaDB {
		r.parser.SetFlavor(protocol.MariaDBFlavor)
	}
	r.parser.SetTimestampStringLocation(time.UTC)
	r.parser.SetRenderJSONAsMySQLText(true)
	return r
}

func (r *reader) position() position { return positionAt(r.file, r.offset) }

// receive reads the connection. It calls begin once the first file is known to be the expected one.
func (r *reader) receive(ctx context.Context, conn *client.Conn, begin func() error) error {
	for {
		packet, err := conn.ReadPacket()
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case err != nil:
			return fmt.Errorf("reading the binary log: %w", err)
		case len(packet) > 0 && packet[0] == protocol.ERR_HEADER:
			return conn.HandleErrorPacket(packet)
		case len(packet) <= replication.EventHeaderSize || packet[0] != protocol.OK_HEADER:
			return errors.New("the server ended the binary log")
		}
		if err := r.handle(ctx, packet[1:]); err != nil {
			return err
		}
		if begin != nil && r.created != 0 {
			if r.from.created != 0 && r.from.created != r.created {
				return errReset
			}
			if err := begin(); err != nil {
				return err
			}
			begin = nil
		} else if begin == nil && r.tx == nil {
			if err := r.findUnloggedDDL(ctx); err != nil {
				return err
			}
			r.queue.Advance(uint64(r.position()))
		}
	}
}

// parse decodes an event. go-mysql panics on some malformed ones.
func (r *reader) parse(data []byte) (event replication.Event, err error) {
	defer func() {
		if value := recover(); value != nil {
			err = fmt.Errorf("decoding an event: %v", value)
		}
	}()
	parsed, err := r.parser.Parse(data)
	if e, ok := errors.AsType[*replication.EventError](err); ok {
		return nil, e.Unwrap() // the EventError holds the data of the rows
	} else if err != nil {
		return nil, err
	}
	return parsed.Event, nil
}

// handle tracks the position, and handles the events that frame files.
func (r *reader) handle(ctx context.Context, data []byte) error {
	var header replication.EventHeader
	if err := header.Decode(data); err != nil {
		return err
	}
	switch step := header.LogPos - uint32(r.offset); { // offsets wrap around at 4 GB
	case header.LogPos != 0 && step < 1<<31:
		r.offset += uint64(step)
	case header.LogPos == 0 && r.tx != nil && header.EventType != replication.HEARTBEAT_EVENT: // MariaDB 11.4
		r.offset += uint64(header.EventSize)
	}
	if header.EventType != replication.ROTATE_EVENT && header.EventType != replication.FORMAT_DESCRIPTION_EVENT {
		return r.add(ctx, &header, data)
	}
	event, err := r.parse(data)
	switch e := event.(type) {
	case *replication.RotateEvent:
		next, err := parsePosition(string(e.NextLogName), fmt.Sprint(e.Position))
		if err != nil {
			return err
		}
		if next < r.position() {
			return errReset
		}
		if err := r.commit(ctx); err != nil {
			return err
		}
		r.file = next.file()
		r.offset = e.Position
	case *replication.FormatDescriptionEvent:
		r.checksums = e.ChecksumAlgorithm == replication.BINLOG_CHECKSUM_ALG_CRC32
		r.created = header.Timestamp
		r.filesMu.Lock()
		r.files[r.file] = r.created
		r.filesMu.Unlock()
	}
	return err
}

// body returns an event without its header and checksum.
func (r *reader) body(data []byte) []byte {
	data = data[replication.EventHeaderSize:]
	if r.checksums {
		return data[:max(0, len(data)-replication.BinlogChecksumLength)]
	}
	return data
}
