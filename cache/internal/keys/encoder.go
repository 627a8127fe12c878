// Package keys encodes cache keys and defines the layout of the cache's keys in Redis.
package keys

import (
	"encoding"
	"errors"
	"fmt"
	"reflect"
	"strconv"
	"sync"
	"unsafe"

	"github.com/cespare/xxhash/v2"

	"github.com/go-nearside/nearside/internal/option"
)

// MaxBytes is the maximum length of an encoded key.
const MaxBytes = 16 << 10

// ErrBadKey reports a key that cannot be encoded.
var ErrBadKey = errors.New("cache: bad key")

// Encoder converts the keys of one cache to Redis keys ("physical" keys) and hashes. A hash depends
// only on the physical key, so it is the same in every process.
type Encoder[K comparable] struct {
	Layout
	seed   uint64
	encode func(dst []byte, key K) ([]byte, error)
	parse  func(text string) (K, error) // inverse of encode; nil if there is none
	sum    func(key K) uint64           // xxhash of the encoded key without a buffer; may be nil
	cloner cloner
	copied []uintptr   // the offsets of the strings that the encoding contains in full
	plain  *Encoder[K] // set if the encoding is a digest; see hashed.go
}

// New returns the encoder for a cache. A non-nil hook replaces the default encoding.
func New[K comparable](namespace, name string, hook func([]byte, K) ([]byte, error)) (*Encoder[K], error) {
	k := &Encoder[K]{Layout: NewLayout(namespace, name), encode: hook, cloner: newCloner(reflect.TypeFor[K]())}
	k.seed = xxhash.Sum64String(k.Prefix)
	t := reflect.TypeFor[K]()
	switch kind := t.Kind(); {
	case kind == reflect.Interface:
		return nil, option.Refuse("the key type", t, "use a concrete type, not an interface")
	case hook != nil:
	case marshalsAllFields(t):
		k.encode = appendText[K]
		if reflect.PointerTo(t).Implements(textUnmarshaler) {
			k.parse = parseText[K]
		}
	case kind == reflect.String:
		k.encode = func(dst []byte, key K) ([]byte, error) { return append(dst, asString(key)...), nil }
		k.parse = parseScalar[K]
		k.copied = []uintptr{0}
		k.sum = func(key K) uint64 { return xxhash.Sum64String(asString(key)) }
	case kind >= reflect.Int && kind <= reflect.Int64:
		k.encode = func(dst []byte, key K) ([]byte, error) { return strconv.AppendInt(dst, asInt(key), 10), nil }
		k.parse = parseScalar[K]
		k.sum = func(key K) uint64 {
			var digits [20]byte
			return xxhash.Sum64(strconv.AppendInt(digits[:0], asInt(key), 10))
		}
	case kind >= reflect.Uint && kind <= reflect.Uint64:
		k.encode = func(dst []byte, key K) ([]byte, error) { return strconv.AppendUint(dst, asUint(key), 10), nil }
		k.parse = parseScalar[K]
		k.sum = func(key K) uint64 {
			var digits [20]byte
			return xxhash.Sum64(strconv.AppendUint(digits[:0], asUint(key), 10))
		}
	case kind == reflect.Struct, kind == reflect.Array, kind == reflect.Pointer && t.Implements(textMarshaler):
		c, err := newComposite[K]()
		if err != nil {
			return nil, option.Refuse("the key type", t, err.Error()+"; set Hooks.Key")
		}
		k.encode = c.append
		k.copied = c.stringOffsets()
		if c.parsable {
			k.parse = c.parse
		}
	default:
		return nil, option.Refuse("the key type", t, "must be a string, integer, struct, array or encoding.TextMarshaler unless Hooks.Key is set")
	}
	return k, nil
}

// NormalizeText applies a function, unless it is nil, to the keys that are parsed from text. It must be called before
// the encoder is used.
func (k *Encoder[K]) NormalizeText(normalize func(K) K) {
	parse := k.parse
	if normalize == nil || parse == nil {
		return
	}
	k.parse = func(text string) (K, error) {
		key, err := parse(text)
		if err != nil {
			return key, err
		}
		return normalize(key), nil
	}
}

// FromText returns the canonical encoding of a key typed by an operator. The text is parsed and
// re-encoded where possible, so that a UUID may be in upper case, for example.
func (k *Encoder[K]) FromText(text string) (encoded string, err error) {
	if k.plain != nil {
		return k.digestFromText(text)
	}
	if err := checkLength(text); err != nil {
		return "", err
	}
	encoded, err = k.canonical(text)
	if err != nil {
		return "", err
	}
	return encoded, checkLength(encoded)
}

func checkLength(text string) error {
	if n := len(text); n == 0 || n > MaxBytes {
		return fmt.Errorf("%w: length is %d bytes, must be 1 to %d", ErrBadKey, n, MaxBytes)
	}
	return nil
}

func (k *Encoder[K]) canonical(text string) (encoded string, err error) {
	if k.parse == nil {
		return text, nil
	}
	key, err := k.parse(text)
	if err != nil {
		return "", fmt.Errorf("%w: %s is not a valid %v", ErrBadKey, option.Quote(text), reflect.TypeFor[K]())
	}
	raw, err := k.encode(nil, key)
	if err != nil {
		return "", fmt.Errorf("%w: %w", ErrBadKey, err)
	}
	return string(raw), nil
}

