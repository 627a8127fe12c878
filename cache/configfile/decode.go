package configfile

import (
	"cmp"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/go-nearside/nearside/internal/errlist"
	"github.com/go-nearside/nearside/internal/option"
)

// decode sets v from a tree of maps, slices and scalars.
func decode(path string, tree any, v reflect.Value) (err error) {
	switch node := reflect.ValueOf(tree); {
	case tree == nil && needsValue(v.Type()):
		return option.Refuse(cmp.Or(path, "the file"), "empty", "must have a value; check that its variable is set, or remove the key")
	case tree == nil:
	case isWrapper(v.Type()):
		return decode(path, tree, v.Field(0))
	case v.Kind() == reflect.Struct && node.Kind() == reflect.Map && !isOpaque(v.Type()):
		return decodeStruct(path, node, v)
	case isStringMap(v.Type()) && node.Kind() == reflect.Map:
		return decodeMap(path, node, v)
	case v.Kind() == reflect.Slice && node.Kind() == reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), node.Len(), node.Len()))
		for i := range node.Len() {
			err = errlist.Join(err, decode(fmt.Sprintf("%s[%d]", path, i), node.Index(i).Interface(), v.Index(i)))
		}
	case !isData(v.Type()):
		return refuse(path, tree, "can only be set in code")
	case v.Kind() == reflect.Slice && v.Type().Elem().Kind() != reflect.Uint8 && !decodesItself(v.Type()): // a list of one
		return decode(path, []any{tree}, v)
	default:
		if remedy := decodeScalar(path, tree, v); remedy != "" {
			return refuse(path, tree, remedy)
		}
	}
	return err
}

// needsValue reports whether a key of a type must not be empty, as an unset variable in a template leaves it. Text, lists
// and sections can be.
func needsValue(t reflect.Type) bool {
	switch t.Kind() {
	case reflect.Slice, reflect.Map:
		return false
	case reflect.String:
		return decodesItself(t)
	case reflect.Struct:
		return isOpaque(t)
	}
	return isData(t)
}

func refuse(path string, tree any, remedy string) error {
	if text, ok := tree.(string); ok {
		tree = strconv.Quote(text)
	}
	return option.Refuse(cmp.Or(path, "the file"), tree, remedy)
}

// decodeJSON applies the rules of encoding/json, including the type's own methods.
func decodeJSON(tree any, v reflect.Value) error {
	data, err := json.Marshal(tree)
	if err != nil {
		return err
	}
	return json.Unmarshal(data, v.Addr().Interface())
}

// decodeMap merges into a copy, so that an error leaves the caller's map unchanged.
func decodeMap(path string, object, v reflect.Value) (err error) {
	merged := reflect.MakeMap(v.Type())
	for key, value := range v.Seq2() {
		merged.SetMapIndex(key, value)
	}
	for name, node := range object.Seq2() {
		key := reflect.ValueOf(fmt.Sprint(name)).Convert(v.Type().Key())
		value := reflect.New(v.Type().Elem()).Elem()
		if old := merged.MapIndex(key); old.IsValid() {
			value.Set(old)
		}
		err = errlist.Join(err, decode(join(path, key.String()), node.Interface(), value))
		merged.SetMapIndex(key, value)
	}
	v.Set(merged)
	return err
}

func decodeStruct(path string, object, v reflect.Value) (err error) {
	indexes := map[string]int{} // by folded name
	for field := range v.Type().Fields() {
		if !field.IsExported() {
			continue
		}
		indexes[option.Fold(field.Name)] = field.Index[0]
		for _, format := range []string{"json", "yaml"} {
			name, _, _ := strings.Cut(field.Tag.Get(format), ",")
			if _, taken := indexes[option.Fold(name)]; !taken && option.Fold(name) != "" {
				indexes[option.Fold(name)] = field.Index[0]
			}
		}
	}
	seen := make([]bool, v.NumField())
	for key, node := range object.Seq2() {
		name := fmt.Sprint(key)
		i, known := indexes[option.Fold(name)]
		if !known && strings.HasPrefix(name, "x-") { // the convention for a section that only holds YAML anchors
			continue
		}
		if !known || seen[i] {
			return option.Refuse(join(path, name), "unknown or repeated", listFields(v.Type()))
		}
		seen[i] = true
		err = errlist.Join(err, decode(join(path, name), node.Interface(), v.Field(i)))
	}
	return err
}

// listFields names the fields of a struct that a file can set.
func listFields(t reflect.Type) string {
	var names []string
	for field := range t.Fields() {
		if field.IsExported() && isData(field.Type) {
			names = append(names, snakeCase(field.Name))
		}
	}
	return "the fields are " + strings.Join(names, ", ")
}

// isOpaque reports whether a struct has only a form of its own, like netip.Prefix.
func isOpaque(t reflect.Type) bool {
	return decodesItself(t) && !slices.ContainsFunc(reflect.VisibleFields(t), reflect.StructField.IsExported)
}
