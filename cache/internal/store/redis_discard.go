package store

import (
	"context"
	"time"

	"github.com/go-nearside/nearside/cache/internal/frame"
	"github.com/go-nearside/nearside/internal/retry"
	"github.com/go-nearside/nearside/internal/servertime"
	"github.com/go-nearside/nearside/internal/transport"
)

// A new epoch would also invalidate the values that exist only in the cache. To spare those, a discard is a time on the
// server's clock, before which loaded entries count as misses. Running processes get it from a message, and later ones
// from a key that they read along with the epoch: at first, and after each gap.

// DiscardName returns the bus name under which the discards of a cache are announced. No cache has such a name, and older
// releases ignore it.
func DiscardName(cache string) string { return "\x00discarded:" + cache }

// timeRetryInterval is the pause between attempts to read the server's time, without which no entry is served either.
const timeRetryInterval = 50 * time.Millisecond

func (s *redisStore) DiscardLoaded(ctx context.Context) (ok bool) {
	for {
		s.redis.learnTime(ctx)
		if now := s.redis.Clock.Reading(); now.Known {
			s.raiseDiscard(now.Earliest)
			s.queueDiscard()
			return true
		}
		if !retry.Sleep(s.redis.Closing, timeRetryInterval) {
			return false
		}
	}
}

// discardTTL does not depend on Policy.TTL, because the entries may be from a deployment with a longer one.
const discardTTL = 365 * 24 * time.Hour

// queueDiscard queues the record and the announcement of the latest discard.
func (s *redisStore) queueDiscard() {
	command := func(ctx context.Context) *transport.Command {
		before := s.discardedBefore.Load().Text()
		var m message
		if s.redis.Bus != nil {
			m = s.redis.wakeMessage(DiscardName(s.Name), before)
		}
		return discardScript.Command(ctx, s.DiscardKey(), before, transport.Millis(discardTTL), m.Channel, m.Payload)
	}
	s.redis.upkeep.Store(s.DiscardKey(), upkeep{UpkeepDiscard, command})
}

// ReceiveDiscard counts a discard as news even if its record was read first, because a concurrent read may have missed that.
func (s *redisStore) ReceiveDiscard(text string) (changed bool) {
	before, _ := parseTime(text, nil)
	s.raiseDiscard(before)
	previous := s.announcedDiscard.Swap(before)
	return previous != before
}

// parseTime is parseEpoch for the time of a discard.
func parseTime(text string, err error) (_ servertime.Server, answered bool) {
	number, answered := parseEpoch(text, err)
	return servertime.Server(number), answered
}

// raiseDiscard ignores a discard that precedes the known one. A process that was cut off may repeat one.
func (s *redisStore) raiseDiscard(before servertime.Server) {
	for {
		known := s.discardedBefore.Load()
		if before == known || before <= s.DiscardedBefore() {
			return
		}
		if s.discardedBefore.CompareAndSwap(known, before) {
			return
		}
	}
}

// NoteGap makes each store read its record again, because an announcement may have been lost.
func (r *Redis) NoteGap() { r.gaps.Add(1) }

// busPeriod numbers the periods between gaps, from 1.
func (r *Redis) busPeriod() uint64 { return r.gaps.Load() + 1 }

// learnDiscard handles the reply to a GET of the record, which was sent in a busPeriod.
func (s *redisStore) learnDiscard(reply *transport.Read, period uint64) {
	before, answered := parseTime(reply.Value, reply.Err)
	if answered {
		s.raiseDiscard(before)
		s.discardReadIn.Store(period)
	}
}

// DiscardedBefore ignores a discard from the future. That was made before the server's clock was set back, and would also
// cover every new entry.
func (s *redisStore) DiscardedBefore() servertime.Server {
	before := s.discardedBefore.Load()
	if before == 0 {
		return 0
	}
	if now := s.redis.Clock.Reading(); now.Known && before > now.Latest {
		return 0
	}
	return before
}

// applyDiscard changes the verdict of an entry that a discard covers. The lease script must be told to replace that.
func (s *redisStore) applyDiscard(f *frame.Frame, is verdict) verdict {
	if is != isEntry || f.LoadedAt >= s.DiscardedBefore() {
		return is
	}
	mayBeOnlyCopy := Cutoff{Extent: Extent{Kind: OnlyLoaded}}.spares(f) || f.Added()
	if mayBeOnlyCopy {
		return is
	}
	return isDiscarded
}
