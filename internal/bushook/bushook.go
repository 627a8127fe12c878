// Package bushook has the parts of an invalidation.Bus that only package cache needs. Its scripts publish a message together with
// the change that it announces.
package bushook

import (
	"time"

	"github.com/go-nearside/nearside/internal/merge"
	"github.com/go-nearside/nearside/internal/servertime"
)

// Bus is the internal side of an invalidation.Bus, which hook.Of returns.
type Bus interface {
	// Live is that of the public bus.
	Live() bool
	// Prepare assigns a sequence number to a message that invalidates some keys. The caller must call Done or Void. Until
	// then, heartbeats do not announce this or any later number, so subscribers cannot detect their loss.
	Prepare(name string, keys ...string) Message
	// PrepareAll is like Prepare for every key.
	PrepareAll(name string) Message
	// PrepareWake returns a hint to look at some keys again. It has no sequence number, so it may be lost without a gap.
	PrepareWake(name string, keys ...string) Message
	// Subscribe delivers the messages for a name to a handler until stop is called.
	Subscribe(name string, handler Handler) (stop func())
	// ObserveTime gives a clock the server's time from each further heartbeat.
	ObserveTime(*servertime.Clock)
}

// Handler is like invalidation.Handler, but also receives the detail of each invalidation: a number that its publisher may
// have put at merge.DetailOffset.
type Handler struct {
	Inline bool
	Keys   func(keys []string, detail uint64)
	All    func(detail uint64)
	Wake   func(keys []string)
	Gap    func(cause string)
}

// Message is one that the caller publishes. The zero value is no message.
type Message struct {
	Channel, Payload string

	Outbox Outbox // nil if it has no sequence number
	Number uint64
	Via    Route
}

// Outbox tracks the messages of a bus that have sequence numbers.
type Outbox interface {
	// RouteFor returns the route for a message that is sent now, to one of a number of buffers. See merge.Buffer for the tag.
	RouteFor(tag string, buffers int) Route
	// Finish implements Message.Done and, with void, Message.Void.
	Finish(number uint64, via Route, void bool)
}

// Route is the way of a message through a buffer. The zero value means that it is published directly.
type Route struct {
	Buffer string
	Window time.Duration
}

// AtOnce returns the route of a message that follows those in the buffer without delay.
func (r Route) AtOnce() Route { return Route{Buffer: r.Buffer} }

// Route returns the argument that a script takes in place of Channel, which merges the message with others if the fleet is
// large and busy. On a cluster, tag selects a slot on the node of the script, and nodes is the number of primaries.
func (m *Message) Route(tag string, nodes int) string {
	if m.Outbox != nil {
		m.Via = m.Outbox.RouteFor(tag, max(1, nodes))
	}
	if m.Via.Buffer == "" {
		return m.Channel
	}
	return merge.Route(m.Channel, m.Via.Buffer, m.Via.Window)
}

// Done records that the message may have been published. If it was not, subscribers detect a gap.
func (m *Message) Done() { m.finish(false) }

// Void records that the message is unpublished and unnecessary, so that subscribers skip its sequence number.
func (m *Message) Void() { m.finish(true) }

func (m *Message) finish(void bool) {
	if m.Outbox != nil {
		m.Outbox.Finish(m.Number, m.Via, void)
	}
}