func parseScalar[K comparable](text string) (key K, err error) {
	err = parseInto(reflect.ValueOf(&key).Elem(), text)
	return key, err
}

func parseText[K comparable](text string) (key K, err error) {
	err = any(&key).(encoding.TextUnmarshaler).UnmarshalText([]byte(text))
	return key, err
}

// Decode returns the key with the given encoding. It reports false if the encoding cannot be
// reversed, as with a hook or a digest. A hashed encoder accepts the plain encoding instead.
func (k *Encoder[K]) Decode(encoded string) (key K, ok bool) {
	if k.plain != nil && !digestForm.MatchString(encoded) {
		return k.plain.Decode(encoded)
	}
	if k.parse == nil {
		return key, false
	}
	key, err := k.parse(encoded)
	return key, err == nil
}

// Hash returns the hash of a key. It reports false if encoding fails; Physical returns the reason.
func (k *Encoder[K]) Hash(key K) (uint64, bool) {
	if k.sum != nil {
		return k.mix(k.sum(key)), true
	}
	if k.minLength(key) > MaxBytes {
		return 0, false
	}
	buffer := keyBuffers.Get().(*[]byte)
	defer keyBuffers.Put(buffer)
	encoded, err := k.encode((*buffer)[:0], key)
	return k.mix(xxhash.Sum64(encoded)), err == nil
}

var keyBuffers = sync.Pool{New: func() any { b := make([]byte, 0, 128); return &b }}

// HashEncoded returns the hash of an encoded key.
func (k *Encoder[K]) HashEncoded(encoded string) uint64 { return k.mix(xxhash.Sum64String(encoded)) }

// mix decorrelates the hashes of different caches and the bits within one hash.
func (k *Encoder[K]) mix(sum uint64) uint64 {
	h := (sum ^ k.seed) * 0x9e3779b97f4a7c15
	return h ^ h>>32
}

// Physical returns the Redis key and the hash of a key.
func (k *Encoder[K]) Physical(key K) (physical string, hash uint64, err error) {
	buffer := keyBuffers.Get().(*[]byte)
	defer keyBuffers.Put(buffer)
	long, hash, err := k.AppendPhysical((*buffer)[:0], key)
	return string(long), hash, err
}

// AppendPhysical appends the Redis key to dst. On error, it returns dst unchanged.
func (k *Encoder[K]) AppendPhysical(dst []byte, key K) (longer []byte, hash uint64, err error) {
	if key != key {
		return dst, 0, fmt.Errorf("%w: key contains a NaN and is not equal to itself", ErrBadKey)
	}
	if n := k.minLength(key); n > MaxBytes {
		return dst, 0, errTooLong(n)
	}
	buffer := keyBuffers.Get().(*[]byte)
	defer keyBuffers.Put(buffer)
	encoded, err := k.encode((*buffer)[:0], key) // hooks are guaranteed an empty buffer
	switch n := len(encoded); {
	case err != nil:
		return dst, 0, fmt.Errorf("%w: %w", ErrBadKey, err)
	case n == 0:
		return dst, 0, fmt.Errorf("%w: key is empty", ErrBadKey)
	case n > MaxBytes:
		return dst, 0, errTooLong(n)
	}
	return append(append(dst, k.Prefix...), encoded...), k.mix(xxhash.Sum64(encoded)), nil
}

// minLength returns a lower bound for the length of a key's encoding, so that a huge key is refused without a copy.
func (k *Encoder[K]) minLength(key K) (n int) {
	for _, offset := range k.copied {
		n += len(*(*string)(unsafe.Add(unsafe.Pointer(&key), offset)))
	}
	return n
}

func errTooLong(n int) error {
	return fmt.Errorf("%w: length is %d bytes, must be at most %d; set Policy.HashKeys", ErrBadKey, n, MaxBytes)
}

var errNilKey = errors.New("it is nil")

func appendText[K comparable](dst []byte, key K) ([]byte, error) {
	if v := reflect.ValueOf(key); v.Kind() == reflect.Pointer && v.IsNil() {
		return dst, errNilKey
	}
	text, err := marshalText(any(key).(encoding.TextMarshaler))
	return append(dst, text...), err
}

// These functions read a key whose kind New has checked, without allocating.

func asString[K comparable](key K) string { return *(*string)(unsafe.Pointer(&key)) }
func asInt[K comparable](key K) int64     { return intAt(unsafe.Pointer(&key), unsafe.Sizeof(key)) }
func asUint[K comparable](key K) uint64   { return uintAt(unsafe.Pointer(&key), unsafe.Sizeof(key)) }

func intAt(p unsafe.Pointer, size uintptr) int64 {
	switch size {
	case 1:
		return int64(*(*int8)(p))
	case 2:
		return int64(*(*int16)(p))
	case 4:
		return int64(*(*int32)(p))
	}
	return *(*int64)(p)
}

func uintAt(p unsafe.Pointer, size uintptr) uint64 {
	switch size {
	case 1:
		return uint64(*(*uint8)(p))
	case 2:
		return uint64(*(*uint16)(p))
	case 4:
		return uint64(*(*uint32)(p))
	}
	return *(*uint64)(p)
}
