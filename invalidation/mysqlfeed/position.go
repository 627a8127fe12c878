package mysqlfeed

import (
	"fmt"
	"math"
	"strconv"
	"strings"
)

// position is a place in the binary log: the number of a file in the upper half, and an offset in the lower.
type position uint64

// positionAt returns a position. The protocol has 32-bit offsets, so larger ones are capped, and reading cannot
// resume from them. They occur only at the end of a file.
func positionAt(file, offset uint64) position {
	return position(file<<32 | min(offset, math.MaxUint32))
}

func (p position) file() uint64   { return uint64(p >> 32) }
func (p position) offset() uint32 { return uint32(p) }

// parsePosition parses a file name such as binlog.000042 and an offset.
func parsePosition(name, offset string) (position, error) {
	file, err := strconv.ParseUint(name[strings.LastIndex(name, ".")+1:], 10, 32)
	at, offsetErr := strconv.ParseUint(offset, 10, 64)
	if err != nil || offsetErr != nil {
		return 0, fmt.Errorf("the binary log position %q, %q is malformed", name, offset)
	}
	return positionAt(file, at), nil
}

// checkpoint is the stored state of a target: all changes before it have been invalidated.
type checkpoint struct {
	run     string // identifies the server, its start and the default database
	created uint32 // the time at which the file was created, which reveals a reset of the log
	at      position
}

func (c checkpoint) String() string { return fmt.Sprintf("%s %d %d", c.run, c.created, uint64(c.at)) }

// parseCheckpoint returns a checkpoint, and whether it lies in the current log of the server.
func parseCheckpoint(text string, server *serverState) (c checkpoint, ok bool) {
	_, err := fmt.Sscanf(text, "%s %d %d", &c.run, &c.created, &c.at)
	return c, err == nil && c.run == server.run && c.at <= server.end
}
