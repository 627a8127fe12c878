package store

import (
	"encoding/binary"
	"math"
	"math/bits"

	"github.com/cespare/xxhash/v2"

	"github.com/go-nearside/nearside/internal/servertime"
)

// Format 4, the compact format, stores a value or "not found" with a 32-byte header and without its key.
// lua/compact.lua uses the same offsets.
//
//	0  3  magic                      9  7  loaded at
//	3  1  marker '3'                16  4  milliseconds from then until it is no longer fresh
//	4  1  flags                     20  7  epoch
//	5  4  checksum; see checksum    27  5  the last bytes of the fill id
//	32    sections, if flagged, the list of dependencies, if it has one, and the payload
//
// A section is an id, a length and a number of up to 8 bytes, and id 0 ends the list. A number that is zero has no
// section. An unknown id makes the entry count as one of a newer format, so a later release can add sections.
//
// The format has no room for a lease. To lease an entry that stays readable, lua/lease.lua puts a header of format 2
// with marker '4' in front of it. The other scripts then find the lease at its usual offset.
const (
	compactBytes  = 32
	compactMarker = '3'
	leasedMarker  = '4'

	offCompactFlags  = 4
	offChecksum      = 5
	offCompactLoaded = 9
	offCompactFresh  = 16
	offCompactEpoch  = 20
	offCompactFill   = 27

	compactFillBits = 40

	// maxCompactPayload limits the entries without dependencies that are written in this format. A larger one would save little, and a
	// lease would rewrite all of it.
	maxCompactPayload = 4 << 10
)

// The flags of a compact entry, in addition to flagNil and flagCompressed.
const (
	compactNegative byte = 2
	compactWritten  byte = 4 // the fill id starts with writtenMark
	compactSections byte = 8
)

// The ids of the sections.
const (
	sectionEnd = iota
	sectionSchema
	sectionStale // milliseconds for which the entry may be served stale
	sectionVersion
	sectionTags
	sectionCompanion
	sectionFill         // the first bytes of the fill id, less writtenMark
	sectionFresh        // milliseconds to add to those in the header
	sectionDependencies // the length of the list
	sectionCount
)

const (
	writtenPrefix = writtenMark << (48 - compactFillBits)
	checksumMask  = 1<<24 - 1
)

// checksum ties a compact entry to its key, type and length. The first byte depends only on the type, so that a
// mismatch usually reveals its cause.
func checksum(key string, s *shape, length int) uint32 {
	typeHash := binary.BigEndian.Uint32(s[shapeName:])
	return typeHash&^checksumMask | (typeHash+uint32(xxhash.Sum64String(key))+uint32(length))&checksumMask
}

// identify gives a parsed compact frame the key and shape that its checksum confirms.
func (f *Frame) identify(key string, s *shape, schema uint16) {
	switch difference := f.checksum ^ checksum(key, s, 0); {
	case difference == 0:
		f.Key = key
		f.shape = *s
	case difference > checksumMask || f.schema != schema: // another schema may have another type
		f.Key = key
	}
}

// appendCompact encodes a frame without its lease. Its expiry times are rounded down to milliseconds.
func (f *Frame) appendCompact(dst []byte) []byte {
	sections := [sectionCount]uint64{
		sectionSchema:       uint64(f.schema),
		sectionStale:        uint64(max(0, f.Expires-f.FreshUntil) / 1000),
		sectionVersion:      f.Version,
		sectionTags:         f.Tags,
		sectionCompanion:    f.CompanionOf,
		sectionFill:         f.Fill >> compactFillBits,
		sectionDependencies: uint64(len(f.Dependencies)),
	}
	fresh := uint64(max(0, f.FreshUntil-f.LoadedAt) / 1000)
	if fresh > math.MaxInt32 { // lua/fill_timed.lua may add as much again
		sections[sectionFresh] = fresh
		fresh = 0
	}

	flags := f.Flags &^ flagAwaited
	if f.Kind == KindNegative {
		flags |= compactNegative
	}
	if f.Fill>>48 == writtenMark {
		flags |= compactWritten
		sections[sectionFill] -= writtenPrefix
	}
	if sections != [sectionCount]uint64{} {
		flags |= compactSections
	}

	from := len(dst)
	dst = append(dst, frameMagic[:offMarker]...)
	dst = append(dst, compactMarker, flags, 0, 0, 0, 0) // the checksum is set last
	dst = appendNumber(dst, uint64(f.LoadedAt), offCompactFresh-offCompactLoaded)
	dst = appendNumber(dst, fresh, offCompactEpoch-offCompactFresh)
	dst = appendNumber(dst, f.Epoch, offCompactFill-offCompactEpoch)
	dst = appendNumber(dst, f.Fill, compactBytes-offCompactFill)
	if flags&compactSections != 0 {
		for id, n := range sections {
			if size := (bits.Len64(n) + 7) / 8; size > 0 {
				dst = append(dst, byte(id), byte(size))
				dst = appendNumber(dst, n, size)
			}
		}
		dst = append(dst, sectionEnd)
	}
	dst = append(dst, f.Dependencies...)
	dst = append(dst, f.Payload...)
	binary.BigEndian.PutUint32(dst[from+offChecksum:], checksum(f.Key, &f.shape, len(dst)-from))
	return dst
}

