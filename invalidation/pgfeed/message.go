package pgfeed

import (
	"context"

	"github.com/jackc/pglogrepl"

	"github.com/go-nearside/nearside/invalidation/feed"
)

// relation is the description that precedes the first change to a table in a session.
type relation struct {
	tables  []string // its names in the rules; empty if it is not followed
	columns []string
	keys    []string // the columns that the WAL includes in old rows
}

// add handles one logical replication message.
func (r *reader) add(ctx context.Context, message pglogrepl.Message) error {
	parent := r.parent
	r.parent = nil
	switch m := message.(type) {
	case *pglogrepl.BeginMessage:
		if r.xid == 0 {
			r.first.Store(m)
		}
		r.tx = r.to.Batch()
		r.xid = m.Xid
	case *pglogrepl.CommitMessage:
		tx := r.tx
		r.tx = nil
		return r.queue.Add(ctx, tx, uint64(m.TransactionEndLSN), r.xid)
	case *pglogrepl.RelationMessage:
		r.describe(m, parent)
	case *pglogrepl.InsertMessage:
		r.row(m.RelationID, m.Tuple, nil, false)
	case *pglogrepl.UpdateMessage:
		if m.OldTuple != nil {
			r.row(m.RelationID, m.OldTuple, nil, true)
		}
		r.row(m.RelationID, m.NewTuple, m.OldTuple, true)
	case *pglogrepl.DeleteMessage:
		r.row(m.RelationID, m.OldTuple, nil, true)
	case *pglogrepl.TruncateMessage:
		for _, id := range m.RelationIDs {
			if of := r.relations[id]; len(of.tables) > 0 {
				r.tx.All("a TRUNCATE", of.tables...)
			}
		}
	}
	return nil
}

// describe records a relation. A partition is described directly after its root, under whose OID its
// rows then arrive.
func (r *reader) describe(m *pglogrepl.RelationMessage, parent []string) {
	var rel relation
	for _, c := range m.Columns {
		rel.columns = append(rel.columns, c.Name)
		if c.Flags&isKey != 0 {
			rel.keys = append(rel.keys, c.Name)
		}
	}
	for _, t := range r.tables.Load().containing(m.RelationID) {
		rel.tables = append(rel.tables, t.asked)
		if t.partitioned {
			rel.keys = t.identity
			r.parent = rel.tables
		}
	}
	if rel.tables == nil && parent != nil {
		r.newPartitions.Store(m.RelationID, parent)
	}
	r.relations[m.RelationID] = rel
}

// isKey flags a column of the replica identity.
const isKey = 1

// row adds a row to the current transaction. Unchanged TOAST values are taken from old if it has
// them. If the row existed before, only the old values of its replica identity are known.
func (r *reader) row(id uint32, tuple, old *pglogrepl.TupleData, existed bool) {
	of := r.relations[id]
	if len(of.tables) == 0 || tuple == nil {
		return
	}
	values := make([][]byte, len(tuple.Columns))
	for i, c := range tuple.Columns {
		if c.DataType == pglogrepl.TupleDataTypeToast && old != nil && i < len(old.Columns) {
			c = old.Columns[i]
		}
		if c.DataType == pglogrepl.TupleDataTypeText {
			values[i] = c.Data
		}
	}
	row := feed.NewRow(of.columns, values)
	if existed {
		row = row.Updated(of.keys)
	}
	for _, table := range of.tables {
		r.tx.Row(table, row)
	}
}
