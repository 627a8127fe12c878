package store

import (
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"unsafe"
)

// What is stored at a key in Redis is a frame: a header of fixed size, the physical key, and the
// payload. Numbers are big-endian, times are microseconds of the Redis server's clock. The scripts
// in lua/ know the offsets of what they touch.
//
//	 0  3  magic            48  8  fill id: that of its lease, or an inherited one; see Origin
//	 3  1  format           56  8  beside: fill id of the newer release's entry that it belongs to, see newer_release.go; 0: none
//	 4  1  kind             64  8  epoch of the name
//	 5  1  flags            72 16  lease token
//	 6  2  schema           88  8  lease expiry
//	 8  8  loaded at        96  4  length of the key
//	16  8  fresh until     100  4  length of the payload
//	24  8  expires: until  104  8  row version; 0: none
//	       then it may be  112     key, payload
//	       served stale
//	32 16  shape of the value, see shape.go
//
// A lease frame has the holder's lease TTL, in microseconds, in the place of fresh until. That of a writer has, in
// the place of loaded at, the time since which writers have held the lease without interruption.
//
// In a cache that has tags the format is 2, and the header has 120 bytes: after the version comes the number of the last
// invalidation of tags that was known before the load. The tags follow from the value. Older releases take such an entry
// for that of a newer one, and keep their own beside it.
//
// A short header, of 104 bytes, is format 1: see first_release.go. It ends before
// the version, which is in the place of beside. The lengths are at the same offsets, so the length of
// a frame tells which header it has.
const (
	frameMagic        = "\x9fNS1" // three bytes and the format
	headerBytes       = 112
	shortHeaderBytes  = 104
	taggedHeaderBytes = 120
	taggedFormat      = '2'

	offKind    = 4
	offFlags   = 5
	offSchema  = 6
	offLoaded  = 8
	offFresh   = 16
	offExpires = 24
	offShape   = 32
	offFill    = 48
	offBeside  = 56
	offEpoch   = 64
	offLease   = 72
	offLeaseAt = 88
	offKeyLen  = 96
	offBodyLen = 100
	offVersion = 104
	offTags    = 112
)

// The kinds of a frame.
const (
	KindValue    byte = 'v'
	KindNegative byte = 'n' // the source has no such row
	KindLease    byte = 'l' // nothing yet: somebody is loading
)

// The flags of a frame. Two are the same bit: an empty payload has it if it is nil, another one if it is compressed.
const (
	FlagNil     byte = 1 // of a value without a payload: a nil []byte, and no empty one
	FlagPacked  byte = 1 // of a value with a payload: it is compressed
	FlagAwaited byte = 2 // of a lease, alone or on a value: somebody wants to be woken when it ends
)

// farFuture is the latest time that Lua holds exactly.
const farFuture = 1<<53 - 1

// Token names one attempt to fill one key. It is random, so two attempts are never taken for one
// another. Its first bit says whether the attempt is a writer's: nobody waits for a write, which
// may take as long as a transaction does.
type Token [16]byte

func newToken(mode LeaseMode) (t Token) {
	binary.LittleEndian.PutUint64(t[:8], rand.Uint64())
	binary.LittleEndian.PutUint64(t[8:], rand.Uint64())
	t[0] &^= 0x80
	t[8] &^= 0x80 // never writtenMark
	if mode == LeaseToWrite {
		t[0] |= 0x80
		binary.BigEndian.PutUint16(t[8:], writtenMark)
	}
	return t
}

// writtenMark is the first two bytes of the fill id of a value from Set or Update; see Cutoff. Releases up to
// da6c672 use random ids, which later releases treat as loaded.
const writtenMark = 0xff<<8 | 'W'

// writtenBit is the first bit of writtenMark within a fill id.
const writtenBit = 1 << 63

// Origin identifies the write or load with which a key's entry began. It changes with every write and
// invalidation. A reload of an entry that is still stored may keep it.
func (f *Frame) Origin() uint64 { return f.Fill &^ writtenBit }

// text returns the bytes of a token, without an allocation where there is none.
func (t Token) text() string {
	if t == (Token{}) {
		return noToken
	}
	return string(t[:])
}

const noToken = "\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00"

func (t Token) writers() bool { return t[0]&0x80 != 0 }

// FillID names what is filled under a token.
func (t Token) FillID() uint64 { return binary.BigEndian.Uint64(t[8:]) }

// Frame is a frame's content. Key and payload are views into what it was parsed from.
type Frame struct {
	Kind, Flags byte
	schema      uint16

	LoadedAt, FreshUntil, Expires int64

	shape                        shape
	Fill, Beside, Epoch, Version uint64
	Lease                        Token
	leaseExpiry                  int64
	Key, Payload                 string

	short  bool   // the header is the short one
	tagged bool   // the header has Tags
	Tags   uint64 // what began before an invalidation of one of its tags with a higher number is void
	first  bool   // original format 1, without shape or epoch
}

