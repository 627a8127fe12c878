package store

import (
	"context"
	"fmt"

	"github.com/go-nearside/nearside/internal/transport"
	"github.com/go-nearside/nearside/invalidation"
)

// message makes the message of a command on some keys. Without a bus it is empty, and nothing is
// published.
func (r *Tier) message(why PublishMode, physical ...string) invalidation.Outgoing {
	bus := r.link.Bus
	if bus == nil {
		return invalidation.Outgoing{}
	}
	encoded := make([]string, len(physical))
	for i, key := range physical {
		encoded[i] = r.Encoded(key)
	}
	if why == PublishIfAwaited {
		return bus.PrepareWake(r.Name, encoded...)
	}
	return bus.Prepare(r.Name, encoded...)
}

// PublishMode says why a script publishes a message.
type PublishMode string

const (
	PublishAlways    PublishMode = "tell" // the key has changed: always
	PublishIfAwaited PublishMode = "wake" // a load has ended: only if somebody waits for it
)

// published counts a message of this cache that a script could not publish, and returns the error that says so.
func (r *Tier) published(reply []any) error {
	err := r.link.published(reply)
	if err != nil {
		r.Unpublished.Add(1)
	}
	return err
}

// published returns an error if a script could not publish its message.
func (l *Link) published(reply []any) error {
	if len(reply) < 3 || reply[2] == "" {
		return nil
	}
	err, separate := reply[2].(error)
	if !separate {
		err = transport.ScriptError(fmt.Sprint(reply[2]))
	}
	l.CountError(err, "publish")
	return fmt.Errorf("%w: publish: %w", ErrUnpublished, err)
}

// send makes one round trip of commands that publish, and says what became of their messages: who
// is sure that one was not published spares the others a gap.
func (l *Link) send(ctx context.Context, do Sender, commands []*transport.Command, messages []invalidation.Outgoing) (sent int64, err error) {
	sent = l.Clock.Now()
	if err = do(ctx, commands...); err != nil {
		l.CountError(err, commands[0].Label())
	} else {
		l.publishSeparately(ctx, do, commands, messages)
	}
	for i, m := range messages {
		failure := err
		if err == nil {
			failure = commands[i].Err()
		}
		if failure != nil && !transport.Unknown(failure) {
			m.Void()
		} else {
			m.Done()
		}
	}
	return sent, err
}

// Sender is a way to send commands: that of a collector that heeds its breaker, or does not.
type Sender func(context.Context, ...*transport.Command) error

// publishSeparately publishes the messages that scripts could not, and updates their replies.
func (l *Link) publishSeparately(ctx context.Context, do Sender, commands []*transport.Command, messages []invalidation.Outgoing) {
	var publishes []*transport.Command
	var replies [][]any
	for i, m := range messages {
		reply, _ := commands[i].Val().([]any)
		if len(reply) < 3 {
			continue
		}
		if why, _ := reply[2].(string); transport.PublishSeparately(why) {
			if len(reply) > 4 { // lua/tags.lua completes its message
				m.Payload, _ = reply[4].(string)
			}
			publishes, replies = append(publishes, transport.NewCommand(ctx, "publish", m.Channel, m.Payload)), append(replies, reply)
		}
	}
	if len(publishes) == 0 {
		return
	}
	err := do(context.WithoutCancel(ctx), publishes...)
	for i, reply := range replies {
		failure := err
		if err == nil {
			failure = publishes[i].Err()
		}
		if reply[2] = ""; failure != nil {
			reply[2] = failure
		} else if !l.warnedPublish.Swap(true) {
			l.Log.Warn("nearside: " + transport.NoScriptPublish.String())
		}
	}
}
