package keys

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"reflect"
	"regexp"
	"strings"
)

// digestPrefix is followed by the SHA-256 of a key's plain encoding, in hexadecimal. It tells a digest from a key that is
// a hash itself.
const digestPrefix = "hashed:"

var digestForm = regexp.MustCompile(`^` + digestPrefix + `[0-9a-f]{64}$`)

// Hashed returns an encoder whose encoding is a digest of this one's. Its keys may have any length, and its errors do not
// contain them.
func (k *Encoder[K]) Hashed() *Encoder[K] {
	hashed := &Encoder[K]{Layout: k.Layout, seed: k.seed, cloner: k.cloner, plain: k}
	hashed.encode = func(dst []byte, key K) ([]byte, error) {
		encoded, err := k.encode(dst, key)
		if err != nil {
			return dst, hiddenError{err}
		} else if len(encoded) == 0 {
			return dst, nil // the caller rejects it
		}
		return appendDigest(dst, encoded), nil
	}
	return hashed
}

// IsHashed reports whether the encoder comes from Hashed.
func (k *Encoder[K]) IsHashed() bool { return k.plain != nil }

// Digest returns the encoding of a key by a hashed encoder, or a placeholder if it has none.
func (k *Encoder[K]) Digest(key K) string {
	if encoded, _ := k.encode(nil, key); len(encoded) > 0 {
		return string(encoded)
	}
	return "(invalid key)"
}

// DigestIn returns the digest that ends the physical key of a hashed encoder.
func DigestIn(physical string) string {
	return physical[max(0, strings.LastIndex(physical, digestPrefix)):]
}

// appendDigest allows dst and encoded to share memory.
func appendDigest(dst, encoded []byte) []byte {
	sum := sha256.Sum256(encoded)
	return hex.AppendEncode(append(dst, digestPrefix...), sum[:])
}

// digestFromText accepts a digest or the text of a key.
func (k *Encoder[K]) digestFromText(text string) (string, error) {
	if digestForm.MatchString(text) {
		return text, nil
	}
	encoded, err := k.plain.canonical(text)
	if err != nil || encoded == "" {
		return "", fmt.Errorf("%w: the text is neither a digest nor a valid %v", ErrBadKey, reflect.TypeFor[K]())
	}
	return string(appendDigest(nil, []byte(encoded))), nil
}

// hiddenError wraps an error whose text may contain a key.
type hiddenError struct{ cause error }

func (e hiddenError) Error() string { return "it cannot be encoded" }
func (e hiddenError) Unwrap() error { return e.cause }
