package invalidation

import (
	"sync/atomic"
	"time"

	"github.com/go-nearside/nearside/internal/merge"
)

// Every bus receives every message, so each knows how busy the channel is. While a large fleet has traffic, one heartbeat
// per interval counts the subscribers for all. From these two, a bus decides alone whether its messages are merged.

const (
	// minFleet is the number of subscribers from which messages are merged.
	minFleet = 20
	// countInterval is the shortest time between two counts of the subscribers.
	countInterval = 500 * time.Millisecond
	// windowPerSubscriber limits the writes of Redis to about 5,000 a second, until the window is at its maximum.
	windowPerSubscriber = 200 * time.Microsecond
	// The channel is busy above this number of messages per window.
	busyMessages = 2
	// busyDelay is how much of that traffic it takes to start merging, and how long merging continues after it.
	busyDelay = 250 * time.Millisecond
)

// pacer chooses the window for which Redis holds the messages of a bus. Times are measured from the opening of the bus.
type pacer struct {
	maxWindow time.Duration
	drainFor  time.Duration // after which heartbeats have published every buffer

	large      atomic.Bool  // there were minFleet subscribers at the last count or announcement
	heard      atomic.Bool  // a message has arrived since the last heartbeat
	fleet      atomic.Int64 // the subscribers, or 0 if the ACL does not allow merging
	busyUntil  atomic.Int64 // a leaky bucket, which each message advances
	drainUntil atomic.Int64
}

func newPacer(heartbeat time.Duration) *pacer {
	// A message must arrive well before its announcement, which follows after a heartbeat.
	return &pacer{maxWindow: min(merge.MaxWindow, heartbeat/10), drainFor: 2 * heartbeat}
}

// wantsCount reports whether the next heartbeat should count the subscribers, unless another bus has just done so.
func (p *pacer) wantsCount() bool {
	heard := p.heard.Swap(false)
	return heard && p.large.Load()
}

// counted records the number of subscribers.
func (p *pacer) counted(subscribers int64, mayMerge bool) {
	p.large.Store(subscribers >= minFleet)
	if !mayMerge {
		subscribers = 0
	}
	p.fleet.Store(subscribers)
}

// windowFor returns the window for a busy channel with a number of buffers, or 0 if the fleet cannot or need not merge.
func (p *pacer) windowFor(buffers int) time.Duration {
	fleet := p.fleet.Load()
	if fleet < minFleet {
		return 0
	}
	return min(time.Duration(fleet)*time.Duration(buffers)*windowPerSubscriber, p.maxWindow)
}

// observe counts messages that have arrived. Only the receiving goroutine calls it.
func (p *pacer) observe(messages int, now time.Duration) {
	p.heard.Store(true)
	window := p.windowFor(1)
	if window == 0 {
		return
	}
	until := max(time.Duration(p.busyUntil.Load()), now-busyDelay)
	until = min(until+time.Duration(messages)*window/busyMessages, now+busyDelay)
	if until > now {
		p.drainUntil.Store(int64(until + p.drainFor))
	}
	p.busyUntil.Store(int64(until))
}

// window returns the window for a message that is sent now. buffered reports whether it must pass through a buffer. That is
// also true for a while after merging has ended, with a window of 0, so that the message does not overtake earlier ones.
func (p *pacer) window(buffers int, now time.Duration) (window time.Duration, buffered bool) {
	if now < time.Duration(p.busyUntil.Load()) {
		return p.windowFor(buffers), true
	}
	return 0, now < time.Duration(p.drainUntil.Load())
}
