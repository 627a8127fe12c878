package store

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/go-nearside/nearside/cache/internal/keys"
	"github.com/go-nearside/nearside/internal/servertime"
	"github.com/go-nearside/nearside/internal/transport"
)

// A marker is an empty key that exists for ReplicaLag after an invalidation, like the remote markers
// in "Scaling Memcache at Facebook" (NSDI 2013). It is written before the entry is deleted and read
// after the lease is taken, so a load either sees the marker or loses its lease. The marker of the
// epoch key applies to the whole cache. Tags need none, because their numbers are server times.

// lagMarkers writes and reads the markers of one cache.
type lagMarkers struct {
	redis  *Redis
	layout *keys.Layout
	lag    time.Duration // 0 or less if the cache uses no markers
}

// write writes the markers of one batch of keys, if the cache uses markers. It returns a result per
// key, or the error of the round trip.
func (m *lagMarkers) write(ctx context.Context, send Sender, physical []string) (perKey []error, err error) {
	perKey = make([]error, len(physical))
	if m.lag <= 0 {
		return perKey, nil
	}
	commands := make([]*transport.Command, len(physical))
	for i, key := range physical {
		commands[i] = transport.NewCommand(ctx, "set", m.layout.MarkerKey(key), "", "px", transport.Millis(m.lag))
	}
	if _, err := m.redis.send(ctx, send, commands, nil); err != nil {
		return nil, err
	}
	for i, c := range commands {
		if err := c.Err(); err != nil {
			perKey[i] = err
			m.redis.CountError(err, "set")
		}
	}
	return perKey, nil
}

// writeFor writes the markers of written values, which may be evicted before the replica has them.
func (m *lagMarkers) writeFor(ctx context.Context, fills []*Fill) error {
	if m.lag <= 0 {
		return nil
	}
	for batch := range slices.Chunk(fills, transport.MaxBatch) {
		physical := make([]string, len(batch))
		for i, f := range batch {
			physical[i] = f.Request.Physical
		}
		perKey, err := m.write(ctx, m.redis.Write.Do, physical)
		if err := cmp.Or(err, cmp.Or(perKey...)); err != nil {
			return err
		}
	}
	return nil
}

func (m *lagMarkers) LagEnds(ctx context.Context, physical []string) []servertime.Client {
	physical = append([]string{m.layout.EpochKey}, physical...)
	until := slices.Repeat([]servertime.Client{m.redis.Clock.Now().Add(m.lag)}, len(physical))
	transport.InBatches(len(physical), func(from, to int) error {
		commands := make([]*transport.Command, 0, to-from)
		for _, key := range physical[from:to] {
			commands = append(commands, transport.NewCommand(ctx, "pttl", m.layout.MarkerKey(key)))
		}
		sent, err := m.redis.send(ctx, m.redis.Read.Do, commands, nil)
		if err != nil {
			return err
		}
		for i, c := range commands {
			switch left, err := c.Int64(); {
			case err != nil:
				m.redis.CountError(err, "pttl")
			case left < 0:
				until[from+i] = 0
			default:
				until[from+i] = sent.Add(time.Duration(left) * time.Millisecond)
			}
		}
		return nil
	})
	for i := range until {
		until[i] = max(until[i], until[0])
	}
	return until[1:]
}

func (g *redisTags) LagEnds(ctx context.Context, seen uint64, hashes []uint64, lag time.Duration, began servertime.Client) (byTag map[uint64]servertime.Client, all servertime.Client) {
	byTag = map[uint64]servertime.Client{}
	transport.InBatches(max(1, len(hashes)), func(from, to int) error {
		sent := g.redis.Clock.Now()
		found, err := g.Lookup(ctx, seen, hashes[from:min(to, len(hashes))])
		if err != nil {
			all = began.Add(lag)
			return err
		}
		received := g.redis.Clock.Now()
		until := func(number uint64) servertime.Client {
			left := lag - max(0, found.serverTime.Sub(TimeOf(number)))
			if received.Add(left) <= began {
				return 0
			}
			return max(1, sent.Add(left))
		}
		all = max(all, until(found.Floor))
		for hash, number := range found.Tags {
			byTag[hash] = until(number)
		}
		return nil
	})
	return byTag, all
}
