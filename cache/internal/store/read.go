package store

import (
	"context"
	"crypto/sha1"
	"encoding/hex"

	"github.com/cespare/xxhash/v2"

	"github.com/go-nearside/nearside/internal/transport"
)

// ReadReply classifies the reply to a GET. The epoch is that of the cache; beside is the fill id of the
// newer release's entry that this one accompanies, or 0.
func (r *Tier) ReadReply(out *Lookup, raw string, err error, physical string, epoch, beside uint64) {
	switch transport.Classify(err) {
	case transport.OK:
		r.interpret(out, raw, physical, epoch, beside)
		if out.State == StateFound && !out.fresh() {
			r.classifyExpired(out)
		}
	case transport.Nil: // or, in a reply to MGET, something that is no string
		*out = Lookup{State: StateMiss, Empty: true}
	case transport.WrongType: // taking the lease removes it
		*out = readingMiss
	default:
		*out = Lookup{}
		r.failed(err, physical, "get or mget")
	}
}

var readingMiss = Lookup{State: StateMiss}

// classifyExpired says what an entry is that is not known to be fresh: a miss, and the lease
// script, which knows the server's time, returns the value if it is fresh after all. An expired
// value that may still be served stays with the reading.
func (r *Tier) classifyExpired(out *Lookup) {
	f := &out.Frame
	if out.ServerTime.Known && f.LoadedAt > out.ServerTime.Latest { // the server's clock was set forward, or this is another server
		r.link.Clock.Doubt()
		out.ServerTime.Known = false
	}
	if f.Kind != KindValue || out.ServerTime.Known && out.ServerTime.Latest >= f.Expires {
		*out = readingMiss
		return
	}
	out.State, out.Stale = StateMiss, true
	switch {
	case !out.ServerTime.Known: // whether it may be served stale will be known once the script has answered
	case f.Lease == (Token{}) || out.ServerTime.Earliest > f.leaseExpiry:
	case f.Lease.writers():
		*out = Lookup{State: StateWriting}
	default:
		out.State = StateLeased
	}
}

// Read reads keys in batches and passes each reply to got. It stops at the first failed round trip
// and returns the number of keys answered.
func (r *Tier) Read(ctx context.Context, physical []string, got func(i int, reply *transport.Read)) (answered int) {
	answered, err := r.link.Read.ReadAll(ctx, physical, &r.size, got, func() { r.link.CountError(transport.ErrBudget, "get or mget") })
	if err != nil {
		r.failed(err, physical[answered], "get or mget")
	}
	return answered
}

// ReadOrLease reads a key, and takes its lease if nothing is stored there, by one command: SET with
// NX and GET. That spares a miss a round trip, and a hit costs more than by GET, which travels with
// others as one MGET. It reports false if that is not the way to read this key now: then nothing is
// known.
func (r *Tier) ReadOrLease(ctx context.Context, out *Lookup, physical string, epoch uint64) (understood bool) {
	at := r.link.Clock.Reading()
	if !at.Known || r.link.noSetNXGet.Load() || r.link.Read.Large(ctx, physical) {
		return false
	}
	w := WantedLease{Key: physical, Epoch: epoch, token: newToken(LeaseToRead)}
	c := r.plainLease(ctx, &w, "get")
	sent := r.link.Clock.Now()
	err := r.link.Read.Do(ctx, c) // once: a copy that comes late would take back the lease of who has invalidated since
	var stored string
	if err == nil {
		stored, err = c.Text()
	}
	switch transport.Classify(err) {
	case transport.Nil:
		*out = Lookup{State: StateGranted, Lease: w.token, At: at.Earliest, Asked: sent}
		return true
	case transport.Reply:
		r.link.noSetNXGet.Store(true)
		return false
	case transport.ReadOnly, transport.OOM, transport.Denied: // GET may pass
		r.link.CountError(err, "set with nx and get")
		return false
	}
	if transport.Unknown(err) {
		r.AbandonLeases(ctx, []HeldLease{unansweredLease(ctx, &w)})
	}
	r.ReadReply(out, stored, err, physical, epoch, 0)
	return true
}

