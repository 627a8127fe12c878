package store

import (
	"context"
	"time"

	"github.com/go-nearside/nearside/cache/internal/frame"
	"github.com/go-nearside/nearside/internal/servertime"
	"github.com/go-nearside/nearside/internal/transport"
)

var descriptions = [...]string{
	isEntry:       "an entry",
	isLease:       "a load",
	isWriting:     "a write",
	isInvalidated: "an entry invalidated by InvalidateAll",
	isDiscarded:   "an entry that was loaded before Redis lost data",
	isOrphan:      "an orphaned entry of another schema",
	isOtherType:   "an entry with a different value type",
	isOtherFields: "an entry of a release whose type has other fields",
	isOlder:       "an entry of an older Policy.Schema",
	isNewer:       "an entry of a newer release",
	isForeign:     "an entry that belongs to another key",
	isBroken:      "data that is not a cache entry",
}

func (s *redisStore) Inspect(ctx context.Context, r *Request) (out Description, err error) {
	r.Lookup = Lookup{compressor: &s.compressor}
	raw, err := s.redis.Read.Get(ctx, r.Physical)
	switch transport.Classify(err) {
	case transport.OK:
	case transport.Nil:
		return out, nil
	case transport.WrongType:
		return Description{What: descriptions[isBroken]}, nil
	default:
		return out, err
	}
	f := &r.frame
	err = s.parse(f, r.Physical, raw)
	is := s.discards.apply(f, s.judge(f, err, r.Physical, r.Epoch, 0))
	now := s.redis.Clock.Reading()
	out = Description{What: descriptions[is], Bytes: len(raw), Timed: err == nil && now.Known}
	if is == isEntry {
		r.State = StateFound
	}
	if is == isDiscarded {
		out.DiscardedVersion = f.Version
	}
	if !out.Timed {
		return out, nil
	}
	until := func(at servertime.Server) time.Duration { return at.Sub(now.Earliest) }
	if is == isEntry {
		out.Age = max(0, -until(f.LoadedAt))
		out.FreshFor = until(f.FreshUntil)
		out.StaleFor = until(f.Expires)
	}
	if f.Lease != (frame.Token{}) && f.LeaseExpiry > now.Earliest {
		out.Writing = f.Lease.IsWriter()
		out.Loading = !out.Writing
	}
	return out, nil
}
