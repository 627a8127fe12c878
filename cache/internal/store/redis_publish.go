package store

import (
	"context"
	"fmt"

	"github.com/go-nearside/nearside/internal/transport"
	"github.com/go-nearside/nearside/invalidation"
)

// message returns the message for a command on some keys. Without a bus it is empty, and nothing is published.
func (s *redisStore) message(mode publishMode, physical ...string) invalidation.Outgoing {
	bus := s.redis.Bus
	if bus == nil {
		return invalidation.Outgoing{}
	}
	encoded := make([]string, len(physical))
	for i, key := range physical {
		encoded[i] = s.encoded(key)
	}
	if mode == publishIfAwaited {
		return bus.PrepareWake(s.Name, encoded...)
	}
	return bus.Prepare(s.Name, encoded...)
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
func (r *Redis) send(ctx context.Context, send Sender, commands []*transport.Command, messages []invalidation.Outgoing) (sent int64, err error) {
	sent = r.Clock.Now()
	if err = send(ctx, commands...); err != nil {
		r.CountError(err, commands[0].Label())
	} else {
		r.publishSeparately(ctx, send, commands, messages)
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

// wake notifies the processes that wait for loads. They also poll, so a failure is only counted.
func (s *redisStore) wake(ctx context.Context, physical []string) {
	if len(physical) == 0 || s.redis.Bus == nil {
		return
	}
	var commands []*transport.Command
	for from := 0; from < len(physical); {
		to := inOneMessage(physical, from)
		m := s.message(publishIfAwaited, physical[from:to]...)
		commands, from = append(commands, transport.NewCommand(ctx, "publish", m.Channel, m.Payload)), to
	}
	err := s.redis.Write.Do(ctx, commands...)
	if err == nil {
		err = commands[0].Err()
	}
	if err != nil {
		s.redis.CountError(err, "publish")
	}
}

// publishSeparately publishes the messages that scripts could not, and updates their replies.
func (r *Redis) publishSeparately(ctx context.Context, send Sender, commands []*transport.Command, messages []invalidation.Outgoing) {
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
	err := send(context.WithoutCancel(ctx), publishes...)
	for i, reply := range replies {
		failure := err
		if err == nil {
			failure = publishes[i].Err()
		}
		if reply[2] = ""; failure != nil {
			reply[2] = failure
		} else if !r.warnedPublish.Swap(true) {
			r.Log.Warn("nearside: " + transport.NoScriptPublish.String())
		}
	}
}
