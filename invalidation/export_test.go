package invalidation

import (
	"math"
	"time"
)

// Forge returns an announcement from another publisher for messages that were never sent.
func Forge() string {
	m := message{kind: lastMessage, from: newPublisher(), number: 3, first: 1}
	return string(m.append(nil))
}

// Channel returns the channel that all buses of a namespace share.
func (b *Bus) Channel() string { return b.channel }

const ClusterTransit = clusterTransit

// Shrink makes the bus take its fleet for one that is too small to merge.
func (b *Bus) Shrink() { b.pacer.counted(1, true) }

// CountChannel returns the channel on which the subscribers are counted.
func (b *Bus) CountChannel() string { return b.countChannel }

// MakeBusy makes the bus behave as if its channel were busy, at least until it receives a message.
func (b *Bus) MakeBusy() { b.pacer.busyUntil.Store(math.MaxInt64 / 2) }

// Window returns the window of a message that is sent now.
func (b *Bus) Window() time.Duration { return b.routeFor("", 1).Window }

// Fleet returns the number of subscribers as of the last count, or 0 if messages may not be merged.
func (b *Bus) Fleet() int { return int(b.pacer.fleet.Load()) }

// RequestCount makes the next heartbeat count the subscribers, unless another one has just done so.
func (b *Bus) RequestCount() {
	b.pacer.large.Store(true)
	b.pacer.heard.Store(true)
}

// AnnounceNow does the work of one announcement interval.
func (b *Bus) AnnounceNow() { b.sendAnnouncement(b.out.announce(), b.announcementRoute()) }

// BeatNow sends a heartbeat, and returns after its reply.
func (b *Bus) BeatNow() { b.sendBeat() }

// MessageOfAnother returns the first message of a new publisher.
func MessageOfAnother(name string, keys ...string) string {
	m := message{kind: keysMessage, from: newPublisher(), number: 1, name: name, keys: keys}
	return m.text()
}
