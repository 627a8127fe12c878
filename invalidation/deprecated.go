package invalidation

import "github.com/go-nearside/nearside/internal/bushook"

// Outgoing is a message that the caller publishes, typically in the script that makes the change.
//
// Deprecated: Use [Bus.Publish].
type Outgoing struct {
	Channel, Payload string

	message bushook.Message
}

func outgoing(m bushook.Message) Outgoing { return Outgoing{m.Channel, m.Payload, m} }

// Prepare assigns a sequence number to a message. The caller must call Done or Void. Until then,
// heartbeats do not announce this or any later number, so subscribers cannot detect their loss.
//
// Deprecated: Use [Bus.Publish].
func (b *Bus) Prepare(name string, keys ...string) Outgoing {
	return outgoing(inside{b}.Prepare(name, keys...))
}

// PrepareAll is like Prepare for a message to Handler.All.
//
// Deprecated: Use [Bus.PublishAll].
func (b *Bus) PrepareAll(name string) Outgoing { return outgoing(inside{b}.PrepareAll(name)) }

// PrepareWake returns a message for Handler.Wake. It has no sequence number, so publishing it is
// optional.
//
// Deprecated: Use a Redis channel of your own for hints.
func (b *Bus) PrepareWake(name string, keys ...string) Outgoing {
	return outgoing(inside{b}.PrepareWake(name, keys...))
}

// Route returns the argument that the library's own scripts take in place of Channel.
//
// Deprecated: Use [Bus.Publish], which merges messages in a large and busy fleet.
func (o *Outgoing) Route(tag string, nodes int) string {
	o.message.Channel = o.Channel
	return o.message.Route(tag, nodes)
}

// Done records that the message may have been published. If it was not, subscribers detect a gap.
func (o Outgoing) Done() { o.message.Done() }

// Void records that the message is unpublished and unnecessary, so that subscribers skip its sequence number.
func (o Outgoing) Void() { o.message.Void() }
