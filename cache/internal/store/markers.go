package store

import (
	"context"
	"slices"
	"time"

	"github.com/go-nearside/nearside/internal/transport"
)

// A marker is an empty key that exists for ReplicaLag after an invalidation, like the remote markers
// in "Scaling Memcache at Facebook" (NSDI 2013). It is written before the entry is deleted and read
// after the lease is taken, so a load either sees the marker or loses its lease. The marker of the
// epoch key applies to the whole cache. Tags need none, because their numbers are server times.

// Mark writes the markers of one batch of keys, if the cache uses markers. It returns a result per
// key, or the error of the round trip.
func (r *Tier) Mark(ctx context.Context, do Sender, physical []string) (perKey []error, err error) {
	perKey = make([]error, len(physical))
	if r.ReplicaLag <= 0 {
		return perKey, nil
	}
	if r.link.Offline != nil {
		r.link.Offline.mark(physical, r.link.Clock.Now(), r.ReplicaLag)
		return perKey, nil
	}
	commands := make([]*transport.Command, len(physical))
	for i, key := range physical {
		commands[i] = transport.NewCommand(ctx, "set", r.MarkerKey(key), "", "px", transport.Millis(r.ReplicaLag))
	}
	if _, err := r.link.send(ctx, do, commands, nil); err != nil {
		return nil, err
	}
	for i, c := range commands {
		if perKey[i] = c.Err(); c.Err() != nil {
			r.link.CountError(c.Err(), "set")
		}
	}
	return perKey, nil
}

// MarkedUntil returns when each key's marker expires on the client's clock, or 0 if it has none. A
// marker that cannot be read counts as new.
func (r *Tier) MarkedUntil(ctx context.Context, physical []string) []int64 {
	now, lag := r.link.Clock.Now(), int64(r.ReplicaLag)
	until := slices.Repeat([]int64{now + lag}, len(physical))
	if r.link.Offline != nil {
		for i, key := range physical {
			until[i] = r.link.Offline.markedUntil(key, now)
		}
		return until
	}
	transport.InBatches(len(physical), func(from, to int) error {
		commands := make([]*transport.Command, 0, to-from)
		for _, key := range physical[from:to] {
			commands = append(commands, transport.NewCommand(ctx, "pttl", r.MarkerKey(key)))
		}
		sent, err := r.link.send(ctx, r.link.Read.Do, commands, nil)
		if err != nil {
			return err
		}
		for i, c := range commands {
			switch left, err := c.Int64(); {
			case err != nil:
				r.link.CountError(err, "pttl")
			case left < 0:
				until[from+i] = 0
			default:
				until[from+i] = sent + left*int64(time.Millisecond)
			}
		}
		return nil
	})
	return until
}

// MarkedUntil is like Tier.MarkedUntil for tags, as of the time at which a load began. It also returns
// the result that applies to all tags.
func (g *Tags) MarkedUntil(ctx context.Context, seen uint64, hashes []uint64, lag time.Duration, began int64) (byTag map[uint64]int64, all int64) {
	if offline := g.Link.Offline; offline != nil {
		return offline.tagsMarkedUntil(hashes, lag, began)
	}
	byTag = map[uint64]int64{}
	transport.InBatches(max(1, len(hashes)), func(from, to int) error {
		sent := g.Link.Clock.Now()
		found, err := g.Lookup(ctx, seen, hashes[from:min(to, len(hashes))])
		if err != nil {
			all = began + int64(lag)
			return err
		}
		received := g.Link.Clock.Now()
		until := func(number uint64) int64 {
			left := int64(lag) - max(0, found.serverTime-int64(number))*int64(time.Microsecond)
			if received+left <= began {
				return 0
			}
			return max(1, sent+left)
		}
		all = max(all, until(found.Floor))
		for hash, number := range found.Tags {
			byTag[hash] = until(number)
		}
		return nil
	})
	return byTag, all
}
