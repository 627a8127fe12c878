package store

import (
	"cmp"
	"context"
	"fmt"

	"github.com/go-nearside/nearside/internal/servertime"
	"github.com/go-nearside/nearside/internal/transport"
)

// newMessage returns the message for a command on some keys. Without a bus it is empty, and nothing is published.
func (s *redisStore) newMessage(mode publishMode, physical ...string) message {
	if s.redis.Bus == nil {
		return message{}
	}
	encoded := make([]string, len(physical))
	for i, key := range physical {
		encoded[i] = s.encoded(key)
	}
	if mode == publishIfAwaited {
		return s.redis.wakeMessage(s.Name, encoded...)
	}
	return s.redis.keysMessage(s.Name, encoded...)
}

// removalMessage returns the message for a script that reports what it removes. An authoritative cache has only one key
// in each.
func (s *redisStore) removalMessage(physical ...string) message {
	if !s.Authoritative || s.redis.Bus == nil {
		return s.newMessage(publishAlways, physical...)
	}
	return s.redis.keysMessage(s.Name, s.encoded(physical[0]), blankID)
}

// publishMode is the condition under which a script publishes its message.
type publishMode string

const (
	publishAlways    publishMode = "tell" // the key has changed
	publishIfAwaited publishMode = "wake" // a load has ended
)

// published counts a message that a script could not publish, and returns the error.
func (s *redisStore) published(reply []any) error {
	err := s.redis.published(reply)
	if err != nil {
		s.Counters.Unpublished.Add(1)
	}
	return err
}

// confirmed returns the error of a change that a script has applied.
func (s *redisStore) confirmed(c *transport.Command, reply []any) error {
	unpublished := s.published(reply)
	if c.Shortfall != nil {
		return shortfallError{c.Shortfall}
	}
	return unpublished
}

// durably returns the sender for a change that a caller waits for.
func (s *redisStore) durably(send Sender) Sender {
	if s.Durability == (Durability{}) {
		return send
	}
	return func(ctx context.Context, commands ...*transport.Command) error {
		return s.redis.Write.DoDurably(ctx, s.Durability, commands...)
	}
}

// AwaitDurability writes and deletes an unused key in the slot of each, because a wait covers only what precedes the last
// write of its connection.
func (s *redisStore) AwaitDurability(ctx context.Context, physical []string) []error {
	errs := make([]error, len(physical))
	if s.Durability == (Durability{}) {
		return errs
	}

	transport.InBatches(len(physical), func(from, to int) error {
		commands := make([]*transport.Command, to-from)
		for i, key := range physical[from:to] {
			commands[i] = removeScript.Command(ctx, s.ProbeKey(key), "", "", "", "", firstAttempt, noDeadline, "", "1", "", "")
		}
		_, err := s.redis.send(ctx, s.durably(nil), commands, nil)
		for i, c := range commands {
			if cause := cmp.Or(err, c.Err(), c.Shortfall); cause != nil {
				errs[from+i] = shortfallError{cause}
			}
		}
		return nil
	})
	return errs
}

// published returns an error if a script could not publish its message.
func (r *Redis) published(reply []any) error {
	if len(reply) < 3 || reply[2] == "" {
		return nil
	}
	err, separate := reply[2].(error)
	if !separate {
		err = transport.ScriptError(fmt.Sprint(reply[2]))
	}
	r.CountError(err, "publish")
	return fmt.Errorf("%w: publish: %w", ErrUnpublished, err)
}

// send makes one round trip. It withdraws the messages that were certainly not published, so that subscribers do not
// mistake their sequence numbers for a gap.
func (r *Redis) send(ctx context.Context, send Sender, commands []*transport.Command, messages []message) (sent servertime.Client, err error) {
	sent = r.Clock.Now()
	err = send(ctx, commands...)
	if err != nil {
		r.CountError(err, commands[0].Label())
	} else {
		r.publishSeparately(ctx, send, commands, messages)
	}

	for i, m := range messages {
		failure := resultOf(commands[i], err)
		if failure != nil && !transport.Unknown(failure) {
			m.Void()
		} else {
			m.Done()
		}
	}
	return sent, err
}

// resultOf returns the error of a command's round trip, or else its own.
func resultOf(c *transport.Command, tripErr error) error {
	if tripErr != nil {
		return tripErr
	}
	return c.Err()
}

// wake notifies the processes that wait for loads. They also poll, so a failure is only counted.
func (s *redisStore) wake(ctx context.Context, physical []string) {
	if len(physical) == 0 || s.redis.Bus == nil {
		return
	}
	var commands []*transport.Command
	for from := 0; from < len(physical); {
		to := inOneMessage(physical, from)
		m := s.newMessage(publishIfAwaited, physical[from:to]...)
		commands = append(commands, transport.NewCommand(ctx, "publish", m.Channel, m.Payload))
		from = to
	}

	tripErr := s.redis.Write.Do(ctx, commands...)
	if err := resultOf(commands[0], tripErr); err != nil {
		s.redis.CountError(err, "publish")
	}
}

// publishSeparately publishes the messages that scripts could not, and updates their replies.
func (r *Redis) publishSeparately(ctx context.Context, send Sender, commands []*transport.Command, messages []message) {
	var publishes []*transport.Command
	var replies [][]any
	for i, m := range messages {
		reply, _ := commands[i].Val().([]any)
		if len(reply) < 3 {
			continue
		}
		if why, _ := reply[2].(string); !transport.PublishSeparately(why) {
			continue
		}
		if len(reply) > 4 { // the script has completed the message
			m.Payload, _ = reply[4].(string)
		}
		publishes = append(publishes, transport.NewCommand(ctx, "publish", m.Channel, m.Payload))
		replies = append(replies, reply)
	}
	if len(publishes) == 0 {
		return
	}

	tripErr := send(context.WithoutCancel(ctx), publishes...)
	for i, reply := range replies {
		if err := resultOf(publishes[i], tripErr); err != nil {
			reply[2] = err
			continue
		}
		reply[2] = ""
		if r.warnedPublish.CompareAndSwap(false, true) {
			r.Log.Warn("nearside: " + transport.NoScriptPublish.String())
		}
	}
}
