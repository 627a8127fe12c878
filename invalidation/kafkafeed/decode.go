package kafkafeed

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/invalidation/feed"
)

// decoder converts records to invalidations. When in doubt, it invalidates a whole table.
type decoder struct {
	matcher
	convert func(topic string, data []byte) ([]byte, error) // Config.Decode

	snapshots  map[tableID]string        // the position of each snapshot in progress
	keyOnly    map[tableID]bool          // the last update had no old row, so a delete has only the key
	deleted    map[topicPartition]string // the key of a partition's previous record, if that was a delete
	hasDeletes map[string]bool           // for each topic with flattened events
}

func newDecoder(rules []string, convert func(string, []byte) ([]byte, error)) *decoder {
	return &decoder{
		matcher: matcher{rules, map[string]bool{}, map[string]string{}}, convert: convert,
		snapshots: map[tableID]string{}, keyOnly: map[tableID]bool{}, deleted: map[topicPartition]string{}, hasDeletes: map[string]bool{},
	}
}

func (d *decoder) parse(topic string, data []byte) (o object, s schema, err error) {
	if d.convert != nil && len(data) > 0 {
		defer func() {
			if value := recover(); value != nil {
				err = fmt.Errorf("panic: %v", value)
			}
		}()
		if data, err = d.convert(topic, data); err != nil || len(data) == 0 {
			return nil, s, cmp.Or(err, io.ErrUnexpectedEOF)
		}
	}
	return parse(data)
}

// change is a record with the rules that it matches.
type change struct {
	batch     *feed.Batch
	rules     []string
	key       object
	keySchema schema
}

func (c *change) row(row feed.Row) {
	for _, rule := range c.rules {
		c.batch.Row(rule, row)
	}
}

func (c *change) all(why string) {
	if len(c.rules) > 0 {
		c.batch.All(why, c.rules...)
	}
}

// partialRow adds a row of which only the key is known not to have changed. Debezium turns a change
// of key into a delete and an insert.
func (c *change) partialRow(row object, s schema) {
	if len(row) == 0 {
		c.all("an event has neither a row nor a key")
		return
	}
	c.row(newRow(row, s).Updated(slices.Collect(maps.Keys(c.key))))
}

// add adds a record to a batch and returns the time of its change.
func (d *decoder) add(batch *feed.Batch, record *kgo.Record) time.Time {
	partition := topicPartition{record.Topic, record.Partition}
	deletedKey, afterDelete := d.deleted[partition]
	delete(d.deleted, partition)
	c := &change{batch: batch}
	c.key, c.keySchema, _ = d.parse(record.Topic, record.Key) // without a key, more is invalidated
	value, s, err := d.parse(record.Topic, record.Value)
	source := value.object("source")
	switch {
	case strings.HasPrefix(record.Topic, "__debezium-heartbeat"), len(value) == 1 && value.has("ts_ms"):
	case err != nil:
		batch.All("a record of " + record.Topic + " cannot be decoded (see Config.Decode)")
	case value.has("status", "id", "event_count", "data_collections"): // transaction metadata
	case value == nil: // a tombstone, which may be the only trace of a delete after compaction
		d.hasDeletes[record.Topic] = true
		if !afterDelete || deletedKey != string(record.Key) {
			if c.rules = d.match(tableOf(record.Topic)); len(c.rules) == 0 {
				c.rules = d.rules // a routed topic may carry any table
			}
			c.partialRow(c.key, c.keySchema)
		}
	case source != nil && (value.has("op") || value.has("ddl")):
		d.addEnvelope(c, value, source, s)
		if value.text("op") == "d" {
			d.deleted[partition] = string(record.Key)
		}
		if ms, _ := strconv.ParseInt(source.text("ts_ms"), 10, 64); ms > 0 && ms < record.Timestamp.UnixMilli() && value.text("op") != "r" {
			return time.UnixMilli(ms)
		}
	default:
		d.addFlattened(c, record.Topic, value, s)
	}
	return record.Timestamp
}

