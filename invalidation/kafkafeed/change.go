package kafkafeed

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/go-nearside/nearside/invalidation/feed"
)

// change is a record with the rules that it matches.
type change struct {
	batch     *feed.Batch
	topic     string
	rules     []string
	key       object
	keySchema schema

	ignoreCase bool // of column names
	table      string
	primaryKey []string // Debezium turns a change of it into a delete and an insert
	declared   bool     // in Config.PrimaryKeys
	guessed    bool     // the record's key is probably not the primary key
}

// identify determines the primary key. It is normally the record's key, but message.key.columns can replace that
// with columns that change without a trace, so a row with an ID column outside its key is suspect.
func (d *decoder) identify(c *change, id tableID, row object) {
	d.routed = d.routed || id.table != "" && id.table != tableOf(c.topic).table
	c.rules = d.match(id)
	c.table = d.mapped(id).table
	c.primaryKey, c.declared = d.primaryKeys[c.table]
	if c.declared {
		return
	}
	c.primaryKey = slices.Collect(maps.Keys(c.key))
	isID := func(column string) bool {
		owner, ok := strings.CutSuffix(strings.ToLower(column), "id")
		owner = strings.TrimSuffix(owner, "_")
		table := strings.ToLower(c.table)
		ofThisTable := owner == "" || owner == table || owner+"s" == table
		return ok && ofThisTable
	}
	// A column named after the table counts only if there is no plain id.
	hasPlainID := row.has("id") || slices.Contains(d.likelyKeys[c.table], "id")
	keyedByNamedID := !hasPlainID && slices.ContainsFunc(c.primaryKey, isID)
	if len(c.key) == 0 || c.key.has("id") || keyedByNamedID {
		delete(d.likelyKeys, c.table)
		return
	}
	if row != nil {
		d.likelyKeys[c.table] = slices.DeleteFunc(slices.Sorted(maps.Keys(row)), func(column string) bool { return !isID(column) || c.key.has(column) })
	}
	if likely := d.likelyKeys[c.table]; len(likely) > 0 {
		c.primaryKey = likely
		c.guessed = true
	}
}

func (c *change) row(row feed.Row) {
	if c.ignoreCase {
		row = row.IgnoreCase()
	}
	for _, rule := range c.rules {
		c.batch.Row(rule, row)
	}
}

func (c *change) all(why string) { c.warn(why, "") }

func (c *change) warn(why, remedy string) {
	if len(c.rules) > 0 {
		c.batch.Warn(why, remedy, c.rules...)
	}
}

// partialRow adds a row of which only the primary key is known not to have changed.
func (c *change) partialRow(row object, s schema) {
	if c.isIdentified(row) {
		c.row(newRow(row, s).Updated(c.primaryKey))
	}
}

// newPartialRow is partialRow for a new row, which has all columns.
func (c *change) newPartialRow(row object, s schema) {
	if c.isIdentified(row) {
		c.row(newRow(row, s).Updated(c.primaryKey).Complete(row.unavailable()...))
	}
}

// isIdentified reports whether a row has its primary key, and invalidates its table if not.
func (c *change) isIdentified(row object) bool {
	switch {
	case len(row) == 0:
		c.all("an event has neither a row nor a key")
	case c.declared && !row.has(c.primaryKey...):
		c.warn(fmt.Sprintf("an event of %s lacks the columns %q", c.table, c.primaryKey), "check Config.PrimaryKeys, and that deletes include the primary key")
	case c.guessed:
		c.warn("the events of "+c.table+" have no old row, and their key may not be the primary key",
			"list the primary key of "+c.table+" in Config.PrimaryKeys, or remove the table from message.key.columns")
	default:
		return true
	}
	return false
}

// oldRow adds a row whose columns may be missing or unavailable.
func (c *change) oldRow(row object, s schema) { c.row(newOldRow(row, s)) }

func newOldRow(row object, s schema) feed.Row {
	unavailable := func(column string) bool { return isUnavailable(row[column]) }
	return newRow(row, s).Updated(slices.DeleteFunc(slices.Collect(maps.Keys(row)), unavailable))
}

// update adds an update that has an old row. s is the schema of its event.
func (c *change) update(before, after object, s schema) {
	for column, value := range after {
		if isUnavailable(value) && before.has(column) {
			after[column] = before[column]
		}
	}
	rows := []feed.Row{newOldRow(before, s.field("before")), newRow(after, s.field("after")).Complete(after.unavailable()...)}
	if c.ignoreCase {
		rows = []feed.Row{rows[0].IgnoreCase(), rows[1].IgnoreCase()}
	}
	same := func(column string) bool { return before.has(column) && bytes.Equal(before[column], after[column]) }
	for _, rule := range c.rules {
		c.batch.Update(rule, same, rows...)
	}
}

// isRow reports whether a value can be a flattened row. It must agree with the record's key, and include that key
// if it has fields like those of an envelope.
func (c *change) isRow(value object) bool {
	keyed := false
	for column := range c.key {
		if value.has(column) {
			keyed = true
			if value.text(column) != c.key.text(column) {
				return false
			}
		}
	}
	return keyed || value.object("before") == nil && value.object("after") == nil
}
