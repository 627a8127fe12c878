package debeziumcases

import "strings"

// settings parses settings of a connector, which have the form name=value and are separated by spaces.
func settings(lists ...string) map[string]string {
	all := map[string]string{}
	for _, setting := range strings.Fields(strings.Join(lists, " ")) {
		name, value, _ := strings.Cut(setting, "=")
		all[name] = value
	}
	return all
}

// Settings that several cases use.
const (
	noSchemas   = "key.converter.schemas.enable=false value.converter.schemas.enable=false"
	flattened   = "transforms=unwrap transforms.unwrap.type=io.debezium.transforms.ExtractNewRecordState"
	cloudEvents = "value.converter=io.debezium.converters.CloudEventsConverter value.converter.serializer.type=json value.converter.data.serializer.type=json"
)
