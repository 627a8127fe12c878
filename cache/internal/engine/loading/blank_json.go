package loading

import (
	"reflect"
	"strings"

	"github.com/go-nearside/nearside/internal/codec"
)

var anyJSON = codec.Default[any]()

// jsonHasData reports whether a payload is JSON that holds more than zero values and the key. The names of fields do not
// count, because a blank value has them too.
func jsonHasData(payload []byte, key keyParts) bool {
	document, err := anyJSON.Decode(payload)
	return err == nil && nodeHasData(reflect.ValueOf(document), key)
}

func nodeHasData(node reflect.Value, key keyParts) bool {
	switch node.Kind() {
	case reflect.Slice, reflect.Map:
		for _, child := range node.Seq2() {
			if nodeHasData(child.Elem(), key) {
				return true
			}
		}
	case reflect.String: // also a json.Number
		return !isZeroText(node.String()) && !key.has(node)
	case reflect.Bool:
		return node.Bool()
	}
	return false
}

// isZeroText reports whether a text is that of a zero number, UUID, duration or time.
func isZeroText(text string) bool {
	return strings.Trim(text, "0.-") == "" || text == "0s" || strings.HasPrefix(text, "0001-01-01")
}
