// Package depend defines the stored form of an entry's dependencies: the entries of other caches that its loader
// read, each with a digest of what was read.
//
// A list is the byte 1 and then one group per cache. Lengths and counts are unsigned varints, and hashes have eight
// big-endian bytes.
//
//	group   length of the cache's name, name, number of items, items
//	item    length of the encoded key, key, digest, 4 * number of tags + flags, hashes of the tags
//	flags   1: Tagged, 2: ByOrigin
package depend

import (
	"cmp"
	"encoding/binary"
	"errors"
	"math/bits"

	"github.com/cespare/xxhash/v2"
)

// Item is one dependency.
type Item struct {
	Cache, Key string
	Digest     uint64
	// ByOrigin means that Digest comes from WithOrigin, so that any invalidation of the entry changes it.
	ByOrigin bool
	// Tagged means that the entry has the tags in Tags. They are stored, so that checking them needs no decoding.
	Tagged bool
	Tags   []uint64
}

// Compare orders items by what they refer to.
func Compare(a, b *Item) int {
	return cmp.Or(cmp.Compare(a.Cache, b.Cache), cmp.Compare(a.Key, b.Key), cmp.Compare(a.flags()&flagByOrigin, b.flags()&flagByOrigin))
}

// NoEntry is the digest for a key that had no entry. No entry has this digest, or the digest 0.
const NoEntry = 1

// The kinds of entry that have no payload.
const (
	NotFound = iota + 1
	NilBytes
)

// Digest identifies the content of an entry. kind is 0 for a value with a payload. The entry's own list is part of
// the digest, because the entries that depend on it contain a copy of that list.
func Digest(kind uint64, payload []byte, list string) uint64 {
	sum := xxhash.Sum64(payload) + kind
	if list != "" {
		sum = bits.RotateLeft64(sum, 29) ^ xxhash.Sum64String(list)
	}
	return max(sum, NoEntry+1)
}

// WithOrigin combines the digest of an entry with its origin.
func WithOrigin(digest, origin uint64) uint64 { return max(digest^origin, NoEntry+1) }

// PlaceholderDigest identifies a live object by the origin of its placeholder and by its tags, in any order. The
// placeholder alone would not do, because it stays if a tag is invalidated and the next object has other tags. Hashing
// also keeps the origin from canceling out in WithOrigin.
func PlaceholderDigest(origin uint64, tags []uint64) uint64 {
	var sum uint64
	for _, hash := range tags {
		sum += hash
	}
	var text [16]byte
	binary.BigEndian.PutUint64(text[:8], origin)
	binary.BigEndian.PutUint64(text[8:], sum)
	return Digest(0, text[:], "")
}

const (
	version      = 1
	flagTagged   = 1
	flagByOrigin = 2
	flagBits     = 2
)

func (it *Item) flags() (flags uint64) {
	if it.Tagged {
		flags |= flagTagged
	}
	if it.ByOrigin {
		flags |= flagByOrigin
	}
	return flags
}

// Encode returns the stored form of n items that are sorted by Compare. It is never empty.
func Encode(n int, item func(i int) *Item) string {
	out := []byte{version}
	for from, to := 0, 0; from < n; from = to {
		for to < n && item(to).Cache == item(from).Cache {
			to++
		}
		out = binary.AppendUvarint(appendText(out, item(from).Cache), uint64(to-from))
		for i := from; i < to; i++ {
			it := item(i)
			out = binary.BigEndian.AppendUint64(appendText(out, it.Key), it.Digest)
			out = binary.AppendUvarint(out, uint64(len(it.Tags))<<flagBits|it.flags())
			for _, hash := range it.Tags {
				out = binary.BigEndian.AppendUint64(out, hash)
			}
		}
	}
	return string(out)
}

func appendText(dst []byte, text string) []byte {
	return append(binary.AppendUvarint(dst, uint64(len(text))), text...)
}

// ErrMalformed reports a list that Encode cannot have produced.
var ErrMalformed = errors.New("malformed list of dependencies")

// Decode calls add for each item of a list, and tells it how many remain in the item's group. Their strings share
// the memory of the list.
func Decode(list string, add func(it Item, remaining int)) error {
	r := reader{rest: list}
	if r.take(1) != string(rune(version)) {
		return ErrMalformed
	}
	const minItemBytes = 10
	for r.rest != "" && !r.failed {
		cache := r.take(r.varint())
		for left := r.limit(r.varint(), minItemBytes); left > 0 && !r.failed; left-- {
			it := Item{Cache: cache, Key: r.take(r.varint()), Digest: r.hash()}
			flags := r.varint()
			it.Tagged = flags&flagTagged != 0
			it.ByOrigin = flags&flagByOrigin != 0
			for range r.limit(flags>>flagBits, 8) {
				it.Tags = append(it.Tags, r.hash())
			}
			if !r.failed {
				add(it, left-1)
			}
		}
	}
	if r.failed {
		return ErrMalformed
	}
	return nil
}

// reader returns zero values once it has failed.
type reader struct {
	rest   string
	failed bool
}

// limit returns a count, if the input has room for that many things of a size.
func (r *reader) limit(count uint64, size int) int {
	r.failed = r.failed || count > uint64(len(r.rest)/size)
	if r.failed {
		return 0
	}
	return int(count)
}

func (r *reader) take(n uint64) (text string) {
	length := r.limit(n, 1)
	text = r.rest[:length]
	r.rest = r.rest[length:]
	return text
}

func (r *reader) varint() uint64 {
	n, size := binary.Uvarint([]byte(r.rest[:min(len(r.rest), binary.MaxVarintLen64)]))
	r.failed = r.failed || size <= 0
	if r.failed {
		return 0
	}
	r.rest = r.rest[size:]
	return n
}

func (r *reader) hash() uint64 {
	if text := r.take(8); !r.failed {
		return binary.BigEndian.Uint64([]byte(text))
	}
	return 0
}
