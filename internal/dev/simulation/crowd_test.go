package simulation

import (
	"slices"
	"strings"
	"time"

	"github.com/go-nearside/nearside/internal/merge"
)

// With config.Crowded, the server adds a crowd of processes that exist only in its replies. They publish a burst after each
// heartbeat, so merging keeps starting and ending. They never publish a buffer.

const crowdSize = 1000

// crowdBurst is a merged message whose parts skip no sequence numbers, and so have no other effect than their number.
var crowdBurst = "\x9fNB1m" + strings.Repeat("0", 24) + strings.Repeat("\x00\x00\x00\x1d\x9fNB1v"+strings.Repeat("\x00", 24), 100)

// involveCrowd follows a message on a channel, and returns its receivers in the crowd.
func (s *redisServer) involveCrowd(channel string) (receivers int) {
	if !s.w.config.Crowded {
		return 0
	}
	shared, suffix, _ := strings.Cut(channel, "}")
	if suffix == "" || suffix == ":merging" {
		return crowdSize
	}
	s.publish(shared+"}", crowdBurst)
	return 0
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
