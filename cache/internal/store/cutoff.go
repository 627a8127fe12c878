package store

import (
	"math"
	"strconv"
)

// Cutoff limits a delayed delete, so that it spares a value that Set or Update stored later, which may be
// the only copy. Loaded entries are always deleted, because they may have been built from other entries that
// were out of date. The zero value spares nothing.
//
// If both times are set, the later one applies, because either can be too early: the estimate of the server's
// clock on a cluster, and the age after a failover.
type Cutoff struct {
	// Server is a time on the server's clock in microseconds, or 0. When the invalidation of a cache or a tag
	// is replayed, it is the epoch or the tag's number.
	Server int64
	// Local is a time on the client's clock, or 0. It is sent as an age, or converted first if Server is 0.
	Local int64
}

// Unlimited spares nothing, like the zero value, and still does so when it is combined with another cutoff.
var Unlimited = Cutoff{Server: math.MaxInt64, Local: math.MaxInt64}

// OnlyLoaded spares every value that may have come from Set or Update, and the leases of writers. That includes all
// values of the releases that do not mark them.
var OnlyLoaded = Cutoff{Server: 1}

func (c Cutoff) unlimited() bool { return c == Cutoff{} || c == Unlimited }

// Exact reports whether the cutoff is known without asking Redis.
func (c Cutoff) Exact() bool { return c.Server != 0 && c.Local == 0 }

func (c Cutoff) undated() bool { return c.Server == 0 && c.Local != 0 }

// Later returns a cutoff that deletes whatever c or other would.
func (c Cutoff) Later(other Cutoff) Cutoff {
	return Cutoff{max(c.Server, other.Server), max(c.Local, other.Local)}
}

// Covers reports whether a delete with c removes everything that one with other would.
func (c Cutoff) Covers(other Cutoff) bool {
	if c.unlimited() {
		return true
	}
	return !other.unlimited() && c.Later(other) == c
}

// spares reports whether a delete with this cutoff certainly leaves a frame in place, as in lua/delete.lua.
func (c Cutoff) spares(f *Frame) bool {
	if !c.Exact() || f.Kind != KindValue {
		return false
	}
	writtenLater := f.Fill>>48 == writtenMark && f.LoadedAt > c.Server
	unmarked := !f.compact && f.Lease == Token{} && f.leaseExpiry == 0 // it has no stamp; see frame_older.go
	mayBeWritten := c == OnlyLoaded && unmarked
	return writtenLater || mayBeWritten
}

// appendArgs appends the arguments of lua/delete.lua for one key, as of now on the client's clock.
func (c Cutoff) appendArgs(args []string, now int64) []string {
	if c.unlimited() {
		return append(args, "", "")
	}
	age := ""
	if c.Local != 0 {
		age = strconv.FormatInt(c.age(now), 10)
	}
	return append(args, strconv.FormatInt(c.Server, 10), age)
}

func (c Cutoff) age(now int64) (micros int64) { return (now - c.Local) / 1000 }

// applied returns the server time up to which a delete that was prepared at now and ran at server removed
// values.
func (c Cutoff) applied(now, server int64) int64 {
	switch {
	case c.unlimited():
		return server
	case c.Exact():
		return c.Server
	}
	return max(c.Server, server-c.age(now))
}

// Outcome is the result of an invalidation.
type Outcome struct {
	Err error
	// At is the Cutoff.Server with which to replay the invalidation, if Redis applied it.
	At int64
}
