package kafkafeed

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/invalidation/feed"
)

// formats holds the options that describe the records.
type formats struct {
	convert     func(topic string, data []byte) ([]byte, error) // Config.Decode
	mapTable    func(string) string                             // Config.TableOf
	primaryKeys map[string][]string
}

// decoder converts records to invalidations. When in doubt, it invalidates a whole table.
type decoder struct {
	matcher
	formats

	snapshots  map[tableID]string // the position of each snapshot in progress
	identities map[tableID]*identity
	likelyKeys map[string][]string       // by table, the ID columns that its records' keys lack
	deleted    map[topicPartition]string // the key of a partition's previous record, if that was a delete
	hasDeletes map[string]bool           // for each topic with flattened events
}

type topicPartition struct {
	topic     string
	partition int32
}

func newDecoder(rules []string, formats formats) *decoder {
	return &decoder{
		matcher: newMatcher(rules, formats.mapTable), formats: formats, snapshots: map[tableID]string{}, identities: map[tableID]*identity{},
		likelyKeys: map[string][]string{}, deleted: map[topicPartition]string{}, hasDeletes: map[string]bool{},
	}
}

func (d *decoder) parse(topic string, data []byte) (o object, s schema, err error) {
	if d.convert != nil && len(data) > 0 {
		defer func() {
			if value := recover(); value != nil {
				err = fmt.Errorf("panic: %v", value)
			}
		}()
		data, err = d.convert(topic, data)
		if err != nil || len(data) == 0 {
			return nil, s, cmp.Or(err, io.ErrUnexpectedEOF)
		}
	}
	return parse(data)
}

// add adds a record to a batch and returns the time of its change.
func (d *decoder) add(batch *feed.Batch, record *kgo.Record) time.Time {
	partition := topicPartition{record.Topic, record.Partition}
	deletedKey, afterDelete := d.deleted[partition]
	delete(d.deleted, partition)
	c := &change{batch: batch, topic: record.Topic}
	c.key, c.keySchema, _ = d.parse(record.Topic, record.Key) // without a key, more is invalidated
	delete(c.key, "__dbz__physicalTableIdentifier")           // added by topic routing
	value, s, err := d.parse(record.Topic, record.Value)
	source := value.object("source")
	if isCloudEvent(value) {
		value, source, s = fromCloudEvent(value)
		if value == nil {
			err = errors.ErrUnsupported
		}
	}
	switch {
	case strings.HasPrefix(record.Topic, "__debezium-heartbeat"), len(value) == 1 && value.has("ts_ms"):
	case err != nil:
		undecodable(batch, record.Topic)
	case value.has("status", "id", "event_count", "data_collections"): // transaction metadata
	case value == nil: // a tombstone, which may be the only trace of a delete after compaction
		d.hasDeletes[record.Topic] = true
		if !afterDelete || deletedKey != string(record.Key) {
			d.identify(c, tableOf(record.Topic), nil)
			if len(c.rules) == 0 && c.table != "" {
				c.rules = d.rules // a routed topic may carry any table
			}
			c.partialRow(c.key, c.keySchema)
		}
	case source != nil && value.has("ddl"):
		d.addSchemaChange(c, value, source)
	case source != nil && value.has("op"):
		d.addEnvelope(c, value, source, s)
		if value.text("op") == "d" {
			d.deleted[partition] = string(record.Key)
		}
		if ms, _ := strconv.ParseInt(source.text("ts_ms"), 10, 64); ms > 0 && ms < record.Timestamp.UnixMilli() && value.text("op") != "r" {
			return time.UnixMilli(ms)
		}
	case !c.isRow(value): // another kind of envelope
		undecodable(batch, record.Topic)
	default:
		d.addFlattened(c, record.Topic, value, s)
	}
	return record.Timestamp
}

func undecodable(batch *feed.Batch, topic string) {
	batch.Warn("a record of "+topic+" cannot be decoded", "convert it to Debezium's JSON in Config.Decode")
}

func tableOfSource(source object) tableID {
	return tableID{source.text("db"), source.text("schema"), cmp.Or(source.text("table"), source.text("collection"))}
}

