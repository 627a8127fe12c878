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
	if channel == b.countChannel {
		b.receivedCount(payload)
		return
	}
	m, ok := b.parse(payload)
	switch {
	case !ok:
	case m.kind == beatMessage:
		if m.from == b.id && channel == b.beatChannel {
			b.receivedBeat(b.opened.Add(time.Duration(m.first)))
		}
	case m.kind == wakeMessage: // including this bus's own, since the waiter may be in this process
		b.dispatch(event{kind: m.kind, keys: m.keys}, b.handlers.named(m.name))
	case m.kind == mergedMessage: // on the channel for heartbeats too, while Redis refuses writes
		b.receivedMerged(m.merged, time.Now())
	case channel == b.channel:
		now := time.Now()
		b.pacer.observe(1, now.Sub(b.opened))
		b.apply(&m, now)
	}
}

// receivedCount records the result of a count; see beat.lua. Each is preceded by an empty message.
func (b *Bus) receivedCount(payload string) {
	var subscribers int64
	if _, err := fmt.Sscan(payload, &subscribers); err == nil {
		b.pacer.counted(subscribers, !b.mergeDenied.Load())
	}
}

// parse decodes a message, or records that it is unreadable.
func (b *Bus) parse(payload string) (m message, ok bool) {
	m, err := parseMessage(payload)
	switch {
	case err == nil:
		return m, true
	case errors.Is(err, errNewerMessage):
		b.unreadable = CauseNewer
	case errors.Is(err, errBrokenMessage):
		b.unreadable = CauseBroken
	default:
		b.mu.Lock()
		b.health.Malformed++
		b.mu.Unlock()
	}
	return m, false
}

// receivedMerged applies the messages in the body of a merged one.
func (b *Bus) receivedMerged(body string, now time.Time) {
	count := 0
	for body != "" {
		payload, rest, complete := cutText(body)
		if !complete {
			b.unreadable = CauseBroken
			break
		}
		if m, ok := b.parse(payload); ok {
			b.apply(&m, now)
		}
		body = rest
		count++
	}
	b.pacer.observe(count, now.Sub(b.opened))
}

// apply handles an invalidation, or a message about sequence numbers.
func (b *Bus) apply(m *message, now time.Time) {
	own := m.from == b.id
	invalidates := m.kind == keysMessage || m.kind == allMessage
	switch {
	case own && invalidates:
		b.held.remove(m.number)
	case own && m.kind == lastMessage:
		b.heldAnnouncement.Store(0)
	case own:
	case invalidates:
		b.dispatch(event{kind: m.kind, keys: m.keys, detail: m.first}, b.handlers.named(m.name))
		b.invalidations.Add(1) // after the inline handlers, so that a counted message has taken effect
		b.recordSequence(m.from, m.number, now)
	case m.kind == skipMessage:
		for _, number := range m.numbers {
			b.recordSequence(m.from, number, now)
		}
	case m.kind == lastMessage:
		if b.in.missing(m, now) {
			b.gap(CauseMissing)
		}
	}
}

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
