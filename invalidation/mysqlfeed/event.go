package mysqlfeed

import (
	"context"
	"fmt"
	"time"

	"github.com/go-mysql-org/go-mysql/replication"
)

// add handles an event that may be part of a transaction. An event that it does not understand invalidates all
// tables, because reading it again would not help.
func (r *reader) add(ctx context.Context, header *replication.EventHeader, data []byte) error {
	switch header.EventType {
	case replication.GTID_EVENT, replication.ANONYMOUS_GTID_EVENT, replication.GTID_TAGGED_LOG_EVENT, replication.MARIADB_GTID_EVENT:
		return r.begin(ctx, header, data)
	case replication.XID_EVENT:
		return r.commit(ctx)
	case replication.XA_PREPARE_LOG_EVENT:
		if body := r.body(data); len(body) > 0 && body[0] == 0 { // otherwise XA COMMIT ONE PHASE
			r.prepare()
		}
		return r.commit(ctx)
	case replication.QUERY_EVENT, replication.MARIADB_QUERY_COMPRESSED_EVENT:
		return r.query(ctx, data)
	case replication.EXECUTE_LOAD_QUERY_EVENT:
		r.loggedAsStatement()
	case replication.TABLE_MAP_EVENT:
		r.mapTable(data)
	case replication.WRITE_ROWS_EVENTv1, replication.UPDATE_ROWS_EVENTv1, replication.DELETE_ROWS_EVENTv1,
		replication.WRITE_ROWS_EVENTv2, replication.UPDATE_ROWS_EVENTv2, replication.DELETE_ROWS_EVENTv2, replication.PARTIAL_UPDATE_ROWS_EVENT,
		replication.MARIADB_WRITE_ROWS_COMPRESSED_EVENT_V1, replication.MARIADB_UPDATE_ROWS_COMPRESSED_EVENT_V1, replication.MARIADB_DELETE_ROWS_COMPRESSED_EVENT_V1:
		r.rows(ctx, header, data)
	case replication.TRANSACTION_PAYLOAD_EVENT:
		return r.payload(ctx, r.body(data))
	case replication.HEARTBEAT_EVENT, replication.HEARTBEAT_LOG_EVENT_V2, replication.STOP_EVENT, replication.PREVIOUS_GTIDS_EVENT,
		replication.INTVAR_EVENT, replication.RAND_EVENT, replication.USER_VAR_EVENT, replication.ROWS_QUERY_EVENT, replication.IGNORABLE_EVENT,
		replication.BEGIN_LOAD_QUERY_EVENT, replication.APPEND_BLOCK_EVENT, replication.DELETE_FILE_EVENT,
		replication.TRANSACTION_CONTEXT_EVENT, replication.VIEW_CHANGE_EVENT, replication.MARIADB_ANNOTATE_ROWS_EVENT,
		replication.MARIADB_BINLOG_CHECKPOINT_EVENT, replication.MARIADB_GTID_LIST_EVENT, replication.MARIADB_START_ENCRYPTION_EVENT:
	default: // such as an incident, which stands for changes that the server could not log
		if header.Flags&replication.LOG_EVENT_IGNORABLE_F == 0 {
			r.open().batch.All(fmt.Sprintf("the binary log has an event of type %d (%v)", header.EventType, header.EventType))
			return r.endStatement(ctx)
		}
	}
	return nil
}

// open returns the current transaction, and starts one if there is none.
func (r *reader) open() *transaction {
	if r.tx == nil {
		r.tx = &transaction{batch: r.to.Batch(), standalone: true, tables: map[uint64]*mappedTable{}}
	}
	return r.tx
}

// begin starts a transaction at its GTID.
func (r *reader) begin(ctx context.Context, header *replication.EventHeader, data []byte) error {
	start := positionAt(r.file, r.offset-uint64(header.EventSize))
	if err := r.commitAt(ctx, start); err != nil {
		return err
	}
	if !r.dated && start < r.server.end {
		r.first.Store(&datedChange{checkpoint{run: r.server.run, at: start}, time.Unix(int64(header.Timestamp), 0)})
	}
	r.dated = true
	event, err := r.parse(data)
	switch tx := r.open(); e := event.(type) {
	case *replication.GTIDEvent:
		tx.gtid = commitID(e.GNO)
	case *replication.GtidTaggedLogEvent:
		tx.gtid = commitID(e.GNO)
	case *replication.MariadbGTIDEvent:
		tx.standalone = e.IsStandalone()
	}
	return err
}

// commit queues the current transaction, if any.
func (r *reader) commit(ctx context.Context) error { return r.commitAt(ctx, r.position()) }

func (r *reader) commitAt(ctx context.Context, end position) error {
	tx := r.tx
	r.tx = nil
	if tx == nil {
		return nil
	}
	id := tx.gtid
	if r.db.mariaDB {
		id = commitID(end)
		r.lastCommit.Store(uint64(end))
	}
	return r.queue.Add(ctx, tx.batch, uint64(end), id)
}

// endStatement commits a transaction that consists of one statement.
func (r *reader) endStatement(ctx context.Context) error {
	if r.open().standalone {
		return r.commit(ctx)
	}
	return nil
}

// maxPrepared bounds the XA transactions that are remembered. The commit of any other invalidates all tables.
const maxPrepared = 1000

// prepare sets the changes of an XA transaction aside, because they become visible only with a later commit.
func (r *reader) prepare() {
	if tx := r.open(); tx.xa != "" && len(r.prepared) < maxPrepared {
		r.prepared[tx.xa] = tx.batch
		tx.batch = r.to.Batch()
	}
}

// commitPrepared adds the changes of an XA transaction to the current one.
func (r *reader) commitPrepared(id string) {
	if batch, known := r.prepared[id]; known {
		r.open().batch.Add(batch)
		delete(r.prepared, id)
	} else {
		r.open().batch.All("an XA transaction was prepared before the feed started")
	}
}
