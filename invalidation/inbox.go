package invalidation

import (
	"maps"
	"time"
)

// inbox tracks the sequence numbers received from other publishers. It is owned by the receiving goroutine.
type inbox struct {
	from       map[publisher]*sequence
	graceUntil time.Time // until then, announcements cover only messages sent before the subscription
	// Until joining, a publisher's numbers below the first one received count as sent before the subscription.
	// It is set only for a single server, which delivers every later message.
	joining time.Time
}

// sequence is the receive state for one publisher.
type sequence struct {
	known  bool                // whether base is known yet
	base   uint64              // all numbers up to this were received or reported missing
	above  map[uint64]struct{} // the numbers received above base
	when   time.Time
	lowest uint64 // the lowest number received, or 0
}

const (
	maxPublishers = 4096
	maxAbove      = 1 << 16
	idlePublisher = 10 * time.Minute
)

// newInbox returns the inbox for a new subscription. Announcements lag by one heartbeat, so those in the
// first interval refer to messages sent before it.
func newInbox(heartbeat time.Duration) *inbox {
	return &inbox{from: map[publisher]*sequence{}, graceUntil: time.Now().Add(heartbeat)}
}

// sequenceOf returns the state for a publisher, or nil if there are too many to track.
func (i *inbox) sequenceOf(p publisher, now time.Time) *sequence {
	h := i.from[p]
	if h == nil {
		if len(i.from) >= maxPublishers {
			for q, old := range i.from {
				if now.Sub(old.when) > idlePublisher {
					delete(i.from, q)
				}
			}
		}
		if len(i.from) >= maxPublishers {
			return nil
		}
		h = &sequence{above: map[uint64]struct{}{}}
		i.from[p] = h
	}
	h.when = now
	return h
}

// receive records a sequence number. It reports false if the tracking limits are exceeded.
func (i *inbox) receive(from publisher, number uint64, now time.Time) bool {
	h := i.sequenceOf(from, now)
	if h == nil || len(h.above) >= maxAbove {
		return false
	}
	if h.lowest == 0 || number < h.lowest {
		h.lowest = number
	}
	switch {
	case h.known && number == h.base+1:
		h.base++
		h.absorb()
	case !h.known || number > h.base:
		h.above[number] = struct{}{}
	}
	return true
}

// absorb moves the base past the numbers that arrived early, so that later ones need no map.
func (h *sequence) absorb() {
	for len(h.above) > 0 {
		if _, ok := h.above[h.base+1]; !ok {
			return
		}
		h.base++
		delete(h.above, h.base)
	}
}

// missing processes an announcement, and reports whether any number up to it was not received.
func (i *inbox) missing(m *message, now time.Time) bool {
	h := i.sequenceOf(m.from, now)
	if h == nil {
		return true
	}
	if !h.known {
		h.known = true
		h.skipTo(max(m.first, 1) - 1)
		if now.Before(i.graceUntil) {
			h.skipTo(m.number)
		}
	}
	if now.Before(i.joining) {
		h.skipTo(min(m.number, h.lowest-1)) // wraps around if none was received
	}
	h.absorb()
	missing := h.base < m.number
	if missing {
		h.skipTo(m.number)
	}
	return missing
}

// skipTo raises the base to a number, whether or not all below it were received.
func (h *sequence) skipTo(base uint64) {
	h.base = max(h.base, base)
	maps.DeleteFunc(h.above, func(number uint64, _ struct{}) bool { return number <= h.base })
	h.absorb()
}
