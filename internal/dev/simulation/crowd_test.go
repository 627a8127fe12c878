package simulation

import (
	"slices"
	"strings"
	"time"

	"github.com/alicebob/miniredis/v2/server"

	"github.com/go-nearside/nearside/internal/merge"
)

// With config.Crowded, the server adds a crowd of processes that exist only in its replies. They publish a burst whenever a
// heartbeat counts them, so merging keeps starting and ending. They never publish a buffer.

const crowdSize = 1000

// crowdBurst is a merged message whose parts skip no sequence numbers, and so have no other effect than their number.
var crowdBurst = "\x9fNB1m" + strings.Repeat("0", 24) + strings.Repeat("\x00\x00\x00\x1d\x9fNB1v"+strings.Repeat("\x00", 24), 100)

// countSubscribers implements PUBSUB NUMSUB.
func (s *redisServer) countSubscribers(reply *server.Peer, channels []string) {
	reply.WriteLen(2 * len(channels))
	for _, channel := range channels {
		n := 0
		if s.w.config.Crowded {
			n = crowdSize
		}
		for _, c := range s.conns {
			if slices.Contains(c.channels, channel) {
				n++
			}
		}
		reply.WriteBulk(channel)
		reply.WriteInt(n)
	}
	if s.w.config.Crowded {
		s.publish(channels[0], crowdBurst)
	}
}

// delivery returns how long the message of a call can take from Redis to a connected process.
func (k *checker) delivery(c *call) time.Duration {
	if !k.config.Crowded {
		return k.config.MaxDelay
	}
	// The publisher's timer may just have been set for an earlier message.
	byPublisher := min(merge.MaxWindow, k.config.Heartbeat/10)*3/2 + fillTrips*k.config.roundTrip()
	published := span{c.start, min(everything, c.end+byPublisher)}
	if k.connected(c.process, published) && c.process.life.end > published.end && !k.bufferLost(published) {
		return byPublisher
	}
	return 3 * k.config.Heartbeat
}

// bufferLost reports whether a fault may have removed the buffer, which subscribers notice only as a gap.
func (k *checker) bufferLost(during span) bool {
	return slices.ContainsFunc(k.faults, func(f *step) bool { return f.is(flush, evict) && during.start <= f.at && f.at <= during.end })
}
