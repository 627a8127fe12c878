package store

import (
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"unsafe"

	"github.com/go-nearside/nearside/internal/servertime"
)

// A frame is the content of a Redis key. Numbers are big-endian, and times are microseconds on the server's clock. Most
// entries have format 4; see frame_compact.go. Leases, and entries that older releases must read, consist of a
// fixed-size header, the key itself and the payload. The scripts in lua/ use the same offsets.
//
//	 0  3  magic            48  8  fill id: that of its lease, or an inherited one
//	 3  1  format marker    56  8  companion of: see redis_companion.go; 0 for a primary entry
//	 4  1  kind             64  8  epoch
//	 5  1  flags            72 16  lease token
//	 6  2  schema           88  8  lease expiry
//	 8  8  loaded at        96  4  length of the key
//	16  8  fresh until     100  4  length of the payload
//	24  8  stale until     104  8  row version, or 0
//	32 16  shape           112     key, payload
//
// A lease frame has its TTL in place of "fresh until". In place of "loaded at", a writer's lease has the time since
// which writers have held the lease without interruption.
//
// Formats 1 to 3 differ in the length of the header, which follows from the two length fields:
//
//	format 1  104 bytes  marker '1'  the version is in place of "companion of"; see frame_first.go
//	format 2  112 bytes  marker '1'  as above
//	format 3  120 bytes  marker '2'  for tagged caches; ends with the number of the last known tag invalidation
//
// All releases but the first treat a marker above their own as that of a newer release, and store companions.
const (
	frameMagic        = "\x9fNS1" // including the format marker
	headerBytes       = 112
	shortHeaderBytes  = 104
	taggedHeaderBytes = 120
	taggedMarker      = '2'

	offMarker      = 3
	offKind        = 4
	offFlags       = 5
	offSchema      = 6
	offLoaded      = 8
	offFresh       = 16
	offExpires     = 24
	offShape       = 32
	offFill        = 48
	offCompanion   = 56
	offEpoch       = 64
	offLease       = 72
	offLeaseExpiry = 88
	offKeyLen      = 96
	offBodyLen     = 100
	offVersion     = 104
	offTags        = 112
)

// The kinds of a frame.
const (
	KindValue    byte = 'v'
	KindNegative byte = 'n' // the source has no such row
	KindLease    byte = 'l' // a load or write is in progress
)

// The flags of a frame. Two share a bit, because an empty payload is never compressed.
const (
	flagNil        byte = 1 // the empty payload is a nil []byte
	flagCompressed byte = 1 // the payload is compressed
	flagAwaited    byte = 2 // a process waits for the end of the lease
)

// farFuture is the latest time that Lua represents exactly.
const farFuture = 1<<53 - 1

// Token identifies one attempt to fill a key, and is random. Its first bit marks a writer's lease, for which readers
// do not wait, because a write can take as long as a transaction.
type Token [16]byte

func newToken(mode LeaseMode) (t Token) {
	binary.LittleEndian.PutUint64(t[:8], rand.Uint64())
	binary.LittleEndian.PutUint64(t[8:], rand.Uint64())
	t[0] &^= 0x80
	clear(t[8 : len(t)-compactFillBits/8]) // the fill id must fit into a compact header
	if mode == LeaseToWrite {
		t[0] |= 0x80
		binary.BigEndian.PutUint16(t[8:], writtenMark)
	}
	return t
}

// writtenMark is the first two bytes of the fill id of a value from Set or Update; see Cutoff. Releases up to
// da6c672 use random ids, which later releases treat as loaded.
const writtenMark = 0xff<<8 | 'W'

// addedMark is the same for a value that Add has stored like a load. That is its only copy if the loader is a stub.
const addedMark = 0xff<<8 | 'A'

// writtenBit is the first bit of either mark within a fill id. A reload that inherits the id clears it.
const writtenBit = 1 << 63

// text returns the bytes of a token. The zero token needs no allocation.
func (t Token) text() string {
	if t == (Token{}) {
		return noToken
	}
	return string(t[:])
}

const noToken = "\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00"

func (t Token) isWriter() bool { return t[0]&0x80 != 0 }

// fillID identifies the entry that is stored under a token.
func (t Token) fillID() uint64 { return binary.BigEndian.Uint64(t[8:]) }

