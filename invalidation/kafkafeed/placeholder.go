package kafkafeed

import (
	"bytes"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"strings"
)

// unavailable is Debezium's default placeholder for a large value that the database did not log.
const unavailable = "__debezium_unavailable_value"

// unavailableForms holds the JSON of that placeholder in a column of each type, without spaces.
var unavailableForms = func() map[string]bool {
	hstore := fmt.Sprintf("{%q:%[1]q}", unavailable)
	forms := map[string]bool{
		hstore: true, fmt.Sprintf("%q", hstore): true,
		strings.ReplaceAll(fmt.Sprint([]byte(unavailable)), " ", ","): true, // an array of integers
		`["b68a35a7-17ad-35b3-af2a-ae46edb4545a"]`:                    true, // an array of UUIDs
	}
	for _, text := range []string{unavailable, base64.StdEncoding.EncodeToString([]byte(unavailable)), hex.EncodeToString([]byte(unavailable))} {
		forms[fmt.Sprintf("%q", text)] = true
		forms[fmt.Sprintf("[%q]", text)] = true
	}
	return forms
}()

func isUnavailable(value json.RawMessage) bool {
	var compact bytes.Buffer
	return len(value) > len(unavailable) && len(value) < 1024 && json.Compact(&compact, value) == nil && unavailableForms[compact.String()]
}
