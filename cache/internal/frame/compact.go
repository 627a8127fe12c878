package frame

import (
	"encoding/binary"
	"math"
	"math/bits"

	"github.com/cespare/xxhash/v2"

	"github.com/go-nearside/nearside/internal/servertime"
)

// Format 4, the compact format, stores a value or "not found" with a 32-byte header and without its key.
// The sections follow, if it is flagged so, then the list of dependencies, if it has one, and the payload.
//
// A section is an id, a length and a number of up to 8 bytes, and id 0 ends the list. A number that is zero has no
// section. An unknown id makes the entry count as one of a newer format, so a later release can add sections.
//
// The format has no room for a lease. To lease an entry that stays readable, the lease script puts a header of format 2
// with layoutLeased in front of it. The other scripts then find the lease at its usual offset.
const (
	offCompactFlags  = 4  // after the magic and the layout
	offChecksum      = 5  // see checksum
	offCompactLoaded = 9  // when the load or write began
	offCompactFresh  = 16 // the milliseconds from then until the entry is no longer fresh
	offCompactEpoch  = 20 // of its cache
	offCompactFill   = 27 // the last bytes of the fill id
	compactBytes     = 32

	compactFillBits = 8 * (compactBytes - offCompactFill)

	// maxCompactFresh is half of what its field holds, because the timed fill script may add as much again.
	maxCompactFresh = math.MaxInt32

	// MaxCompactPayload limits the entries that are written in this format although they need no section of it. A larger one would save
	// little, and a lease would rewrite all of it.
	MaxCompactPayload = 4 << 10
)

// The flags of a compact entry, in addition to FlagNil and FlagCompressed.
const (
	compactNegative byte = 2
	compactWritten  byte = 4 // the fill id starts with writtenPrefix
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
	sectionFill         // the first bytes of the fill id, less writtenPrefix, and above them the structure
	sectionFresh        // milliseconds to add to those in the header
	sectionDependencies // the length of the list
	sectionLookups      // a lookups.Signature
	sectionPlaceholder  // 1
	sectionCount
)

const (
	writtenSection = writtenPrefix << (prefixShift - compactFillBits) // the prefix as a part of sectionFill
	checksumMask   = 1<<24 - 1

	// structureShift places Frame.Structure in the bits of sectionFill that v0.7.0 ignores, so that it can read the entry.
	structureShift = 64 - compactFillBits
)

// KeyChecksum returns the checksum of the compact entries of a key and a type, less their length.
func KeyChecksum(key string, s *Shape) uint32 { return checksum(key, s, 0) }

// checksum ties a compact entry to its key, type and length. The first byte depends only on the type, so that a
// mismatch usually reveals its cause.
func checksum(key string, s *Shape, length int) uint32 {
	typeHash := binary.BigEndian.Uint32(s[shapeName:])
	return typeHash&^checksumMask | (typeHash+uint32(xxhash.Sum64String(key))+uint32(length))&checksumMask
}

// structureMask is combined with the structure of a compact entry. That confirms its key and length without its shape.
func (f *Frame) structureMask(key string) uint32 {
	return uint32(xxhash.Sum64String(key)>>32) + uint32(len(f.Payload))
}

// Identify gives a parsed compact frame its structure, and the key and shape that its checksum confirms.
func (f *Frame) Identify(key string, s *Shape, schema uint16) {
	if f.maskedStructure != 0 {
		f.Structure = f.maskedStructure ^ f.structureMask(key)
	}
	switch difference := f.checksum ^ KeyChecksum(key, s); {
	case difference == 0:
		f.Key = key
		f.Shape = *s
	case difference > checksumMask || f.Schema != schema: // another schema may have another type
		f.Key = key
	}
}

