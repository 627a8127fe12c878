package pgfeed

import (
	"bytes"
	"slices"

	"github.com/jackc/pglogrepl"

	"github.com/go-nearside/nearside/invalidation/feed"
)

// relation describes a table as of the changes that are being read, which may be older than the catalog.
type relation struct {
	tables  []string // its names in the rules; empty if it is not followed
	columns []string
	own     identity

	// The rows of a partition arrive under the OID of its root, and are marked as whole or not by the root's replica
	// identity. Their content follows that of the partition, which they do not name.
	partitioned bool
	partitions  map[uint32]identity // by OID, those that have been described
	distinct    []identity          // of partitions; nil if it must be computed
}

// identity is a replica identity.
type identity struct {
	columns []string // that old rows include
	full    bool     // every update has an old row
}

// Values in the description of a relation.
const (
	keyFlag      = 1
	fullIdentity = 'f'
)

// description is a relation that may be a partition of the one that was described before it.
type description struct {
	oid       uint32
	rel, root *relation
}

// describe records a relation.
func (r *reader) describe(m *pglogrepl.RelationMessage) {
	rel := &relation{own: identity{full: m.ReplicaIdentity == fullIdentity}, partitions: map[uint32]identity{}}
	for _, c := range m.Columns {
		rel.columns = append(rel.columns, c.Name)
		if c.Flags&keyFlag != 0 {
			rel.own.columns = append(rel.own.columns, c.Name)
		}
	}
	for _, t := range r.tables.Load().containing(m.RelationID) {
		rel.tables = append(rel.tables, t.asked)
		isRoot := t.partitioned && t.oid == m.RelationID
		rel.partitioned = rel.partitioned || isRoot
	}
	if previous := r.relations[m.RelationID]; previous != nil && slices.Equal(previous.columns, rel.columns) {
		rel.partitions = previous.partitions
	}
	r.relations[m.RelationID] = rel
	r.described = description{oid: m.RelationID, rel: rel, root: r.described.rel}
}

// notePartition is called for each change of a row. Before the first change of a partition, and after its definition has
// changed, PostgreSQL describes its root and then the partition.
func (r *reader) notePartition(rootOID uint32) {
	d := r.described
	r.described = description{}
	if d.root == nil || d.root != r.relations[rootOID] || !d.root.partitioned {
		return
	}
	d.root.partitions[d.oid] = d.rel.own
	d.root.distinct = nil
	if d.rel.tables == nil {
		r.newPartitions.Store(d.oid, d.root.tables)
	}
	for _, t := range r.tables.Load().containing(rootOID) {
		current := intersect(t.identity, d.rel.columns) // the WAL omits generated columns
		if !containsAll(d.rel.own.columns, current) {
			r.narrowAt.Store(uint64(r.commitLSN))
		}
	}
}

// oldColumns returns the columns whose old values an update or delete reveals. old is nil if the message has no old row.
func (rel *relation) oldColumns(old *pglogrepl.TupleData) (known []string) {
	if !rel.partitioned {
		return rel.own.columns
	}
	first := true
	for _, id := range rel.identities() {
		switch {
		case !rel.canLog(id, old):
		case first:
			known = id.columns
			first = false
		default:
			known = intersect(known, id.columns)
		}
	}
	return known
}

// identities returns the distinct identities of the described partitions.
func (rel *relation) identities() []identity {
	if rel.distinct != nil {
		return rel.distinct
	}
	for _, id := range rel.partitions {
		same := func(other identity) bool { return id.full == other.full && slices.Equal(id.columns, other.columns) }
		if !slices.ContainsFunc(rel.distinct, same) {
			rel.distinct = append(rel.distinct, id)
		}
	}
	return rel.distinct
}

// canLog reports whether a partition with an identity can have logged an old row, or none if old is nil.
func (rel *relation) canLog(id identity, old *pglogrepl.TupleData) bool {
	if old == nil {
		return !id.full
	}
	for i, c := range old.Columns {
		logged := c.DataType != pglogrepl.TupleDataTypeNull && i < len(rel.columns)
		if logged && !id.full && !slices.Contains(id.columns, rel.columns[i]) {
			return false
		}
	}
	return true
}

func intersect(a, b []string) []string {
	return slices.DeleteFunc(slices.Clone(a), func(s string) bool { return !slices.Contains(b, s) })
}

func containsAll(all, some []string) bool {
	return !slices.ContainsFunc(some, func(s string) bool { return !slices.Contains(all, s) })
}

// row converts a tuple. Unchanged TOAST values are taken from old if it has them.
func (rel *relation) row(tuple, old *pglogrepl.TupleData) feed.Row {
	values := make([][]byte, len(tuple.Columns))
	for i, c := range tuple.Columns {
		if c.DataType == pglogrepl.TupleDataTypeToast && old != nil && i < len(old.Columns) {
			c = old.Columns[i]
		}
		if c.DataType == pglogrepl.TupleDataTypeText {
			values[i] = c.Data
		}
	}
	return feed.NewRow(rel.columns, values).Complete()
}

// unchanged reports whether an update is known to have kept the value of a column. known is the result of oldColumns.
func (rel *relation) unchanged(column string, before, after *pglogrepl.TupleData, known []string) bool {
	i := slices.Index(rel.columns, column)
	switch {
	case i < 0 || i >= len(after.Columns):
		return false
	case after.Columns[i].DataType == pglogrepl.TupleDataTypeToast: // it was omitted for that reason
		return true
	case !slices.Contains(known, column):
		return false
	case before == nil: // a change of the replica identity would have logged it
		return true
	case i >= len(before.Columns):
		return false
	}
	return before.Columns[i].DataType == after.Columns[i].DataType && bytes.Equal(before.Columns[i].Data, after.Columns[i].Data)
}
