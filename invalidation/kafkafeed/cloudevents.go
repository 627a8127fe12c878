package kafkafeed

import "strings"

// isCloudEvent reports whether a value is a CloudEvent in structured mode.
func isCloudEvent(value object) bool { return value.has("specversion", "id", "source", "type") }

// fromCloudEvent converts the output of Debezium's CloudEvents converter to an envelope and its source. The
// envelope is nil if the event lacks Debezium's extension attributes, and has no rows unless its data is JSON.
func fromCloudEvent(value object) (envelope, source object, s schema) {
	if !value.has("iodebeziumop") {
		return nil, nil, s
	}
	envelope, s, err := parse(value["data"])
	if err != nil || envelope == nil {
		envelope = object{}
	}
	envelope["op"] = value["iodebeziumop"]
	source = object{}
	for name, attribute := range value {
		if field, ok := strings.CutPrefix(name, "iodebezium"); ok {
			source[field] = attribute
		}
	}
	source["ts_ms"] = source["tsms"]
	return envelope, source, s
}
