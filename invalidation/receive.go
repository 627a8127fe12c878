package invalidation

import (
	"errors"
	"fmt"
	"time"
)

// The subscription loop calls lost, subscribed and received sequentially.

func (b *Bus) lost(cause string, err error) {
	b.mu.Lock()
	switch {
	case cause == CauseSilence || cause == CauseUnconfirmed:
		if b.health.Problem == nil { // an earlier error is more specific
			b.health.Problem = err
		}
		b.mu.Unlock()
	default:
		b.earlyCloses++
		b.mu.Unlock()
		b.problem(fmt.Errorf("invalidation: subscribe: %w", err))
	}
	if b.setLive(false) { // if the bus was not live, handlers have already received a gap
		if cause == CauseNewServer {
			b.replaced.Store(false)
		}
		if cause == CauseSilence && b.anonymous.Load() {
			b.calls.Renew() // only some connections may have moved to a new server, which nothing else would reveal
		}
		b.gap(cause)
	}
}

func (b *Bus) subscribed() {
	if b.replaced.Swap(false) || b.subscribedBefore && b.anonymous.Load() {
		b.gap(CauseNewServer)
	}
	b.in = newInbox(b.config.Heartbeat)
	if b.oneServer && !b.subscribedBefore {
		// A message is announced within two heartbeats. A gap for it would discard the warm-up of a new process.
		b.in.joining = time.Now().Add(5 * b.config.Heartbeat / 2)
	}
	b.subscribedBefore = true
	b.untested.Store(true)
	b.requestBeat() // the bus becomes live when the first heartbeat returns
}

func (b *Bus) received(channel, payload string) {
	m, err := parseMessage(payload)
	switch {
	case errors.Is(err, errNewerMessage):
		b.unreadable = CauseNewer
		return
	case errors.Is(err, errBrokenMessage):
		b.unreadable = CauseBroken
		return
	case err != nil:
		b.mu.Lock()
		b.health.Malformed++
		b.mu.Unlock()
		return
	case m.kind == wakeMessage: // including this bus's own, since the waiter may be in this process
		b.dispatch(event{kind: m.kind, keys: m.keys}, m.isFor)
		return
	case m.from == b.id:
		if m.kind == beatMessage && channel == b.beatChannel {
			b.receivedBeat(b.opened.Add(time.Duration(m.first)))
		}
		return
	case channel != b.channel:
		return
	}
	now := time.Now()
	switch m.kind {
	case keysMessage, allMessage:
		b.dispatch(event{kind: m.kind, keys: m.keys, detail: m.first}, m.isFor)
		b.mu.Lock()
		b.health.Received++ // after the inline handlers, so that a counted message has taken effect
		b.mu.Unlock()
		b.recordSequence(m.from, m.number, now)
	case skipMessage:
		for _, number := range m.numbers {
			b.recordSequence(m.from, number, now)
		}
	case lastMessage:
		if b.in.missing(&m, now) {
			b.gap(CauseMissing)
		}
	}
}

// isFor reports whether a message is for a subscription.
func (m *message) isFor(s *subscription) bool { return s.name == m.name }

// recordSequence records the sequence number of a received message.
func (b *Bus) recordSequence(from publisher, number uint64, now time.Time) {
	if !b.in.receive(from, number, now) {
		b.in = newInbox(b.config.Heartbeat)
		b.gap(CauseOverflow)
	}
}

// receivedBeat records a returned heartbeat. It proves delivery only up to the time it was sent.
func (b *Bus) receivedBeat(sent time.Time) {
	b.loop.Beat(sent)
	b.lastBeatSent.Store(max(b.lastBeatSent.Load(), int64(sent.Sub(b.opened))))
	now := time.Now()
	if lag := now.Sub(sent); lag < b.config.Silence && !b.live.Load() && !b.wrongDatabase.Load() {
		if b.replaced.Swap(false) { // see followSubscription
			b.gap(CauseNewServer)
		}
		b.gap(CauseSubscribed)
		b.setLive(true)
	}
	if b.unreadable != "" { // at most one gap per heartbeat for unreadable messages
		b.gap(b.unreadable)
		b.unreadable = ""
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.earlyCloses = 0
	b.outage.Recover()
	b.health.Problem = nil
	b.health.LastBeat = now
	b.health.Lag = now.Sub(sent)
}
