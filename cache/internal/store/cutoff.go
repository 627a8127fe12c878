package store

import (
	"cmp"
	"math"
	"strconv"
	"strings"
)

// Cutoff limits a delayed delete, so that it spares a value that Set or Update stored later, which may be
// the only copy. Loaded entries are always deleted, because they may have been built from other entries that
// were out of date. The zero value spares nothing.
//
// A retry sets Server and Local. The later one applies, because either can be too early: the estimate of the server's
// clock on a cluster, and the age after a failover.
//
// In an authoritative cache, lua/remove.lua overrides the times where the history of the primary knows the order.
type Cutoff struct {
	// Server is a time on the server's clock in microseconds, or 0. When the invalidation of a cache or a tag
	// is replayed, it is the epoch or the tag's number.
	Server int64
	// Local is a time on the client's clock, or 0. It is converted to the clock of the key's node before it is sent.
	Local int64

	// Replayed is set for a replay, to when the removal became known on the client's clock. In an authoritative cache,
	// it limits Server, because a new server whose clock is behind gives later values earlier times.
	Replayed int64
	// IDs lists values that are deleted regardless of their time; see Removal.ID and AppendID.
	IDs string
}

// Unlimited spares nothing, like the zero value, and still does so when it is combined with another cutoff.
var Unlimited = Cutoff{Server: math.MaxInt64, Local: math.MaxInt64}

// OnlyLoaded spares every value that may have come from Set or Update, and the leases of writers. That includes all
// values of the releases that do not mark them.
var OnlyLoaded = Cutoff{Server: 1}

func (c Cutoff) unlimited() bool {
	return c.Server == 0 && c.Local == 0 || c.Server == Unlimited.Server
}

// Exact reports whether an upper bound of the cutoff is known without asking Redis.
func (c Cutoff) Exact() bool { return c.Server != 0 && c.Local == 0 }

// Later combines two cutoffs of one key. The result has the later times and the ids of both.
func (c Cutoff) Later(other Cutoff) Cutoff {
	later := Cutoff{Server: max(c.Server, other.Server), Local: max(c.Local, other.Local), IDs: c.IDs}
	if !strings.Contains(c.IDs, other.IDs) {
		later.IDs += other.IDs
	}
	if c.Replayed != 0 && other.Replayed != 0 {
		later.Replayed = laterReplay(c, other).Replayed
	}
	return later
}

// laterReplay returns the replay with the later Server, which only its own Replayed may limit. If the other removal was
// a Set on a server whose clock is behind, it became known after its write, so its Replayed would cover the new value.
func laterReplay(a, b Cutoff) Cutoff {
	if cmp.Or(cmp.Compare(a.Server, b.Server), cmp.Compare(a.Replayed, b.Replayed)) > 0 {
		return a
	}
	return b
}

// Covers reports whether the times of c include those of other.
func (c Cutoff) Covers(other Cutoff) bool {
	if c.unlimited() {
		return true
	}
	return !other.unlimited() && c.Server >= other.Server && c.Local >= other.Local
}

// spares reports whether a delete with this cutoff certainly leaves a frame in place, as in lua/delete.lua.
func (c Cutoff) spares(f *Frame) bool {
	if !c.Exact() || f.Kind != KindValue {
		return false
	}
	writtenLater := f.Fill>>48 == writtenMark && f.LoadedAt > c.Server
	listed := strings.Contains(c.IDs, string(AppendID(nil, f.LoadedAt)))
	unmarked := !f.compact && f.Lease == Token{} && f.leaseExpiry == 0 // it has no stamp; see frame_older.go
	mayBeWritten := c.Server == OnlyLoaded.Server && unmarked
	return writtenLater && !listed || mayBeWritten
}

// mayRemove reports whether a read must discard a frame, because it has this cutoff from a pending delete.
func (c Cutoff) mayRemove(f *Frame) bool { return c.Exact() && !c.spares(f) }

// text returns the argument of a script. The cutoff must be exact or unlimited.
func (c Cutoff) text() string {
	if c.unlimited() {
		return ""
	}
	return strconv.FormatInt(c.Server, 10)
}

// dated returns the exact cutoff, given one instant on the client's clock and on that of the key's node.
func (c Cutoff) dated(now, server int64) Cutoff {
	onServer := func(local int64) int64 { return server - (now-local)/1000 }
	if c.Local != 0 {
		c.Server = max(c.Server, onServer(c.Local))
		c.Local = 0
	} else {
		c.Server = min(c.Server, onServer(c.Replayed))
	}
	return c
}

// sharesMessage reports whether one message can describe the deletes with two cutoffs.
func (c Cutoff) sharesMessage(other Cutoff) bool {
	if c.Replayed != 0 || other.Replayed != 0 {
		return c.Replayed != 0 && other.Replayed != 0
	}
	return c.unlimited() && other.unlimited() || c == other
}

// Outcome is the result of an invalidation.
type Outcome struct {
	Err error
	// Removal is set if Redis has applied it.
	Removal Removal
}
