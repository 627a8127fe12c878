package invalidation

import (
	"encoding/binary"
	"encoding/hex"
	"errors"
	"math/rand/v2"

	"github.com/go-nearside/nearside/internal/merge"
)

// publisher identifies a bus for its lifetime.
type publisher [8]byte

func newPublisher() (p publisher) {
	binary.LittleEndian.PutUint64(p[:], rand.Uint64())
	return p
}

func (p publisher) String() string { return hex.EncodeToString(p[:]) }

// A message is a header of fixed size and a body. Numbers are big-endian.
//
//	0  3  magic
//	3  1  format
//	4  1  kind
//	5  8  publisher
//	13 8  number: the sequence number; for lastMessage, the publisher's latest
//	21 8  first: for lastMessage, the first number since the publisher was last idle;
//	      for beatMessage, the send time in ns since Open;
//	      for keysMessage and allMessage, 0 or the detail of bushook.Handler, which package cache writes in place
//	29    skipMessage: sequence numbers, eight bytes each
//	29    keysMessage, allMessage and wakeMessage: the name and the keys, each prefixed with a four-byte length
//	29    mergedMessage: other messages, each prefixed with a four-byte length; package merge defines its bytes 5 to 28
const (
	messageMagic  = merge.Magic
	messageFormat = merge.Format
	headerBytes   = merge.HeaderBytes
)

// Message kinds.
const (
	keysMessage   byte = 'k'              // invalidates keys
	allMessage    byte = 'a'              // invalidates all keys under a name
	wakeMessage   byte = 'w'              // wakes waiters for keys; unnumbered, so it may be lost
	skipMessage   byte = 'v'              // sequence numbers that were never published
	lastMessage   byte = 'l'              // announces the publisher's latest sequence number
	beatMessage   byte = 'b'              // a heartbeat, on the sender's own channel
	mergedMessage byte = merge.MergedKind // messages of any publishers, which Redis has collected
)

// maxMessageBytes bounds a message. Publish splits larger ones.
const maxMessageBytes = 64 << 10

type message struct {
	kind          byte
	from          publisher
	number, first uint64
	name          string
	keys          []string
	numbers       []uint64 // for skipMessage
	merged        string   // for mergedMessage: its body
}

// text returns the encoded message.
func (m *message) text() string {
	var few [256]byte
	return string(m.append(few[:0]))
}

func (m *message) append(dst []byte) []byte {
	dst = append(dst, messageMagic...)
	dst = append(dst, messageFormat, m.kind)
	dst = append(dst, m.from[:]...)
	dst = binary.BigEndian.AppendUint64(dst, m.number)
	dst = binary.BigEndian.AppendUint64(dst, m.first)
	for _, number := range m.numbers {
		dst = binary.BigEndian.AppendUint64(dst, number)
	}
	dst = append(dst, m.merged...)
	if m.kind == keysMessage || m.kind == allMessage || m.kind == wakeMessage {
		dst = appendText(dst, m.name)
		for _, key := range m.keys {
			dst = appendText(dst, key)
		}
	}
	return dst
}

func appendText(dst []byte, s string) []byte {
	return append(binary.BigEndian.AppendUint32(dst, uint32(len(s))), s...)
}

var (
	errNotAMessage   = errors.New("invalidation: payload is not a message")
	errNewerMessage  = errors.New("invalidation: message has a newer format")
	errBrokenMessage = errors.New("invalidation: malformed message")
)

// parseMessage decodes a message. Its strings alias the payload.
func parseMessage(payload string) (message, error) {
	if len(payload) < len(messageMagic)+1 || payload[:len(messageMagic)] != messageMagic {
		return message{}, errNotAMessage
	}
	if payload[len(messageMagic)] != messageFormat {
		return message{}, errNewerMessage
	}
	if len(payload) < headerBytes {
		return message{}, errBrokenMessage
	}
	m := message{kind: payload[4]}
	copy(m.from[:], payload[5:])
	m.number = binary.BigEndian.Uint64([]byte(payload[13:merge.DetailOffset]))
	m.first = binary.BigEndian.Uint64([]byte(payload[merge.DetailOffset:headerBytes]))
	rest := payload[headerBytes:]
	switch m.kind {
	case lastMessage, beatMessage:
		if rest != "" {
			return message{}, errBrokenMessage
		}
		return m, nil
	case skipMessage:
		if len(rest)%8 != 0 {
			return message{}, errBrokenMessage
		}
		for ; rest != ""; rest = rest[8:] {
			m.numbers = append(m.numbers, binary.BigEndian.Uint64([]byte(rest[:8])))
		}
		return m, nil
	case mergedMessage:
		m.merged = rest
		return m, nil
	case keysMessage, allMessage, wakeMessage:
	default:
		return message{}, errNewerMessage
	}
	var ok bool
	m.name, rest, ok = cutText(rest)
	if !ok {
		return message{}, errBrokenMessage
	}
	for rest != "" {
		var key string
		key, rest, ok = cutText(rest)
		if !ok {
			return message{}, errBrokenMessage
		}
		m.keys = append(m.keys, key)
	}
	return m, nil
}

func cutText(s string) (text, rest string, ok bool) {
	if len(s) < 4 {
		return "", "", false
	}
	n := uint64(s[0])<<24 | uint64(s[1])<<16 | uint64(s[2])<<8 | uint64(s[3])
	s = s[4:]
	if n > uint64(len(s)) {
		return "", "", false
	}
	return s[:n], s[n:], true
}