// interpret classifies the bytes at a key, as ReadReply does.
func (r *Tier) interpret(out *Lookup, raw, physical string, epoch, beside uint64) {
	*out = Lookup{}
	r.size.Observe(len(raw))
	f := &out.Frame
	err := f.parse(raw)
	if err == nil && f.first {
		r.link.first.saw(f, r.link.Clock.Reading())
		f.shape = r.shape // as far as is known
	}
	if err == nil && f.Key == physical && f.shape == r.shape && f.Epoch > epoch {
		r.epochs.Met(f.Epoch)
	}
	switch r.judge(f, err, physical, epoch, beside) {
	case isNewer:
		r.NewerSchema.Add(1)
		if out.State = StateNewer; err != nil || !f.Lease.writers() { // what a writer is about to commit will have the id of its lease
			out.Newer = newerID(raw, f, err)
		}
	case isBroken:
		r.BadFrames.Add(1)
		*out = Lookup{State: StateMiss, Reject: Digest(raw)}
	case isForeign:
		r.ForeignFrames.Add(1)
		*out = Lookup{State: StateMiss, Reject: Digest(raw)}
	case isOlder:
		out.State = StateMiss
	case isOtherType:
		r.OtherShapes.Add(1)
		r.warnShape(f.shape)
		*out = readingMiss
	case isOrphan:
		*out = readingMiss
	case isVoid:
		r.VoidFrames.Add(1)
		out.State = StateMiss
	case isWriting:
		out.State = StateWriting
	case isLease:
		out.State = StateLeased
		if at := r.link.Clock.Reading(); at.Known && at.Earliest > f.leaseExpiry {
			out.State = StateMiss
		}
	case isEntry:
		out.State, out.ServerTime, out.Raw = StateFound, r.link.Clock.Reading(), raw
	}
}

// verdict says what is stored at a key.
type verdict uint8

const (
	isEntry     verdict = iota // a value, or "not found", be it fresh or not
	isLease                    // somebody loads it
	isWriting                  // somebody writes it to the source
	isVoid                     // an InvalidateAll came after it
	isOrphan                   // it belongs to an entry of a newer release that is gone
	isOtherType                // it holds another type of values
	isOlder                    // a release with a lower Policy.Schema has stored it
	isNewer                    // one with a higher Policy.Schema has, or a newer release of this library
	isForeign                  // it is the entry of another key
	isBroken                   // it is no entry
)

// judge classifies a frame; err is what parse returned. A change here belongs into lua/lease.lua too, which judges
// by the same rules before it grants a lease.
func (r *Tier) judge(f *Frame, err error, physical string, epoch, beside uint64) verdict {
	switch {
	case err == errNewerFormat:
		return isNewer
	case err != nil:
		return isBroken
	case f.Key != physical:
		return isForeign
	case f.schema > r.Schema:
		return isNewer
	case f.schema < r.Schema:
		return isOlder
	case f.shape != r.shape:
		return isOtherType
	case f.Beside != beside:
		return isOrphan
	case r.void(f, epoch):
		return isVoid
	case f.Kind == KindLease && f.Lease.writers():
		return isWriting
	case f.Kind == KindLease:
		return isLease
	}
	return isEntry
}

// void reports whether the whole cache was invalidated since an entry was loaded, or may have been.
func (r *Tier) void(f *Frame, epoch uint64) bool {
	if f.first {
		return f.Kind != KindLease && !KnowsNoEarlier(epoch) && f.LoadedAt < int64(epoch)+r.clocksApart()
	}
	return f.Epoch < epoch
}

// warnShape says once that the key holds another type of values.
func (r *Tier) warnShape(theirs shape) {
	if r.shapeWarned.CompareAndSwap(false, true) {
		r.link.Log.Warn("nearside: ignoring an entry that holds another type or codec; if two services share this cache's name, use separate "+
			"values of Config.Namespace, and if a release changed the type or codec, raise Policy.Schema",
			"cache", r.Name, "ours", r.ShapeName, "theirs", theirs.String())
	}
}

// WantsWaking reports whether the holder of a lease does not know yet that somebody waits. The script
// that takes leases tells it.
func (r *Tier) WantsWaking(reading Lookup) bool {
	return r.WakesByLeases && reading.State == StateLeased && reading.Frame.Flags&FlagAwaited == 0
}

// fresh reports whether a frame is certainly fresh. While the server's clock is unknown, none is.
func (r *Lookup) fresh() bool {
	return r.ServerTime.Known && r.Frame.LoadedAt <= r.ServerTime.Latest && r.ServerTime.Latest < r.Frame.FreshUntil
}

// Digest names bytes that cannot be used, so that the script can tell whether they are still
// stored.
func Digest(raw string) string {
	sum := sha1.Sum([]byte(raw))
	return hex.EncodeToString(sum[:])
}

// newerID is the name of a newer release's entry. What cannot be read is named by all of its bytes.
func newerID(raw string, f *Frame, err error) uint64 {
	id := f.Fill
	if err != nil {
		id = xxhash.Sum64String(raw)
	}
	return max(id, 1)
}