// appendCompact encodes a frame without its lease. Its expiry times are rounded down to milliseconds.
func (f *Frame) appendCompact(dst []byte) []byte {
	sections := [sectionCount]uint64{
		sectionSchema:       uint64(f.Schema),
		sectionStale:        uint64(max(0, f.Expires-f.FreshUntil) / 1000),
		sectionVersion:      f.Version,
		sectionTags:         f.Tags,
		sectionCompanion:    f.CompanionOf,
		sectionFill:         f.Fill >> compactFillBits,
		sectionDependencies: uint64(len(f.Dependencies)),
		sectionLookups:      f.Lookups,
	}
	fresh := uint64(max(0, f.FreshUntil-f.LoadedAt) / 1000)
	if fresh > maxCompactFresh {
		sections[sectionFresh] = fresh
		fresh = 0
	}

	flags := f.Flags &^ FlagAwaited
	if f.Kind == KindNegative {
		flags |= compactNegative
	}
	if f.Written() {
		flags |= compactWritten
		sections[sectionFill] -= writtenSection
	}
	if f.Structure != 0 {
		sections[sectionFill] |= uint64(f.Structure^f.structureMask(f.Key)) << structureShift
	}
	if f.Placeholder {
		sections[sectionPlaceholder] = 1
	}
	if sections != [sectionCount]uint64{} {
		flags |= compactSections
	}

	from := len(dst)
	dst = append(dst, magic...)
	dst = append(dst, layoutCompact, flags, 0, 0, 0, 0) // the checksum is set last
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
	binary.BigEndian.PutUint32(dst[from+offChecksum:], checksum(f.Key, &f.Shape, len(dst)-from))
	return dst
}

// parseCompact leaves the key, shape and structure to Identify.
func (f *Frame) parseCompact(raw string) (err error) {
	if len(raw) < compactBytes || raw[:offLayout] != magic || raw[offLayout] != layoutCompact {
		return ErrInvalid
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
		return ErrInvalid
	}
	if flags&compactWritten != 0 {
		sections[sectionFill] += writtenSection
	}

	sum := uint32(number(raw[offChecksum:offCompactLoaded]))
	*f = Frame{
		Kind:         KindValue,
		Flags:        flags & FlagNil,
		Schema:       uint16(sections[sectionSchema]),
		LoadedAt:     servertime.Server(number(raw[offCompactLoaded:offCompactFresh])),
		Fill:         sections[sectionFill]<<compactFillBits | number(raw[offCompactFill:compactBytes]),
		CompanionOf:  sections[sectionCompanion],
		Epoch:        number(raw[offCompactEpoch:offCompactFill]),
		Version:      sections[sectionVersion],
		Tags:         sections[sectionTags],
		Dependencies: body[:sections[sectionDependencies]],
		Lookups:      sections[sectionLookups],
		Payload:      body[sections[sectionDependencies]:],
		Placeholder:  sections[sectionPlaceholder] != 0,
		Compact:      true,
		checksum:     sum&^checksumMask | (sum-uint32(len(raw)))&checksumMask,
	}
	f.maskedStructure = uint32(sections[sectionFill] >> structureShift)
	f.FreshUntil = f.LoadedAt + servertime.Server(number(raw[offCompactFresh:offCompactEpoch])+sections[sectionFresh])*1000
	f.Expires = f.FreshUntil + servertime.Server(sections[sectionStale])*1000
	if flags&compactNegative != 0 {
		f.Kind = KindNegative
	}
	if f.Epoch > MaxEpoch || !f.fitsItsKind() {
		return ErrInvalid
	}
	return nil
}

// inRange reports whether the sections of a frame fit into their fields. body is the length of what follows them.
func inRange(sections *[sectionCount]uint64, body int) bool {
	longestTime := max(sections[sectionFresh], sections[sectionStale])
	return sections[sectionDependencies] <= uint64(body) && sections[sectionSchema] <= math.MaxUint16 && longestTime <= FarFuture/1000
}

// cutSections parses the sections at the start of text, and returns what follows them.
func cutSections(text string, sections *[sectionCount]uint64) (rest string, err error) {
	for text != "" {
		switch id := text[0]; {
		case id == sectionEnd:
			return text[1:], nil
		case id >= sectionCount:
			return "", ErrNewerFormat
		case len(text) < 2 || text[1] > 8 || len(text) < 2+int(text[1]):
			return "", ErrInvalid
		default:
			end := 2 + int(text[1])
			sections[id] = number(text[2:end])
			text = text[end:]
		}
	}
	return "", ErrInvalid
}

// parseLeased parses a compact entry behind a header with its lease.
func (f *Frame) parseLeased(raw string) error {
	if len(raw) < headerBytes {
		return ErrInvalid
	}
	err := f.parseCompact(raw[headerBytes:])
	f.Flags |= raw[offFlags] & FlagAwaited
	f.LeaseExpiry = servertime.Server(number(raw[offLeaseExpiry:offKeyLen]))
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
