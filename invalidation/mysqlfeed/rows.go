package mysqlfeed

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"

	protocol "github.com/go-mysql-org/go-mysql/mysql"
	"github.com/go-mysql-org/go-mysql/replication"

	"github.com/go-nearside/nearside/invalidation/feed"
)

// tableIDSize is the length of the ID with which table maps and row events begin.
const tableIDSize = 6

// mappedTable is a table of the catalog that the current transaction has described.
type mappedTable struct {
	*table
	name tableName
}

// mapTable handles the description that precedes the rows of a table. Other tables are never decoded, which saves
// time and keeps their column types from mattering.
func (r *reader) mapTable(data []byte) {
	tx := r.open()
	c := r.catalog.Load()
	id, name, ok := mappedName(r.body(data))
	if !ok {
		tx.batch.All("a table map cannot be decoded")
		return
	}
	delete(tx.tables, id)
	if c.tables[c.key(name)] == nil {
		return
	}
	t := &mappedTable{c.tables[c.key(name)], name}
	event, err := r.parse(data)
	if err == nil {
		err = checkTypes(event.(*replication.TableMapEvent))
	}
	if err != nil {
		t.undecodable(tx.batch, err)
		return
	}
	tx.tables[id] = t
}

// mappedName returns the start of a table map: an ID, two bytes of flags, and two names, each with a length byte
// and a terminator.
func mappedName(body []byte) (id uint64, name tableName, ok bool) {
	at := tableIDSize + 2
	for _, part := range []*string{&name.database, &name.table} {
		if at >= len(body) || at+1+int(body[at]) > len(body) {
			return 0, name, false
		}
		*part = string(body[at+1:][:body[at]])
		at += len(*part) + 2
	}
	return protocol.FixedLengthInt(body[:tableIDSize]), name, true
}

func (t *mappedTable) undecodable(batch *feed.Batch, err error) {
	batch.Warn(fmt.Sprintf("the rows of %v cannot be decoded: %v", t.name, err), "avoid unusual column types, such as compressed columns and the temporal types from before MySQL 5.6", t.affected()...)
}

// rows adds the rows of an event, and invalidates the tables that they may cascade to.
func (r *reader) rows(ctx context.Context, header *replication.EventHeader, data []byte) {
	tx := r.open()
	body := r.body(data)
	t := tx.tables[protocol.FixedLengthInt(body[:min(len(body), tableIDSize)])]
	if t == nil {
		return
	}
	event, err := r.parse(data)
	if err != nil {
		t.undecodable(tx.batch, err)
		return
	}
	e := event.(*replication.RowsEvent)
	if rules := t.cascaded(e); len(rules) > 0 && !r.server.logsCascades(header.ServerID) {
		tx.batch.Warn(fmt.Sprintf("a change of %v may have cascaded through a foreign key, which is not logged", t.name),
			"replace the cascading action with RESTRICT and explicit statements, or use MySQL 9.6 or later without innodb_native_foreign_keys", rules...)
	}
	if len(t.rules) == 0 {
		return
	}
	columns := e.Table.ColumnNameString()
	if len(columns) == 0 {
		tx.batch.Warn("the binary log has no column names", r.db.setAdvice("binlog_row_metadata", "FULL"), t.rules...)
		return
	}
	format := &rowFormat{TableMapEvent: e.Table, types: t.types}
	update := e.Type() != replication.EnumRowsEventTypeInsert && e.Type() != replication.EnumRowsEventTypeDelete
	row := func(n int) feed.Row {
		return feed.NewLazyRow(columns, func(i int) ([]byte, error) {
			image := n
			if update && n%2 == 1 && slices.Contains(e.SkippedColumns[n], i) {
				image-- // a column that the new row omits is unchanged
			}
			if slices.Contains(e.SkippedColumns[image], i) {
				return nil, errPartialRow
			}
			return r.values.text(ctx, format, i, e.Rows[image][i])
		}).IgnoreCase().Complete()
	}
	for _, rule := range t.rules {
		if !update || t.versioned {
			for n := range e.Rows {
				tx.batch.Row(rule, row(n))
			}
			continue
		}
		for n := 0; n+1 < len(e.Rows); n += 2 {
			same := func(column string) bool { return unchanged(e, n, slices.Index(columns, column)) }
			tx.batch.Update(rule, same, row(n), row(n+1))
		}
	}
}

// unchanged reports whether the update whose old row is n is known to have kept column i. It compares the decoded values,
// because their text may be rounded or cost a query.
func unchanged(e *replication.RowsEvent, n, i int) bool {
	if slices.Contains(e.SkippedColumns[n+1], i) {
		return true
	}
	return !slices.Contains(e.SkippedColumns[n], i) && reflect.DeepEqual(e.Rows[n][i], e.Rows[n+1][i])
}

var errPartialRow = errors.New("the binary log omits it: set binlog_row_image to FULL and binlog_row_value_options to '' in every session that writes")
