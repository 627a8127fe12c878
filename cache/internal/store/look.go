package store

import (
	"context"
	"time"

	"github.com/go-nearside/nearside/internal/transport"
)

// Found is what a person is told of a key in Redis.
type Found struct {
	What                    string // see words; "" if nothing is stored
	Usable                  bool   // Frame holds a value, or "not found", of this release
	Frame                   Frame
	Bytes                   int           // of all that is stored
	Timed                   bool          // the server's clock is known, and so are the times
	Age, FreshFor, StaleFor time.Duration // of a usable one; negative once it is over
	Loading, Writing        bool          // somebody has its lease
}

var words = [...]string{
	isEntry: "an entry", isLease: "a load", isWriting: "a write", isVoid: "an entry invalidated by InvalidateAll", isOrphan: "an orphaned entry of another schema",
	isOtherType: "an entry with a different value type", isOlder: "an entry of an older Policy.Schema", isNewer: "an entry of a newer release",
	isForeign: "an entry that belongs to another key", isBroken: "data that is not a cache entry",
}

// Look reads a key to show it: nothing is counted, taken or changed.
func (r *Tier) Look(ctx context.Context, physical string, epoch uint64) (out Found, err error) {
	raw, err := r.link.Read.Get(ctx, physical)
	switch transport.Classify(err) {
	case transport.OK:
	case transport.Nil:
		return out, nil
	case transport.WrongType:
		return Found{What: words[isBroken]}, nil
	default:
		return out, err
	}
	f := &out.Frame
	err = f.parse(raw)
	if err == nil && f.first {
		f.shape = r.shape
	}
	is := r.judge(f, err, physical, epoch, 0)
	out.What, out.Usable, out.Bytes = words[is], is == isEntry, len(raw)
	if err != nil {
		return out, nil
	}
	now := r.link.Clock.Reading()
	if out.Timed = now.Known; !now.Known {
		return out, nil
	}
	since := func(at int64) time.Duration { return time.Duration(at-now.Earliest) * time.Microsecond }
	if is == isEntry {
		out.Age, out.FreshFor, out.StaleFor = max(0, -since(f.LoadedAt)), since(f.FreshUntil), since(f.Expires)
	}
	if f.Lease != (Token{}) && f.leaseExpiry > now.Earliest {
		out.Loading, out.Writing = !f.Lease.writers(), f.Lease.writers()
	}
	return out, nil
}
