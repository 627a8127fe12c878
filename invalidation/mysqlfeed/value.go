package mysqlfeed

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	protocol "github.com/go-mysql-org/go-mysql/mysql"
	"github.com/go-mysql-org/go-mysql/replication"
)

// decodedTypes are the types of a table map that are known to decode correctly. go-mysql assumes that others have no
// metadata, which can shift the lengths and character sets of all later columns without an error.
var decodedTypes = []byte{
	protocol.MYSQL_TYPE_TINY, protocol.MYSQL_TYPE_SHORT, protocol.MYSQL_TYPE_INT24, protocol.MYSQL_TYPE_LONG, protocol.MYSQL_TYPE_LONGLONG,
	protocol.MYSQL_TYPE_NEWDECIMAL, protocol.MYSQL_TYPE_FLOAT, protocol.MYSQL_TYPE_DOUBLE, protocol.MYSQL_TYPE_BIT,
	protocol.MYSQL_TYPE_YEAR, protocol.MYSQL_TYPE_DATE, protocol.MYSQL_TYPE_TIME2, protocol.MYSQL_TYPE_DATETIME2, protocol.MYSQL_TYPE_TIMESTAMP2,
	protocol.MYSQL_TYPE_STRING, protocol.MYSQL_TYPE_VARCHAR, protocol.MYSQL_TYPE_BLOB,
	protocol.MYSQL_TYPE_JSON, protocol.MYSQL_TYPE_GEOMETRY, protocol.MYSQL_TYPE_VECTOR,
}

func checkTypes(table *replication.TableMapEvent) error {
	for i, kind := range table.ColumnType {
		if !slices.Contains(decodedTypes, kind) {
			return fmt.Errorf("column %d has the unknown type %d", i+1, kind)
		}
	}
	return nil
}

// rowFormat describes the columns of an event.
type rowFormat struct {
	*replication.TableMapEvent
	types      map[string]string // see definition
	collations map[int]uint64    // by column; computed on first use
}

func (f *rowFormat) collation(column int) uint64 {
	if f.IsEnumOrSetColumn(column) {
		return f.EnumSetCollationMap()[column]
	}
	if f.collations == nil {
		// The log has a collation for vectors too, which go-mysql does not expect.
		asBlobs := *f.TableMapEvent
		asBlobs.ColumnType = bytes.ReplaceAll(f.ColumnType, []byte{protocol.MYSQL_TYPE_VECTOR}, []byte{protocol.MYSQL_TYPE_BLOB})
		f.collations = asBlobs.CollationMap()
	}
	return f.collations[column]
}

// converter turns logged values into the text that a query returns. It leaves character sets and time zones to
// the server, because any other implementation would differ in some keys.
type converter struct {
	db      *database
	answers map[string]string // by query
}

// Bounds for converter.answers.
const maxAnswers, maxQueryBytes = 4096, 1024

func (c *converter) ask(ctx context.Context, query string) (string, error) {
	if answer, known := c.answers[query]; known {
		return answer, nil
	}
	row, err := c.db.row(ctx, query)
	if err != nil {
		return "", err
	}
	if c.answers == nil || len(c.answers) == maxAnswers {
		c.answers = map[string]string{}
	}
	if len(query) <= maxQueryBytes {
		c.answers[query] = row[0]
	}
	return row[0], nil
}