// addSchemaChange adds an event of the schema change topic, which lists its tables with commas.
func (d *decoder) addSchemaChange(c *change, event, source object) {
	id := tableOfSource(source)
	words := sqlWord.FindAllString(event.text("ddl"), -1)
	has := func(keyword string) bool {
		return slices.ContainsFunc(words, func(word string) bool { return strings.EqualFold(word, keyword) })
	}
	tables := strings.Split(id.table, ",")
	switch {
	case len(words) > 1 && strings.EqualFold(words[0]+" "+words[1], "CREATE TABLE"): // its rows have their own events
		return
	case id.table == "" && has("DROP"): // such as DROP DATABASE
		c.rules = d.rules
	case has("RENAME"), has("EXCHANGE"): // only one of the two tables is listed
		for _, rule := range d.rules {
			table := tableOf(rule).table
			if has(table) || sqlWord.FindString(table) != table { // a name that needs quotes may be anywhere
				tables = append(tables, table)
			}
		}
	}
	for _, table := range tables {
		id.table = table
		delete(d.snapshots, id)
		c.rules = append(slices.Clip(c.rules), d.match(id)...)
	}
	c.all("a schema change")
}

var sqlWord = regexp.MustCompile(`\w+`)

func (d *decoder) addEnvelope(c *change, event, source object, s schema) {
	id := tableOfSource(source)
	op := event.text("op")
	before := event.object("before")
	after := event.object("after")
	sample := after
	if sample == nil {
		sample = before
	}
	d.identify(c, id, sample)
	if id.table == "" && op != "m" && op != "" {
		c.batch.All("an event does not name its table")
	}
	if op != "r" {
		delete(d.snapshots, id)
	} else if d.startsSnapshot(id, source) {
		c.all("Debezium is taking a snapshot, which omits deleted rows")
	}
	connector := cmp.Or(source.text("connector"), "postgresql")
	c.ignoreCase = connector == "mysql" || connector == "mariadb"
	if connector == "postgresql" && (op == "u" || op == "d") {
		before = d.withoutFillers(id, before, after, c.primaryKey, s.field("before"))
	}
	reducedToKey := len(before) < len(sample) && len(before.only(c.primaryKey)) == len(before)
	keyOnly := before == nil || reducedToKey
	switch {
	case op == "t":
		c.all("a TRUNCATE")
	case (op == "c" || op == "r") && after != nil:
		c.row(newRow(after, s.field("after")).Complete(after.unavailable()...))
	case op == "u" && after != nil && keyOnly:
		if before != nil { // with a custom record key, the primary key may have changed
			c.partialRow(before, s.field("before"))
		}
		c.newPartialRow(after, s.field("after"))
	case op == "u" && after != nil:
		c.update(before, after, s)
	case op == "d" && before == nil:
		c.partialRow(c.key, c.keySchema)
	case op == "d" && keyOnly:
		c.partialRow(before, s.field("before"))
	case op == "d":
		c.oldRow(before, s.field("before"))
	default:
		c.warn("an event has an unknown operation or no row", "convert it to Debezium's JSON in Config.Decode")
	}
}

// startsSnapshot reports whether a read event is the first of a snapshot of its table.
func (d *decoder) startsSnapshot(id tableID, source object) bool {
	marker := source.text("snapshot")
	position := source.text("lsn") + source.text("file") + source.text("pos")
	if marker == "incremental" { // runs concurrently with streaming, so no delete is missed
		return false
	}
	previous, running := d.snapshots[id]
	d.snapshots[id] = position
	if strings.HasPrefix(marker, "last") {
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
	d.identify(c, id, row)
	switch {
	case len(c.rules) == 0 && c.table != "" && !row.has("__table") && !row.has("__source_table"):
		c.batch.All("no rule matches the name of " + topic + ", and its records do not name a table")
	case row.text("__deleted") == "true" || row.text("__op") == "d":
		d.hasDeletes[topic] = true
		if c.key.has(c.primaryKey...) {
			c.partialRow(c.key, c.keySchema)
		} else {
			c.partialRow(row.only(c.primaryKey), s)
		}
	case row.text("__op") == "c":
		c.row(newRow(row, s).Complete(row.unavailable()...))
	default:
		c.newPartialRow(row, s)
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
