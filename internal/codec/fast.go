package codec

import (
	"encoding"
	"encoding/json"
	"reflect"
	"sync"
	"time"
	"unsafe"
)

// A cache decodes only what encoding/json wrote for the same type, so the position of every token is
// known in advance: there is no whitespace, and struct fields are in declaration order. The fast path
// accepts that form alone. It leaves all other input, and so every error, to encoding/json.
// It does not validate a document first, so an unmarshal method can be called for a valid part of a
// damaged document, or again by encoding/json.

// A decodeFunc reads one value into v, which must be addressable and zero. It returns the rest of
// the input, or nil if it does not accept the value.
type decodeFunc func(data []byte, v reflect.Value, s *scratch) (rest []byte)

// maxNesting bounds the stack that recursive types and skipped values can use.
const maxNesting = 200

// fastDecoder is the fast path for one type.
type fastDecoder struct {
	t        reflect.Type
	decode   decodeFunc
	reusable bool      // no method can retain a pointer into scratch.value
	pool     sync.Pool // of *scratch
}

// compile returns the fast path for a type, or nil if it has none.
func compile(t reflect.Type) *fastDecoder {
	c := compiler{decoders: map[reflect.Type]*decodeFunc{}}
	if decode := c.decoder(t); !c.unsupported {
		return &fastDecoder{t: t, decode: decode, reusable: !c.callsMethods}
	}
	return nil
}

// read calls use with a pointer to the decoded value, which is valid only during that call. It reports
// false instead if the fast path does not accept the data.
func (d *fastDecoder) read(data []byte, use func(pointer reflect.Value)) (ok bool) {
	s, pooled := d.pool.Get().(*scratch)
	if !pooled {
		s = new(scratch)
	}
	if !s.value.IsValid() {
		s.value = reflect.New(d.t)
	}
	v := s.value.Elem()
	if rest := d.decode(data, v, s); rest != nil && len(rest) == 0 {
		use(s.value)
		ok = true
	}
	if d.reusable {
		v.SetZero()
	} else {
		s.value = reflect.Value{}
	}
	s.block = nil
	s.expected = min(s.copied, s.expected+maxRise)
	s.copied = 0
	d.pool.Put(s)
	return ok
}

// scratch is the state of one call of read.
type scratch struct {
	value reflect.Value // a pointer to a zero value
	depth int           // of recursive types

	// Short strings share blocks, which saves allocations and work for the garbage collector.
	block    []byte
	copied   int // bytes of short strings so far
	expected int // the estimated total for this value
}

const (
	// maxBlock limits the memory that one retained string can pin.
	maxBlock = 256
	// maxRise limits how fast the estimate grows. It falls immediately, so this is also the average
	// number of bytes per value that overestimates can waste.
	maxRise = 16
)

// copyString returns text as a string. unread is the length of the input after it.
func (s *scratch) copyString(text []byte, unread int) string {
	if len(text) == 0 || len(text) > maxBlock/2 {
		return string(text)
	}
	if len(text) > cap(s.block)-len(s.block) {
		if len(text) > maxBlock/4 { // starting a new block could waste up to half of the current one
			s.copied += len(text)
			return string(text)
		}
		size := max(len(text), min(s.expected-s.copied, len(text)+unread, maxBlock))
		s.block = make([]byte, 0, (size+15)&^15)
	}
	s.block = append(s.block, text...)
	s.copied += len(text)
	return unsafe.String(&s.block[len(s.block)-len(text)], len(text)) // these bytes are never written again
}

type compiler struct {
	decoders     map[reflect.Type]*decodeFunc
	unsupported  bool
	callsMethods bool // of the application
}

func (c *compiler) decoder(t reflect.Type) decodeFunc {
	decode := c.decoders[t]
	if decode == nil {
		decode = new(decodeFunc)
		c.decoders[t] = decode
		*decode = c.build(t)
	}
	if *decode != nil {
		return *decode
	}
	return func(data []byte, v reflect.Value, s *scratch) []byte { // t is recursive
		if s.depth == maxNesting {
			return nil
		}
		s.depth++
		defer func() { s.depth-- }()
		return (*decode)(data, v, s)
	}
}

func (c *compiler) build(t reflect.Type) decodeFunc {
	switch pointer := reflect.PointerTo(t); {
	case t == reflect.TypeFor[json.Number](), readsTokens(pointer):
		return c.reject()
	case t.Name() == "" && t.Kind() == reflect.Struct && hasCustomEncoding(t), t.Name() != "" && t.Kind() == reflect.Pointer:
		return c.reject() // whether encoding/json finds the methods depends on where the type is used
	case t == reflect.TypeFor[time.Time]():
		return decodeTime
	case t == reflect.TypeFor[[]string]():
		return nullable(decodeStrings)
	case pointer.Implements(reflect.TypeFor[json.Unmarshaler]()):
		c.callsMethods = true
		return decodeUnmarshaler
	case pointer.Implements(reflect.TypeFor[encoding.TextUnmarshaler]()):
		c.callsMethods = true
		return nullable(decodeTextUnmarshaler)
	}
	switch t.Kind() {
	case reflect.Pointer:
		return nullable(c.pointerDecoder(t))
	case reflect.Slice:
		return nullable(c.sliceDecoder(t))
	case reflect.Array:
		return c.arrayDecoder(t)
	case reflect.Map:
		return nullable(c.mapDecoder(t))
	case reflect.Struct:
		return c.structDecoder(t)
	}
	return c.scalarDecoder(t.Kind())
}

func (c *compiler) scalarDecoder(kind reflect.Kind) decodeFunc {
	switch {
	case kind == reflect.Bool:
		return decodeBool
	case kind == reflect.String:
		return decodeString
	case kind >= reflect.Int && kind <= reflect.Int64:
		return decodeInt
	case kind >= reflect.Uint && kind <= reflect.Uintptr:
		return decodeUint
	case kind == reflect.Float32 || kind == reflect.Float64:
		return decodeFloat
	}
	return c.reject()
}

func (c *compiler) reject() decodeFunc {
	c.unsupported = true
	return nil
}