func (d *decoder) addEnvelope(c *change, event, source object, s schema) {
	id := tableID{source.text("db"), source.text("schema"), cmp.Or(source.text("table"), source.text("collection"))}
	op, before, after := event.text("op"), event.object("before"), event.object("after")
	if c.rules = d.match(id); id.table == "" && op != "m" && op != "" {
		c.batch.All("an event does not name its table")
	}
	if op != "r" {
		delete(d.snapshots, id)
	} else if d.startsSnapshot(id, source) {
		c.all("Debezium is taking a snapshot, which omits deleted rows")
	}
	postgres := cmp.Or(source.text("connector"), "postgresql") == "postgresql"
	if postgres && onlyPlaceholders(before, c.key, s.field("before")) {
		before = nil
	}
	switch {
	case op == "t":
		c.all("a TRUNCATE")
	case (op == "c" || op == "r") && after != nil:
		c.row(newRow(after, s.field("after")))
	case op == "u" && after != nil:
		if d.keyOnly[id] = before == nil; before == nil {
			c.partialRow(after, s.field("after"))
			return
		}
		for column, value := range after {
			if string(value) == unavailable && before.has(column) {
				after[column] = before[column]
			}
		}
		c.row(newRow(before, s.field("before")))
		c.row(newRow(after, s.field("after")))
	case op == "d" && before == nil:
		c.partialRow(c.key, c.keySchema)
	case op == "d":
		partial, known := d.keyOnly[id]
		if partial || !known && postgres {
			maps.DeleteFunc(before, func(column string, value json.RawMessage) bool {
				return !c.key.has(column) && (partial && c.key != nil || isPlaceholder(value, s.field("before").field(column)))
			})
		}
		c.row(newRow(before, s.field("before")).Updated(slices.Collect(maps.Keys(before))))
	default:
		c.all("a schema change, or an event without a row")
	}
}

// onlyPlaceholders reports whether a row has columns besides its key, and all may be placeholders.
func onlyPlaceholders(row, key object, s schema) bool {
	for column, value := range row {
		if !key.has(column) && !isPlaceholder(value, s.field(column)) {
			return false
		}
	}
	return len(row) > len(key)
}

// isPlaceholder reports whether a value in a delete may be a filler for a column that PostgreSQL did
// not log.
func isPlaceholder(value json.RawMessage, field schema) bool {
	switch text := string(value); text {
	case "null", `""`, "0", "0.0", `"0"`, "false", `"AA=="`, "[]", `"{}"`, `"00000000-0000-0000-0000-000000000000"`, string(field.Default):
		return true
	default:
		return strings.HasPrefix(text, `"1970-01-01`)
	}
}

// startsSnapshot reports whether a read event is the first of a snapshot of its table.
func (d *decoder) startsSnapshot(id tableID, source object) bool {
	marker, position := source.text("snapshot"), source.text("lsn")+source.text("file")+source.text("pos")
	if marker == "incremental" { // runs concurrently with streaming, so no delete is missed
		return false
	}
	previous, running := d.snapshots[id]
	if d.snapshots[id] = position; strings.HasPrefix(marker, "last") {
		delete(d.snapshots, id)
	}
	return !running || previous != position || strings.HasPrefix(marker, "first")
}

// addFlattened adds an event that ExtractNewRecordState has reduced to its new row.
func (d *decoder) addFlattened(c *change, topic string, row object, s schema) {
	id := tableOf(topic)
	id.table = cmp.Or(row.text("__table"), row.text("__source_table"), id.table)
	id.schema = cmp.Or(row.text("__schema"), row.text("__source_schema"), id.schema)
	id.db = cmp.Or(row.text("__db"), row.text("__source_db"), id.db)
	d.hasDeletes[topic] = d.hasDeletes[topic] || row.has("__deleted")
	switch c.rules = d.match(id); {
	case len(c.rules) == 0 && !row.has("__table") && !row.has("__source_table"):
		c.batch.All("no rule matches the name of " + topic + ", and its records do not name a table")
	case row.text("__deleted") == "true":
		c.partialRow(c.key, c.keySchema)
	case row.text("__op") == "c":
		c.row(newRow(row, s))
	default:
		c.partialRow(row, s)
	}
}

func (d *decoder) findings() []cache.Finding {
	found := d.matcher.findings()
	for _, topic := range slices.Sorted(maps.Keys(d.hasDeletes)) {
		if !d.hasDeletes[topic] {
			found = append(found, cache.Finding{
				Severity: cache.SeverityWarning, What: "the flattened events of " + topic + " have shown no sign of deletes",
				Why: "ExtractNewRecordState may be dropping them", Do: "set delete.tombstone.handling.mode to rewrite",
			})
		}
	}
	return found
}
