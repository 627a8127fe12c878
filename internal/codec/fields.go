package codec

import (
	"reflect"
	"strings"
	"sync"
)

// typeInfo describes how the values of a type are walked and compared.
type typeInfo struct {
	custom bool        // the type has a custom encoding
	opaque bool        // and is a struct without exported or embedded fields, like big.Int
	isTime bool        // it is time.Time, or is defined as that
	fields []fieldInfo // of a struct, without those that hold no data
	// equal calls the Equal or Cmp method of a type with a custom encoding. It is nil if there is none.
	equal func(a, b reflect.Value) bool
}

type fieldInfo struct {
	reflect.StructField
	path       string // such as ".Name"
	transient  bool
	omitsEmpty bool
	concurrent bool // it is an atomic value or a sync.Map
}

var typeInfos sync.Map // reflect.Type to *typeInfo

func describe(t reflect.Type) *typeInfo {
	if known, ok := typeInfos.Load(t); ok {
		return known.(*typeInfo)
	}
	info := &typeInfo{custom: hasCustomEncoding(t)}
	if info.custom {
		info.equal = equalMethod(t)
	}
	if t.Kind() == reflect.Struct {
		info.isTime = t.ConvertibleTo(timeType)
		info.opaque = info.custom
		for f := range t.Fields() {
			info.opaque = info.opaque && !f.IsExported() && !f.Anonymous
			if holdsData(t, f) {
				info.fields = append(info.fields, describeField(f))
			}
		}
	}
	typeInfos.Store(t, info)
	return info
}

func describeField(f reflect.StructField) fieldInfo {
	return fieldInfo{
		StructField: f,
		path:        "." + f.Name,
		transient:   isTransient(f),
		omitsEmpty:  strings.Contains(string(f.Tag), ",omitempty"),
		concurrent:  Synchronizes(f.Type),
	}
}

// holdsData reports false for padding, locks and the bookkeeping of a protobuf message.
func holdsData(owner reflect.Type, f reflect.StructField) bool {
	isLock := f.Type.PkgPath() == "sync" && f.Type.Name() != "Map"
	return f.Name != "_" && !isLock && !IsMessageState(owner, f)
}

// Synchronizes reports whether a type is a lock, an atomic value or the like.
func Synchronizes(t reflect.Type) bool { return t.PkgPath() == "sync" || t.PkgPath() == "sync/atomic" }

// isEncoded reports whether an encoder with a key in struct tags writes a field, or the fields that it embeds.
func isEncoded(f reflect.StructField, tagKey string) bool {
	t := f.Type
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	visible := f.IsExported() || f.Anonymous && t.Kind() == reflect.Struct
	return visible && f.Tag.Get(tagKey) != "-"
}

// isTransient reports whether a field is tagged as transient. The generated entities of ent cannot be tagged, and each has the connection or
// transaction that has loaded it, which no later caller may use.
func isTransient(f reflect.StructField) bool {
	if f.Name == "config" && f.Anonymous && f.Type.Kind() == reflect.Struct {
		driver, found := f.Type.FieldByName("driver")
		if found && driver.Type.PkgPath() == "entgo.io/ent/dialect" {
			return true
		}
	}
	return f.Tag.Get("nearside") == "transient"
}

// IsDropped reports whether JSON omits a field, and that is intended: it is tagged as transient, or listed as such.
func IsDropped(f reflect.StructField, listed bool) bool {
	return (listed || isTransient(f)) && !isEncoded(f, "json")
}

func isMessage(t reflect.Type) bool {
	_, found := reflect.PointerTo(t).MethodByName("ProtoMessage")
	return found
}

// IsMessageState reports whether a field of the struct t is the bookkeeping of a protobuf message.
func IsMessageState(t reflect.Type, f reflect.StructField) bool {
	isState := f.Name == "state" && f.Type.Name() == "MessageState" // a struct that embeds a message can have its own
	bookkeeping := isState || f.Name == "sizeCache" || f.Name == "XXX_sizecache"
	return bookkeeping && isMessage(t)
}

// IsMessageStateType reports whether a type is the part of a protobuf message that points to its descriptor.
func IsMessageStateType(t reflect.Type) bool {
	return t.Name() == "MessageState" && strings.HasPrefix(t.PkgPath(), "google.golang.org/protobuf/")
}

// isScalar reports whether the values of a kind have no parts.
func isScalar(kind reflect.Kind) bool {
	switch kind {
	case reflect.Struct, reflect.Array, reflect.Slice, reflect.Map, reflect.Pointer, reflect.Interface:
		return false
	}
	return true
}

// isBytes reports whether a type is a slice or an array of bytes.
func isBytes(t reflect.Type) bool {
	return (t.Kind() == reflect.Slice || t.Kind() == reflect.Array) && t.Elem().Kind() == reflect.Uint8
}

func bytesOf(v reflect.Value) []byte {
	if v.Kind() == reflect.Array {
		v = addressable(v)
	}
	return v.Bytes()
}

// Field returns a field of an addressable struct that can be read and set, even if it is unexported.
func Field(v reflect.Value, i int) reflect.Value {
	field := v.Field(i)
	if field.CanSet() {
		return field
	}
	return reflect.NewAt(field.Type(), field.Addr().UnsafePointer()).Elem()
}

// addressable returns v, or else an addressable copy.
func addressable(v reflect.Value) reflect.Value {
	if v.CanAddr() {
		return v
	}
	return addressOfCopy(v).Elem()
}

// addressOfCopy returns a pointer to a copy of v, which has all methods of its type.
func addressOfCopy(v reflect.Value) reflect.Value {
	p := reflect.New(v.Type())
	p.Elem().Set(v)
	return p
}

// Empty reports whether a value holds no data. Many codecs turn empty slices and maps into nil.
func Empty(v reflect.Value) bool {
	switch v.Kind() {
	case reflect.Slice, reflect.Map:
		return v.Len() == 0
	case reflect.Interface:
		return v.IsNil() || v.Elem().Kind() != reflect.Struct && Empty(v.Elem())
	case reflect.Struct:
		if v.CanAddr() && v.CanInterface() {
			if z, ok := v.Addr().Interface().(interface{ IsZero() bool }); ok {
				return z.IsZero()
			}
		}
		for i := range v.NumField() {
			if !Empty(v.Field(i)) {
				return false
			}
		}
		return true
	}
	return v.IsZero()
}
