package invalidation

import "time"

// inbox knows which numbers of the other publishers came. It belongs to the goroutine that
// receives.
type inbox struct {
	from  map[publisher]*heard
	young time.Time // until then, the last number of a publisher covers what came before the subscription, and no more
	// Until joining, a publisher's numbers below the first one received count as sent before the subscription.
	// It is set only for a single server, which delivers every later message.
	joining time.Time
}

// heard is what came from one publisher.
type heard struct {
	known  bool                // whether base is known yet
	base   uint64              // all up to this came, or its lack was reported
	above  map[uint64]struct{} // what came above base
	when   time.Time
	lowest uint64 // the lowest number received, or 0
}

const (
	maxPublishers = 4096
	maxAbove      = 1 << 16
	idlePublisher = 10 * time.Minute
)

// newInbox begins with a subscription. A publisher tells of what is a heartbeat old: so in the
// first heartbeat it tells of what came before.
func newInbox(heartbeat time.Duration) *inbox {
	return &inbox{from: map[publisher]*heard{}, young: time.Now().Add(heartbeat)}
}

// of returns what came from a publisher, or nil if there are too many to follow.
func (i *inbox) of(p publisher, now time.Time) *heard {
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
		h = &heard{above: map[uint64]struct{}{}}
		i.from[p] = h
	}
	h.when = now
	return h
}

// receive records a numbered message. It reports false if that cannot be followed any more.
func (i *inbox) receive(from publisher, number uint64, now time.Time) bool {
	h := i.of(from, now)
	if h == nil || len(h.above) >= maxAbove {
		return false
	}
	if h.lowest == 0 || number < h.lowest {
		h.lowest = number
	}
	switch {
	case h.known && number == h.base+1:
		h.base++
	case !h.known || number > h.base:
		h.above[number] = struct{}{}
	}
	return true
}

// missing records the last number of a publisher, and reports whether one up to it is missing.
func (i *inbox) missing(m *message, now time.Time) bool {
	h := i.of(m.from, now)
	if h == nil {
		return true
	}
	if !h.known {
		h.known, h.base = true, max(m.first, 1)-1
		if now.Before(i.young) {
			h.base = max(h.base, m.number)
		}
		for number := range h.above {
			if number <= h.base {
				delete(h.above, number)
			}
		}
	}
	if now.Before(i.joining) {
		h.base = max(h.base, min(m.number, h.lowest-1)) // without any, the subtraction wraps around
	}
	missing := false
	for ; h.base < m.number; h.base++ {
		if _, ok := h.above[h.base+1]; !ok {
			h.base, missing = m.number, true
			break
		}
		delete(h.above, h.base+1)
	}
	if missing {
		for number := range h.above {
			if number <= h.base {
				delete(h.above, number)
			}
		}
	}
	return missing
}
