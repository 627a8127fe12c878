package kafkafeed

import (
	"encoding/base64"
	"encoding/json"
	"maps"
	"math/big"
	"slices"
	"strconv"

	"github.com/go-nearside/nearside/invalidation/feed"
)

// object is a JSON object, such as an event or a row.
type object map[string]json.RawMessage

// text returns a string field, or the JSON of any other field.
func (o object) text(name string) string {
	var s string
	if json.Unmarshal(o[name], &s) != nil {
		return string(o[name])
	}
	return s
}

// object returns a field if it is an object.
func (o object) object(name string) (field object) {
	if json.Unmarshal(o[name], &field) != nil {
		return nil
	}
	return field
}

func (o object) has(names ...string) bool {
	return !slices.ContainsFunc(names, func(name string) bool { return o[name] == nil })
}

// only returns the given fields.
func (o object) only(names []string) object {
	part := maps.Clone(o)
	maps.DeleteFunc(part, func(name string, _ json.RawMessage) bool { return !slices.Contains(names, name) })
	return part
}

// unavailable returns the fields that hold Debezium's placeholder for a large value.
func (o object) unavailable() (names []string) {
	for name, value := range o {
		if isUnavailable(value) {
			names = append(names, name)
		}
	}
	return names
}

// schema is the part of a Kafka Connect schema that the feed uses.
type schema struct {
	Field, Name string
	Optional    bool
	Default     json.RawMessage
	Parameters  struct{ Scale string }
	Fields      []schema
}

func (s schema) field(name string) schema {
	if i := slices.IndexFunc(s.Fields, func(f schema) bool { return f.Field == name }); i >= 0 {
		return s.Fields[i]
	}
	return schema{}
}

// parse decodes JSON that may have a schema registry's header or an embedded schema. The object is
// nil for a tombstone.
func parse(data []byte) (o object, s schema, err error) {
	if len(data) == 0 {
		return nil, s, nil
	}
	for _, header := range []int{5, 9} { // a zero byte and a schema ID of four or eight bytes
		if data[0] == 0 && len(data) > header && json.Valid(data[header:]) {
			data = data[header:]
		}
	}
	if err := json.Unmarshal(data, &o); err != nil {
		return nil, s, err
	}
	var payload object
	if len(o) == 2 && json.Unmarshal(o["schema"], &s) == nil && json.Unmarshal(o["payload"], &payload) == nil {
		return payload, s, nil
	}
	return o, schema{}, nil
}

// newRow converts the columns of a row to text.
func newRow(o object, s schema) feed.Row {
	columns := make([]string, 0, len(o))
	values := make([][]byte, 0, len(o))
	for column, value := range o {
		switch {
		case isUnavailable(value):
		case string(value) == "null":
			columns = append(columns, column)
			values = append(values, nil)
		default:
			columns = append(columns, column)
			values = append(values, []byte(o.text(column)))
		}
	}
	return feed.NewRow(columns, values).WithIntegers(func(column, text string) (int64, bool) {
		field := s.field(column)
		if field.Name == "org.apache.kafka.connect.data.Decimal" && o[column][0] == '"' {
			return decimal(text, field.Parameters.Scale)
		}
		if _, err := strconv.ParseFloat(text, 64); err == nil {
			return 0, false
		}
		if variable := o.object(column); variable.has("scale", "value") {
			return decimal(variable.text("value"), variable.text("scale"))
		}
		if field.Field == "" && o[column][0] == '"' {
			return decimal(text, "0")
		}
		return 0, false
	})
}

// decimal decodes a Base64 big-endian two's complement number, if it is an integer at its scale.
func decimal(encoded, scale string) (int64, bool) {
	b, err := base64.StdEncoding.Strict().DecodeString(encoded)
	digits, scaleErr := strconv.ParseUint(scale, 10, 8)
	if err != nil || scaleErr != nil || len(b) == 0 {
		return 0, false
	}
	n := new(big.Int).SetBytes(b)
	if b[0] >= 0x80 {
		n.Sub(n, new(big.Int).Lsh(big.NewInt(1), uint(8*len(b))))
	}
	n, fraction := n.QuoRem(n, new(big.Int).Exp(big.NewInt(10), big.NewInt(int64(digits)), nil), new(big.Int))
	return n.Int64(), n.IsInt64() && fraction.Sign() == 0
}
