package invalidation

import (
	"errors"
	"fmt"
	"time"
)

// lost, subscribed and received are called by the loop, one at a time.

func (b *Bus) lost(cause string, err error) {
	b.unheard.Store(cause == CauseSilence && !b.live.Load())
	b.mu.Lock()
	switch {
	case cause == CauseSilence || cause == CauseUnconfirmed:
		if b.health.Problem == nil { // else that says more
			b.health.Problem = err
		}
		b.mu.Unlock()
	default:
		b.closedInRow++
		b.mu.Unlock()
		b.problem(fmt.Errorf("invalidation: subscribe: %w", err))
	}
	if b.setLive(false) { // else nobody was told since the last gap that anything would be heard
		if cause == CauseNewServer {
			b.replaced.Store(false)
		}
		b.gap(cause)
	}
}

func (b *Bus) subscribed() {
	if b.replaced.Swap(false) || b.subscribedBefore && b.anonymous.Load() {
		b.gap(CauseNewServer)
	}
	if b.in = newInbox(b.config.Heartbeat); b.oneServer && !b.subscribedBefore {
		// A message is announced within two heartbeats. A gap for it would discard the warm-up of a new process.
		b.in.joining = time.Now().Add(5 * b.config.Heartbeat / 2)
	}
	b.subscribedBefore = true
	select {
	case b.beatNow <- struct{}{}: // the first heartbeat will tell whether anything comes
	default:
	}
}

func (b *Bus) received(channel, payload string) {
	m, err := parseMessage(payload)
	switch {
	case errors.Is(err, errNewerMessage):
		b.unread = CauseNewer
		return
	case errors.Is(err, errBrokenMessage):
		b.unread = CauseBroken
		return
	case err != nil:
		b.mu.Lock()
		b.health.Malformed++
		b.mu.Unlock()
		return
	case m.kind == wakeMessage: // its own, too: the waiter may be another goroutine of this process
		b.hand(event{kind: m.kind, keys: m.keys}, m.isFor)
		return
	case m.from == b.id:
		if m.kind == beatMessage && channel == b.own {
			b.heardBeat(b.opened.Add(time.Duration(m.first)))
		}
		return
	case channel != b.channel:
		return
	}
	now := time.Now()
	switch m.kind {
	case keysMessage, allMessage:
		b.mu.Lock()
		b.health.Received++
		b.mu.Unlock()
		b.hand(event{kind: m.kind, keys: m.keys}, m.isFor)
		b.came(m.from, m.number, now)
	case voidMessage:
		for _, number := range m.numbers {
			b.came(m.from, number, now)
		}
	case lastMessage:
		if b.in.missing(&m, now) {
			b.gap(CauseMissing)
		}
	}
}

// isFor reports whether a message is for a subscription.
func (m *message) isFor(s *subscription) bool { return s.name == m.name }

// came records the number of a message.
func (b *Bus) came(from publisher, number uint64, now time.Time) {
	if !b.in.receive(from, number, now) {
		b.in = newInbox(b.config.Heartbeat)
		b.gap(CauseOverflow)
	}
}

// heardBeat records that a heartbeat has come back. It says what was heard until it was sent, and
// nothing of later.
func (b *Bus) heardBeat(sent time.Time) {
	b.loop.Beat(sent)
	b.heard.Store(max(b.heard.Load(), int64(sent.Sub(b.opened))))
	now := time.Now()
	if lag := now.Sub(sent); lag < b.config.Silence && !b.live.Load() && !b.wrong.Load() {
		b.gap(CauseSubscribed)
		b.setLive(true)
	}
	if b.unread != "" { // one gap a heartbeat, however many messages could not be read
		b.gap(b.unread)
		b.unread = ""
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.closedInRow = 0
	b.outage.Recover()
	b.health.Problem = nil
	b.health.LastBeat, b.health.Lag = now, now.Sub(sent)
}