var (
	errNotAFrame   = errors.New("invalid entry format")
	errNewerFormat = errors.New("entry has a newer format")
)

// parse reads a frame. Whether it belongs to the key and the schema asked for is the caller's to
// check. After an error nothing is known of f.
func (f *Frame) parse(raw string) error {
	const format = len(frameMagic) - 1
	if len(raw) > format && raw[:format] == frameMagic[:format] && raw[format] > taggedFormat {
		return errNewerFormat
	}
	if len(raw) < shortHeaderBytes || raw[:format] != frameMagic[:format] || raw[format] < frameMagic[format] {
		return errNotAFrame
	}
	u64 := func(at int) uint64 { return binary.BigEndian.Uint64([]byte(raw[at : at+8])) }
	*f = Frame{
		Kind:        raw[offKind],
		Flags:       raw[offFlags],
		schema:      uint16(raw[offSchema])<<8 | uint16(raw[offSchema+1]),
		LoadedAt:    int64(u64(offLoaded)),
		FreshUntil:  int64(u64(offFresh)),
		Expires:     int64(u64(offExpires)),
		Fill:        u64(offFill),
		Beside:      u64(offBeside),
		Epoch:       u64(offEpoch),
		leaseExpiry: int64(u64(offLeaseAt)),
	}
	copy(f.shape[:], raw[offShape:])
	copy(f.Lease[:], raw[offLease:])
	keyLen, bodyLen := int64(u64(offKeyLen)>>32), int64(u64(offKeyLen)&0xffffffff)
	header := int64(len(raw)) - keyLen - bodyLen
	f.tagged = raw[format] == taggedFormat
	switch {
	case header == headerBytes && !f.tagged:
		f.Version = u64(offVersion)
	case header == taggedHeaderBytes && f.tagged:
		f.Version, f.Tags = u64(offVersion), u64(offTags)
	case header == shortHeaderBytes && !f.tagged:
		f.parseShort(raw)
	default:
		return errNotAFrame
	}
	if f.Epoch > MaxEpoch {
		return errNotAFrame
	}
	var possible byte // flags
	switch f.Kind {
	case KindValue:
		possible = FlagAwaited | FlagNil
	case KindNegative, KindLease:
		if bodyLen != 0 {
			return errNotAFrame
		}
		if f.Kind == KindLease {
			possible = FlagAwaited
		}
	default:
		return errNotAFrame
	}
	if f.Flags&^possible != 0 {
		return errNotAFrame
	}
	f.Key, f.Payload = raw[header:header+keyLen], raw[header+keyLen:]
	return nil
}

// text writes the frame.
func (f *Frame) text() string {
	raw := f.appendTo(make([]byte, 0, taggedHeaderBytes+len(f.Key)+len(f.Payload)))
	return unsafe.String(unsafe.SliceData(raw), len(raw)) // nobody else has the bytes
}

// leaseOf returns the part of a frame's text that is its lease's token.
func leaseOf(text string) string { return text[offLease : offLease+len(Token{})] }

func (f *Frame) appendTo(dst []byte) []byte {
	from := len(dst)
	dst = append(dst, frameMagic...)
	if f.tagged {
		dst[from+len(frameMagic)-1] = taggedFormat
	}
	dst = append(dst, f.Kind, f.Flags)
	dst = binary.BigEndian.AppendUint16(dst, f.schema)
	for _, t := range [...]int64{f.LoadedAt, f.FreshUntil, f.Expires} {
		dst = binary.BigEndian.AppendUint64(dst, uint64(t))
	}
	dst = append(dst, f.shape[:]...)
	beside := f.Beside
	if f.short {
		beside = f.Version
	}
	for _, n := range [...]uint64{f.Fill, beside, f.Epoch} {
		dst = binary.BigEndian.AppendUint64(dst, n)
	}
	dst = append(dst, f.Lease[:]...)
	dst = binary.BigEndian.AppendUint64(dst, uint64(f.leaseExpiry))
	dst = binary.BigEndian.AppendUint32(dst, uint32(len(f.Key)))
	dst = binary.BigEndian.AppendUint32(dst, uint32(len(f.Payload)))
	if !f.short {
		dst = binary.BigEndian.AppendUint64(dst, f.Version)
	}
	if f.tagged {
		dst = binary.BigEndian.AppendUint64(dst, f.Tags)
	}
	dst = append(dst, f.Key...)
	return append(dst, f.Payload...)
}
