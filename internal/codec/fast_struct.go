package codec

import (
	"cmp"
	"reflect"
	"regexp"
	"slices"
	"strings"
)

// structField is a field that encoding/json writes, possibly promoted from an embedded struct.
type structField struct {
	prefix string // the quoted name and a colon
	index  []int  // as for reflect.Value.FieldByIndex
	decode decodeFunc
}

func (c *compiler) structDecoder(t reflect.Type) decodeFunc {
	fields := c.visible(c.fields(t, nil, map[reflect.Type]bool{}))
	return func(data []byte, v reflect.Value, s *scratch) []byte {
		data = cut(data, "{")
		for i, n := 0, 0; i < len(fields) && data != nil; i++ {
			f := &fields[i]
			if value := cut(separator(data, n), f.prefix); value != nil { // otherwise it was omitted
				data = f.decode(value, f.in(v), s)
				n++
			}
		}
		return cut(data, "}")
	}
}

// in returns the field within a struct, and allocates the embedded pointers on the way.
func (f *structField) in(v reflect.Value) reflect.Value {
	for _, i := range f.index {
		if v.Kind() == reflect.Pointer {
			if v.IsNil() {
				v.Set(reflect.New(v.Type().Elem()))
			}
			v = v.Elem()
		}
		v = v.Field(i)
	}
	return v
}

var supportedTag = regexp.MustCompile(`^[\w$@.:/-]*(,omitempty|,omitzero)*$`)

// fields lists the fields of a struct in declaration order, with embedded structs expanded.
func (c *compiler) fields(t reflect.Type, parent []int, embedded map[reflect.Type]bool) (all []structField) {
	if embedded[t] {
		c.reject()
		return nil
	}
	embedded[t] = true
	for f := range t.Fields() {
		tag := f.Tag.Get("json")
		target := f.Type
		if target.Kind() == reflect.Pointer {
			target = target.Elem()
		}
		name, _, _ := strings.Cut(tag, ",")
		embedsStruct := f.Anonymous && target.Kind() == reflect.Struct
		index := slices.Concat(parent, f.Index)
		switch {
		case tag == "-", !f.IsExported() && !embedsStruct:
		case !supportedTag.MatchString(tag), !f.IsExported() && (name != "" || target != f.Type):
			c.reject()
		case embedsStruct && name == "":
			all = append(all, c.fields(target, index, embedded)...)
		default:
			all = append(all, structField{prefix: `"` + cmp.Or(name, f.Name) + `":`, index: index, decode: c.decoder(f.Type)})
		}
	}
	return all
}

// visible removes the fields that a shallower one of the same name hides. Conflicts at one depth are
// left to encoding/json.
func (c *compiler) visible(all []structField) (fields []structField) {
	for i, f := range all {
		hidden := false
		for j, other := range all {
			if i != j && other.prefix == f.prefix {
				if len(other.index) == len(f.index) {
					c.reject()
				}
				hidden = hidden || len(other.index) < len(f.index)
			}
		}
		if !hidden {
			fields = append(fields, f)
		}
	}
	return fields
}
