package codec

import (
	"bytes"
	"encoding/json"
	"reflect"
	"strings"
	"unicode"
)

// Go 1.26 ignored the option embed, and a name with a symbol or a combining mark. It stored such a field under its own name, which later
// versions skip.

// formerKey is the key of such a field, with its quotes and the colon.
type formerKey struct {
	former, present []byte // the latter is nil if the field is embedded
	inMap           bool   // it is an embedded map, which would take the key for one of its own
}

func formerKeyOf(f reflect.StructField) (key formerKey, changed bool) {
	name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
	ignored := strings.ContainsFunc(name, func(r rune) bool {
		return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune("!#$%&()*+-./:;<=>?@[]^_{|}~ ", r)
	})
	key.former = []byte(`"` + f.Name + `":`)
	if ignored {
		key.present = []byte(`"` + name + `":`)
		if hasFormerEncoder() {
			key.former, key.present = key.present, key.former
		}
		return key, true
	}
	key.inMap = f.Type != nil && f.Type.Kind() == reflect.Map
	return key, name == "" && strings.Contains(options, "embed")
}

// hasFormerEncoder reports whether the program is built with GOEXPERIMENT=nojsonv2, which reverses the roles of the two keys.
func hasFormerEncoder() bool {
	probe := reflect.StructOf([]reflect.StructField{{Name: "A", Type: reflect.TypeFor[int](), Tag: `json:"€"`}})
	return countKey(reflect.New(probe).Interface(), []byte(`"A":`)) > 0
}

const errFormerKey = Error("the value was stored by a version of Go that has another key for a field because of its json tag; write the value again")

// recover decodes the data again with the present key, if the decoder has skipped the former one, and returns that data. It fails if
// the former key has other uses too.
func (k formerKey) recover(data []byte, decoded any, unmarshal func([]byte, any) error) ([]byte, error) {
	stored := bytes.Count(data, k.former)
	if stored == 0 {
		return data, nil
	}
	read := countKey(decoded, k.former)
	switch {
	case read >= stored && !k.inMap:
		return data, nil
	case read > 0, k.present == nil:
		return nil, errFormerKey
	}

	data = bytes.ReplaceAll(data, k.former, k.present)
	reflect.ValueOf(decoded).Elem().SetZero()
	err := unmarshal(data, decoded)
	if err != nil || countKey(decoded, k.present) < bytes.Count(data, k.present) {
		return nil, errFormerKey
	}
	return data, nil
}

// countKey returns how often a key occurs in the JSON of a value.
func countKey(v any, key []byte) int {
	data, _ := json.Marshal(v) // after an error, the key counts as skipped
	return bytes.Count(data, key)
}
