package invalidation

import (
	"context"
	"fmt"

	"github.com/go-nearside/nearside/internal/bushook"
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
		out := inside{b}.Prepare(name, keys[:n]...)
		if err := b.publish(ctx, name, out); err != nil {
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
	return b.publish(ctx, name, inside{b}.PrepareAll(name))
}

func (b *Bus) publish(ctx context.Context, name string, out bushook.Message) error {
	out.Via = b.routeFor("", 1)
	err := b.run(ctx, b.commandVia(ctx, out.Via, out.Payload))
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