// parseCompact leaves the key and shape to identify.
func (f *Frame) parseCompact(raw string) (err error) {
	if len(raw) < compactBytes || raw[:offMarker] != frameMagic[:offMarker] || raw[offMarker] != compactMarker {
		return errNotAFrame
	}
	flags := raw[offCompactFlags]
	body := raw[compactBytes:]
	var sections [sectionCount]uint64
	if flags&compactSections != 0 {
		body, err = cutSections(body, &sections)
		if err != nil {
			return err
		}
	}
	if flags >= 2*compactSections || !inRange(&sections, len(body)) {
		return errNotAFrame
	}
	if flags&compactWritten != 0 {
		sections[sectionFill] += writtenPrefix
	}

	sum := uint32(number(raw[offChecksum:offCompactLoaded]))
	*f = Frame{
		Kind:         KindValue,
		Flags:        flags & flagNil,
		schema:       uint16(sections[sectionSchema]),
		LoadedAt:     servertime.Server(number(raw[offCompactLoaded:offCompactFresh])),
		Fill:         sections[sectionFill]<<compactFillBits | number(raw[offCompactFill:compactBytes]),
		CompanionOf:  sections[sectionCompanion],
		Epoch:        number(raw[offCompactEpoch:offCompactFill]),
		Version:      sections[sectionVersion],
		Tags:         sections[sectionTags],
		Dependencies: body[:sections[sectionDependencies]],
		Payload:      body[sections[sectionDependencies]:],
		compact:      true,
		checksum:     sum&^checksumMask | (sum-uint32(len(raw)))&checksumMask,
	}
	f.FreshUntil = f.LoadedAt + servertime.Server(number(raw[offCompactFresh:offCompactEpoch])+sections[sectionFresh])*1000
	f.Expires = f.FreshUntil + servertime.Server(sections[sectionStale])*1000
	if flags&compactNegative != 0 {
		f.Kind = KindNegative
	}
	if f.Epoch > maxEpoch || !f.fitsItsKind() {
		return errNotAFrame
	}
	return nil
}

// inRange reports whether the sections of a frame fit into their fields. body is the length of what follows them.
func inRange(sections *[sectionCount]uint64, body int) bool {
	longestTime := max(sections[sectionFresh], sections[sectionStale])
	return sections[sectionDependencies] <= uint64(body) && sections[sectionSchema] <= math.MaxUint16 && longestTime <= farFuture/1000
}

// cutSections parses the sections at the start of text, and returns what follows them.
func cutSections(text string, sections *[sectionCount]uint64) (rest string, err error) {
	for text != "" {
		switch id := text[0]; {
		case id == sectionEnd:
			return text[1:], nil
		case id >= sectionCount:
			return "", errNewerFormat
		case len(text) < 2 || text[1] > 8 || len(text) < 2+int(text[1]):
			return "", errNotAFrame
		default:
			end := 2 + int(text[1])
			sections[id] = number(text[2:end])
			text = text[end:]
		}
	}
	return "", errNotAFrame
}

// parseLeased parses a compact entry behind a header with its lease.
func (f *Frame) parseLeased(raw string) error {
	if len(raw) < headerBytes {
		return errNotAFrame
	}
	err := f.parseCompact(raw[headerBytes:])
	f.Flags |= raw[offFlags] & flagAwaited
	f.leaseExpiry = servertime.Server(number(raw[offLeaseExpiry:offKeyLen]))
	copy(f.Lease[:], raw[offLease:])
	return err
}

// number decodes up to 8 big-endian bytes.
func number(text string) (n uint64) {
	for i := range len(text) {
		n = n<<8 | uint64(text[i])
	}
	return n
}

// appendNumber appends the last bytes of a big-endian number.
func appendNumber(dst []byte, n uint64, bytes int) []byte {
	for shift := 8 * (bytes - 1); shift >= 0; shift -= 8 {
		dst = append(dst, byte(n>>shift))
	}
	return dst
}
