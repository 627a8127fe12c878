package store

import (
	"cmp"
	"encoding/binary"
	"strings"
)

// Removal is what a write or an invalidation has removed. Its message carries it, so that any process can repeat exactly
// that if Redis loses the change.
type Removal struct {
	// At is the Cutoff.Server that covers the removed entry, and spares the values that were written later. It is 0 if
	// there is nothing to repeat.
	At int64
	// ID identifies the removed value of an authoritative cache, or is 0. It is the time of the value's write, which a
	// Replace keeps. Unlike At, it holds on a server with another clock. Without At, it is the token of the change.
	ID int64
}

// Cutoff returns the Cutoff.Server of a replay. With an id, it covers only that value and any that it has replaced, for a
// process that has missed their messages. An id beyond At is from a clock that was ahead, and would cover later values too.
func (r Removal) Cutoff() int64 { return min(r.At, cmp.Or(r.ID, r.At)) }

// WrittenID returns the id of the value that the change has stored, if it was a write.
func (r Removal) WrittenID() int64 { return r.At + 1 }

// Token returns the token of a change in an authoritative cache, or 0 if it is unknown; see redis_history.go. For a write
// that can be repeated, it is a microsecond too early.
func (r Removal) Token() int64 { return cmp.Or(r.At, r.ID) }

// At is in the detail of a message, which older releases neither set nor read. ID is in an additional last key, which
// they evict like any other. lua/prelude.lua uses the same layout.
const (
	offDetail      = 21
	nothingRemoved = 2 // a detail; 0 is unknown, and 1 is OnlyLoaded
	idPrefix       = "\x00\x9fNS"
	blankID        = idPrefix + "\x00\x00\x00\x00\x00\x00\x00\x00"
)

// withDetail returns a message with a detail. A script sets that of a message that has none.
func withDetail(m message, detail int64) message {
	if m.Payload != "" {
		var bytes [8]byte
		binary.BigEndian.PutUint64(bytes[:], uint64(detail))
		m.Payload = m.Payload[:offDetail] + string(bytes[:]) + m.Payload[offDetail+len(bytes):]
	}
	return m
}

// parseRemoval returns the keys of a received message, and what it has removed. For an older release, which does not
// say so, only the loaded entries are certain.
func parseRemoval(keys []string, detail uint64) ([]string, Removal) {
	removal := Removal{At: int64(detail)}
	if len(keys) == 2 && detail != 0 && isID(keys[1]) {
		removal.ID = int64(number(keys[1][len(idPrefix):]))
		keys = keys[:1]
	}
	switch {
	case detail == nothingRemoved:
		return keys, Removal{ID: removal.ID}
	case detail == 0, detail > maxEpoch:
		return keys, Removal{At: OnlyLoaded.Server}
	}
	return keys, removal
}

func isID(key string) bool { return len(key) == len(blankID) && strings.HasPrefix(key, idPrefix) }

// AppendID appends an id to the bytes of Cutoff.IDs.
func AppendID(ids []byte, id int64) []byte { return binary.BigEndian.AppendUint64(ids, uint64(id)) }

// removedID returns the id in the reply of a script, or 0.
func removedID(reply []any) (id int64) {
	if len(reply) > 3 {
		id, _ = reply[3].(int64)
	}
	return id
}