// text returns the text of a column's value, or nil for NULL.
func (c *converter) text(ctx context.Context, f *rowFormat, column int, value any) ([]byte, error) {
	kind, meta := f.ColumnType[column], f.ColumnMeta[column]
	var text string
	switch v := value.(type) {
	case nil:
		return nil, nil
	case replication.JsonDiffs:
		return nil, errPartialRow
	case []byte:
		text = string(v)
	case string:
		text = v
	default:
		text = fmt.Sprint(v)
	}
	number, _ := value.(int64)
	var err error
	switch {
	case f.IsEnumColumn(column):
		if labels := f.EnumStrValueMap()[column]; number == 0 { // an invalid value
			text = ""
		} else {
			text, err = c.convert(ctx, labels[number-1], f.collation(column))
		}
	case f.IsSetColumn(column):
		var members []string
		for bit, label := range f.SetStrValueMap()[column] {
			if number&(1<<bit) != 0 && err == nil {
				label, err = c.convert(ctx, label, f.collation(column))
				members = append(members, label)
			}
		}
		text = strings.Join(members, ",")
	case kind == protocol.MYSQL_TYPE_BIT:
		size := int(meta>>8) + min(1, int(meta&0xff))
		text = string(binary.BigEndian.AppendUint64(nil, uint64(number))[8-size:])
	case kind == protocol.MYSQL_TYPE_TIMESTAMP2 && !strings.HasPrefix(text, "0000"):
		seconds := text[:len(time.DateTime)]
		fraction := text[len(time.DateTime):]
		text, err = c.ask(ctx, fmt.Sprintf("SELECT CAST(CONVERT_TZ('%s', '+00:00', @@time_zone) AS CHAR(19))", seconds))
		text += fraction
	case kind == protocol.MYSQL_TYPE_STRING && f.collation(column) == binaryCollation:
		text += strings.Repeat("\x00", max(0, int(meta&0xff)-len(text))) // the log omits the padding
		text, err = c.typed(ctx, text, f.types[f.ColumnNameString()[column]])
	case kind == protocol.MYSQL_TYPE_NEWDECIMAL && f.types[f.ColumnNameString()[column]] == zeroFill:
		width := int(meta>>8) + min(1, int(meta&0xff)) // digits and decimal point
		text = strings.Repeat("0", max(0, width-len(text))) + text
	case kind == protocol.MYSQL_TYPE_JSON:
		text, err = c.convert(ctx, text, utf8Collation)
	case f.IsCharacterColumn(column) && !f.IsGeometryColumn(column):
		text, err = c.convert(ctx, text, f.collation(column))
	}
	return append([]byte{}, text...), err
}

// typed formats the types of MariaDB that are logged as binary strings.
func (c *converter) typed(ctx context.Context, value, kind string) (string, error) {
	switch {
	case kind == "", kind == zeroFill: // the definition may be newer than the event
		return value, nil
	case kind == "uuid" && len(value) == 16:
		return fmt.Sprintf("%x-%x-%x-%x-%x", value[:4], value[4:6], value[6:8], value[8:10], value[10:]), nil
	}
	return c.ask(ctx, fmt.Sprintf("SELECT CAST(X'%x' AS %s)", value, kind))
}

// IDs of collations.
const utf8Collation, binaryCollation = 45, 63

// notASCII lists the character sets in which ASCII bytes can mean something else.
var notASCII = []string{"ucs2", "utf16", "utf16le", "utf32", "swe7"}

// maxConvertedBytes keeps a query below max_allowed_packet, which would close the connection at the same row every time.
const maxConvertedBytes = 64 << 10

// convert converts a string to the character set of the DSN.
func (c *converter) convert(ctx context.Context, text string, collation uint64) (string, error) {
	if collation == binaryCollation || c.db.charset == "binary" || text == "" {
		return text, nil
	}
	query := fmt.Sprintf("SELECT character_set_name FROM information_schema.collations WHERE id = %d", collation)
	if c.db.mariaDB { // from 10.10, collations that serve several character sets are listed elsewhere
		query += fmt.Sprintf(" /*M!101001 UNION SELECT character_set_name FROM information_schema.collation_character_set_applicability WHERE id = %d */", collation)
	}
	from, err := c.ask(ctx, query)
	if err != nil {
		return "", fmt.Errorf("looking up the collation %d: %w", collation, err)
	}
	to := c.db.charset
	ascii := !strings.ContainsFunc(text, func(r rune) bool { return r >= utf8.RuneSelf })
	bothUTF8 := to == "utf8mb4" && strings.HasPrefix(from, "utf8")
	bothASCII := ascii && !slices.Contains(notASCII, from) && !slices.Contains(notASCII, to)
	if from == to || bothUTF8 || bothASCII {
		return text, nil
	}
	if len(text) > maxConvertedBytes {
		return "", fmt.Errorf("its %d bytes are too many to convert from %s", len(text), from)
	}
	encoded, err := c.ask(ctx, fmt.Sprintf("SELECT HEX(CONVERT(_%s X'%x' USING %s))", from, text, to))
	if err != nil {
		return "", err
	}
	converted, err := hex.DecodeString(encoded)
	return string(converted), err
}
