package pgfeed

import (
	"context"

	"github.com/jackc/pglogrepl"

	"github.com/go-nearside/nearside/invalidation/feed"
)

// add handles one logical replication message.
func (r *reader) add(ctx context.Context, message pglogrepl.Message) error {
	switch m := message.(type) {
	case *pglogrepl.BeginMessage:
		if r.xid == 0 {
			r.first.Store(m)
		}
		r.tx = r.to.Batch()
		r.xid = m.Xid
		r.commitLSN = m.FinalLSN
	case *pglogrepl.CommitMessage:
		tx := r.tx
		r.tx = nil
		return r.queue.Add(ctx, tx, uint64(m.TransactionEndLSN), r.xid)
	case *pglogrepl.RelationMessage:
		r.describe(m)
	case *pglogrepl.InsertMessage:
		r.notePartition(m.RelationID)
		if of := r.followedRelation(m.RelationID); of != nil {
			r.addRow(of, of.row(m.Tuple, nil))
		}
	case *pglogrepl.UpdateMessage:
		r.addChange(m.RelationID, m.OldTuple, m.NewTuple)
	case *pglogrepl.DeleteMessage:
		r.addChange(m.RelationID, m.OldTuple, nil)
	case *pglogrepl.TruncateMessage:
		r.described = description{}
		for _, id := range m.RelationIDs {
			if of := r.followedRelation(id); of != nil {
				r.tx.All("a TRUNCATE", of.tables...)
			}
		}
	}
	return nil
}

// followedRelation returns a relation, or nil if no rule covers it.
func (r *reader) followedRelation(id uint32) *relation {
	if of := r.relations[id]; of != nil && len(of.tables) > 0 {
		return of
	}
	return nil
}

// addChange adds an update or a delete. Either tuple may be nil.
func (r *reader) addChange(id uint32, before, after *pglogrepl.TupleData) {
	r.notePartition(id)
	of := r.followedRelation(id)
	if of == nil {
		return
	}
	known := of.oldColumns(before)
	var rows []feed.Row
	if before != nil {
		rows = append(rows, of.row(before, nil).Updated(known))
	}
	if after == nil {
		for _, row := range rows {
			r.addRow(of, row)
		}
		return
	}
	rows = append(rows, of.row(after, before).Updated(known))
	same := func(column string) bool { return of.unchanged(column, before, after, known) }
	for _, table := range of.tables {
		r.tx.Update(table, same, rows...)
	}
}

func (r *reader) addRow(of *relation, row feed.Row) {
	for _, table := range of.tables {
		r.tx.Row(table, row)
	}
}
