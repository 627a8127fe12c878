package invalidation

import (
	"slices"
	"sync"
)

// outbox assigns sequence numbers to this bus's messages, and decides which to announce.
type outbox struct {
	mu          sync.Mutex
	last        uint64              // the last number assigned; all fields are guarded by mu
	open        map[uint64]struct{} // assigned, and possibly still in transit to Redis
	skipped     []uint64            // never published, and not yet announced as skipped
	settledUpTo uint64              // complete as of one heartbeat ago; the delay gives messages time to arrive
	latest      uint64              // the last number announced
	first       uint64              // the first number since this bus was last idle
	again       bool                // latest must be announced once more
}

// announcement is the sequence state to publish.
type announcement struct {
	number, first uint64 // 0 if there is nothing to announce
	skipped       []uint64
}

func newOutbox() *outbox { return &outbox{open: map[uint64]struct{}{}, first: 1} }

// next assigns a sequence number.
func (o *outbox) next() uint64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.last++
	o.open[o.last] = struct{}{}
	return o.last
}

// done completes a message. Unless it is skipped, subscribers that did not receive it will detect a gap.
func (o *outbox) done(number uint64, skipped bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if _, ok := o.open[number]; !ok {
		return
	}
	delete(o.open, number)
	if skipped && len(o.skipped) < maxSkipped { // further ones cause a gap
		o.skipped = append(o.skipped, number)
	}
}

// maxSkipped bounds the skipped numbers that await an announcement.
const maxSkipped = 1000

// announce returns the announcement for this heartbeat. It is repeated until announced is called.
func (o *outbox) announce() (l announcement) {
	o.mu.Lock()
	defer o.mu.Unlock()
	complete := o.last
	for number := range o.open {
		complete = min(complete, number-1)
	}
	due := o.settledUpTo
	o.settledUpTo = complete
	l.skipped = slices.Clone(o.skipped)
	switch {
	case due > o.latest:
		l.number = due
		l.first = o.first
	case o.again:
		l.number = o.latest
		l.first = o.first
	case o.latest == o.last:
		o.first = o.last + 1
	}
	return l
}

// announceAll returns the final announcement, for Close.
func (o *outbox) announceAll() (l announcement) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.last > o.latest || o.again {
		l.number = o.last
		l.first = o.first
	}
	l.skipped = slices.Clone(o.skipped)
	return l
}

// announced records that an announcement was published.
func (o *outbox) announced(l announcement) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.again = l.number > o.latest
	o.latest = max(o.latest, l.number)
	o.skipped = slices.DeleteFunc(o.skipped, func(n uint64) bool { return slices.Contains(l.skipped, n) })
}
