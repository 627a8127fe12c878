// Package merge is the server's side of merged bus messages, which the scripts of the bus and of the caches share.
//
// A message costs Redis one write per subscriber. In a large and busy fleet, a script therefore appends its message to a
// buffer instead of publishing it. The first script that finds the buffer older than a window publishes all of it as one
// message. Package invalidation chooses the window, and makes sure that such a script runs.
//
// The buffer is written by the script that deletes the key, so the two stay atomic. Each message keeps its sequence number, so a
// lost buffer is an ordinary gap. No process is elected to flush: a publisher does so if its message has not come back in time, and
// each heartbeat publishes an overdue buffer before itself. On a cluster, each primary has a buffer, because a second command would
// be lost with a dying writer, and the marks take the place of the heartbeats.
//
// Sharded pub/sub is not used. A script can SPUBLISH only on its own node, so each process would need a subscription to every
// primary, and would have a gap on each slot migration.
package merge

import (
	_ "embed"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/go-nearside/nearside/internal/lua"
)

// The parts of a message that scripts read or write. Package invalidation has the whole format.
const (
	Magic        = "\x9fNB"
	Format       = '1'
	MergedKind   = 'm'
	DetailOffset = 21
	HeaderBytes  = 29
)

// maxBufferBytes is the size at which a buffer is published early. More messages could overflow the queue of a handler.
const maxBufferBytes = 32 << 10

const mergedPrefix = Magic + string(Format) + string(MergedKind)

var constants = lua.Constants{
	Fields: map[string]lua.Field{
		"DETAIL":        {From: DetailOffset, To: HeaderBytes},
		"BUFFER_HEADER": {From: 0, To: HeaderBytes},
		"BUFFER_TIME":   {From: len(mergedPrefix), To: HeaderBytes},
	},
	Strings: map[string]string{
		"MERGED_PREFIX":      mergedPrefix,
		"BUFFER_TIME_FORMAT": fmt.Sprintf("%%0%d.0f", HeaderBytes-len(mergedPrefix)),
	},
	Numbers: map[string]int64{"MAX_BUFFER_BYTES": maxBufferBytes, "CLOSING_BRACE": '}'},
}

//go:embed merge.lua
var mergeLua string

// Library has the functions that take a route.
var Library = lua.Library{}.With(constants, mergeLua)

// MaxWindow is the longest window. A buffer of that age is overdue for every process.
const MaxWindow = 50 * time.Millisecond

// Channel returns the channel of the bus. Pub/sub ignores databases, so the number is part of its name. In a cluster, the
// hash tag puts all channels of the bus on one node.
func Channel(namespace string, database int) string {
	escaped := strings.NewReplacer("%", "%25", ":", "%3A").Replace(namespace)
	return escaped + ":b:{" + escaped + ":" + strconv.Itoa(database) + "}"
}

// Buffer returns the key of a buffer for a channel of the bus. A script can reach only its own cluster node, which tag
// selects. Without a tag, the key is in the slot of the channel.
func Buffer(channel, tag string) string {
	if tag == "" {
		return channel + ":merged"
	}
	prefix, _, _ := strings.Cut(channel, ":b:")
	return prefix + ":b:{" + tag + "}:merged"
}

// Route returns the argument that a script takes in place of a channel, to send its message through a buffer. With a
// window of 0, the script publishes the buffer and then its own message.
func Route(channel, buffer string, window time.Duration) string {
	return channel + buffer + " " + strconv.Itoa(len(channel)) + " " + strconv.FormatInt(window.Microseconds(), 10)
}