// Frame is a parsed frame. Key and Payload share the memory of the input.
type Frame struct {
	Kind, Flags byte
	schema      uint16

	LoadedAt, FreshUntil, Expires servertime.Server

	shape                             shape
	Fill, CompanionOf, Epoch, Version uint64
	Lease                             Token
	leaseExpiry                       servertime.Server
	Key, Payload                      string

	short    bool   // the header is the short one
	tagged   bool   // the header has Tags
	Tags     uint64 // see Fill.TagNumber
	original bool   // written by the first release, without shape or epoch

	Dependencies string // only in format 4; see Fill.Dependencies

	compact  bool   // the frame has format 4
	checksum uint32 // of a parsed compact frame, less its length
}

var (
	errNotAFrame   = errors.New("invalid entry format")
	errNewerFormat = errors.New("entry has a newer format")
)

// parse parses a frame without checking its key or schema. After an error, f is undefined.
func (f *Frame) parse(raw string) error {
	if len(raw) <= offMarker || raw[:offMarker] != frameMagic[:offMarker] {
		return errNotAFrame
	}
	switch marker := raw[offMarker]; {
	case marker == compactMarker:
		return f.parseCompact(raw)
	case marker == leasedMarker:
		return f.parseLeased(raw)
	case marker > leasedMarker:
		return errNewerFormat
	case marker < frameMagic[offMarker] || len(raw) < shortHeaderBytes:
		return errNotAFrame
	}
	u64 := func(at int) uint64 { return binary.BigEndian.Uint64([]byte(raw[at : at+8])) }
	timeAt := func(at int) servertime.Server { return servertime.Server(u64(at)) }
	*f = Frame{
		Kind:        raw[offKind],
		Flags:       raw[offFlags],
		schema:      uint16(raw[offSchema])<<8 | uint16(raw[offSchema+1]),
		LoadedAt:    timeAt(offLoaded),
		FreshUntil:  timeAt(offFresh),
		Expires:     timeAt(offExpires),
		Fill:        u64(offFill),
		CompanionOf: u64(offCompanion),
		Epoch:       u64(offEpoch),
		leaseExpiry: timeAt(offLeaseExpiry),
	}
	copy(f.shape[:], raw[offShape:])
	copy(f.Lease[:], raw[offLease:])
	keyLen := int64(u64(offKeyLen) >> 32)
	bodyLen := int64(u64(offKeyLen) & 0xffffffff)
	header := int64(len(raw)) - keyLen - bodyLen
	f.tagged = raw[offMarker] == taggedMarker
	switch {
	case header == headerBytes && !f.tagged:
		f.Version = u64(offVersion)
	case header == taggedHeaderBytes && f.tagged:
		f.Version = u64(offVersion)
		f.Tags = u64(offTags)
	case header == shortHeaderBytes && !f.tagged:
		f.parseShort(raw)
	default:
		return errNotAFrame
	}
	f.Key = raw[header : header+keyLen]
	f.Payload = raw[header+keyLen:]
	if f.Epoch > maxEpoch || !f.fitsItsKind() {
		return errNotAFrame
	}
	return nil
}

// fitsItsKind reports whether a frame has a known kind, and only the flags and the payload that this allows.
func (f *Frame) fitsItsKind() bool {
	switch f.Kind {
	case KindValue:
		return f.Flags&^(flagAwaited|flagNil) == 0
	case KindNegative:
		return f.Flags == 0 && f.Payload == ""
	case KindLease:
		return f.Flags&^flagAwaited == 0 && f.Payload == ""
	}
	return false
}

// ParseFrame parses a frame for the tests of other packages.
func ParseFrame(raw string) (f Frame, err error) {
	err = f.parse(raw)
	return f, err
}

// text encodes the frame.
func (f *Frame) text() string {
	header := taggedHeaderBytes + len(f.Key)
	if f.compact {
		header = 2*compactBytes + len(f.Dependencies) // allows for the usual sections
	}
	raw := f.appendTo(make([]byte, 0, header+len(f.Payload)))
	return unsafe.String(unsafe.SliceData(raw), len(raw)) // raw has no other references
}

func (f *Frame) appendTo(dst []byte) []byte {
	if f.compact {
		return f.appendCompact(dst)
	}
	from := len(dst)
	dst = append(dst, frameMagic...)
	if f.tagged {
		dst[from+offMarker] = taggedMarker
	}
	dst = append(dst, f.Kind, f.Flags)
	dst = binary.BigEndian.AppendUint16(dst, f.schema)
	for _, t := range [...]servertime.Server{f.LoadedAt, f.FreshUntil, f.Expires} {
		dst = binary.BigEndian.AppendUint64(dst, uint64(t))
	}
	dst = append(dst, f.shape[:]...)
	companionOf := f.CompanionOf
	if f.short {
		companionOf = f.Version
	}
	for _, n := range [...]uint64{f.Fill, companionOf, f.Epoch} {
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
