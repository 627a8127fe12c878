package keys

import (
	"cmp"

	"github.com/go-nearside/nearside/internal/codec"
)

// Codec stores keys as values, for an index. The first byte selects the key's own encoding, or JSON if
// that cannot be parsed.
type Codec[K comparable] struct {
	encoder *Encoder[K]
	json    codec.Codec[K]
}

const asKey, asJSON = 'k', 'j'

// NewCodec returns the codec for the keys of an encoder.
func NewCodec[K comparable](e *Encoder[K]) Codec[K] {
	return Codec[K]{cmp.Or(e.plain, e), codec.Default[K]()}
}

const errLossy = codec.Error("the primary key does not survive a round trip as text or JSON")

// Append fails unless the key reads back unchanged, because it would otherwise name another row.
func (c Codec[K]) Append(dst []byte, key K) ([]byte, error) {
	physical, _, err := c.encoder.Physical(key)
	if err != nil {
		return dst, err
	}
	text := physical[len(c.encoder.Prefix):]
	if back, ok := c.encoder.Decode(text); ok && back == key {
		return append(append(dst, asKey), text...), nil
	}
	out, err := c.json.Append(append(dst, asJSON), key)
	if back, _ := c.Decode(out[len(dst):]); err != nil || back != key {
		return dst, errLossy
	}
	return out, nil
}

// Decode is the inverse of Append.
func (c Codec[K]) Decode(data []byte) (key K, err error) {
	if len(data) > 0 && data[0] == asJSON {
		return c.json.Decode(data[1:])
	}
	if len(data) > 0 && data[0] == asKey {
		if key, ok := c.encoder.Decode(string(data[1:])); ok {
			return key, nil
		}
	}
	return key, errLossy
}
