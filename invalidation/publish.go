package invalidation

import (
	"context"
	"fmt"

	"github.com/go-nearside/nearside/internal/merge"
	"github.com/go-nearside/nearside/internal/option"
	"github.com/go-nearside/nearside/internal/transport"
)

// Publish notifies other processes that keys under a name have changed. Call it after the change. In a
// large and busy fleet, it returns once Redis holds the message; see "Merged messages" in the package comment.
// After an error, the message may still have been delivered. Keys are split into messages of at most
// 64 KiB, and a larger key is rejected.
func (b *Bus) Publish(ctx context.Context, name string, keys ...string) error {
	select {
	case <-b.stop:
		return fmt.Errorf("invalidation: publish %s: %w", option.Quote(name), ErrClosed)
	default:
	}
	for len(keys) > 0 {
		n := 0
		size := headerBytes + 4 + len(name)
		for n < len(keys) && size+4+len(keys[n]) <= maxMessageBytes {
			size += 4 + len(keys[n])
			n++
		}
		if n == 0 {
			return fmt.Errorf("invalidation: publish %s: key of %d bytes exceeds the limit of %d", option.Quote(name), len(keys[0]), maxMessageBytes-size-4)
		}
		if err := ctx.Err(); err != nil {
			return fmt.Errorf("invalidation: publish %s: %w", option.Quote(name), err)
		}
		if err := b.publish(ctx, name, b.Prepare(name, keys[:n]...)); err != nil {
			return err
		}
		keys = keys[n:]
	}
	return nil
}

// PublishAll notifies other processes that every key under a name has changed.
func (b *Bus) PublishAll(ctx context.Context, name string) error {
	select {
	case <-b.stop:
		return fmt.Errorf("invalidation: publish %s: %w", option.Quote(name), ErrClosed)
	default:
	}
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("invalidation: publish %s: %w", option.Quote(name), err)
	}
	return b.publish(ctx, name, b.PrepareAll(name))
}

func (b *Bus) publish(ctx context.Context, name string, out Outgoing) error {
	out.route = b.routeFor("", 1)
	err := b.run(ctx, b.commandVia(ctx, out.route, out.Payload))
	out.Done()
	if err != nil {
		return fmt.Errorf("invalidation: publish %s: %w", option.Quote(name), err)
	}
	return nil
}

// run sends a command, and returns the error of its round trip or its own.
func (b *Bus) run(ctx context.Context, c *transport.Command) error {
	if err := b.calls.Do(ctx, c); err != nil {
		return err
	}
	return c.Err()
}

// Outgoing is a message that the caller publishes, typically in the script that makes the change.
//
// Deprecated: only package cache needs it. Use [Bus.Publish].
type Outgoing struct {
	Channel, Payload string

	bus    *Bus // nil if the message has no sequence number
	number uint64
	route  route
}

// Prepare assigns a sequence number to a message. The caller must call Done or Void. Until then,
// heartbeats do not announce this or any later number, so subscribers cannot detect their loss.
//
// Deprecated: only package cache needs it. Use [Bus.Publish].
func (b *Bus) Prepare(name string, keys ...string) Outgoing {
	m := message{kind: keysMessage, from: b.id, number: b.out.next(), name: name, keys: keys}
	return Outgoing{Channel: b.channel, Payload: m.text(), bus: b, number: m.number}
}

// PrepareAll is like Prepare for a message to Handler.All.
//
// Deprecated: only package cache needs it. Use [Bus.PublishAll].
func (b *Bus) PrepareAll(name string) Outgoing {
	m := message{kind: allMessage, from: b.id, number: b.out.next(), name: name}
	return Outgoing{Channel: b.channel, Payload: m.text(), bus: b, number: m.number}
}

// PrepareWake returns a message for Handler.Wake. It has no sequence number, so publishing it is
// optional.
//
// Deprecated: only package cache needs it. Use a Redis channel of your own for hints.
func (b *Bus) PrepareWake(name string, keys ...string) Outgoing {
	m := message{kind: wakeMessage, from: b.id, name: name, keys: keys}
	return Outgoing{Channel: b.channel, Payload: m.text()}
}

// Route is reserved for package cache. It returns the argument that its scripts take in place of Channel, which merges
// the message with others if the fleet is large and busy. On a cluster, tag selects a slot on the node of the script, and
// nodes is the number of primaries.
func (o *Outgoing) Route(tag string, nodes int) string {
	if o.bus != nil {
		o.route = o.bus.routeFor(tag, max(1, nodes))
	}
	if o.route.buffer == "" {
		return o.Channel
	}
	return merge.Route(o.Channel, o.route.buffer, o.route.window)
}

// Done marks the message as possibly published. If it was not, subscribers detect a gap.
func (o Outgoing) Done() {
	if o.bus == nil {
		return
	}
	if o.route.window > 0 {
		o.bus.held.add(o.number, o.route)
	}
	o.bus.out.done(o.number, false)
}

// Void marks the message as unpublished and unnecessary, so that subscribers skip its sequence number.
func (o Outgoing) Void() {
	if o.bus != nil {
		o.bus.out.done(o.number, true)
	}
}
