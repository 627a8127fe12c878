package store

import (
	"context"
	"encoding/binary"
	"strconv"
	"unsafe"

	"github.com/go-nearside/nearside/internal/transport"
	"github.com/go-nearside/nearside/invalidation"
)

// newFrame returns a frame with the fields that leases and values have in common.
func (s *redisStore) newFrame(r *Request, key string) Frame {
	return Frame{
		Key: key, Epoch: r.Epoch, CompanionOf: r.companionOf, schema: s.Schema, shape: s.shape,
		tagged: s.Tagged, short: r.companionOf == 0 && !s.Tagged && s.redis.first.running(s.redis.Clock),
	}
}

// valueFrame returns the frame of a fill, without its expiry times.
func (s *redisStore) valueFrame(fill *Fill) Frame {
	lease := &fill.Request.Granted
	f := s.newFrame(fill.Request, lease.key)
	f.Kind, f.LoadedAt, f.Fill, f.Version, f.Tags = KindValue, lease.At, fill.Entry.Origin, fill.Version, fill.TagNumber
	if lease.Token.isWriter() {
		f.Fill |= writtenBit
	}
	switch {
	case fill.Entry.Negative:
		f.Kind = KindNegative
	case fill.Nil:
		f.Flags = flagNil
	default:
		var payload []byte
		payload, f.Flags = s.compressor.compress(fill.Payload)
		f.Payload = unsafe.String(unsafe.SliceData(payload), len(payload))
	}
	return f
}

// Fill sends the frames in batches. After a failed round trip, the remaining ones fail without being sent.
func (s *redisStore) Fill(ctx context.Context, fills []*Fill, done func(from, to int)) {
	fail := func(from, to int, err error) {
		s.Counters.FillErrors.Add(uint64(to - from))
		for _, f := range fills[from:to] {
			f.Err = err
		}
		done(from, to)
	}
	publish := publishIfAwaited
	if len(fills) > 0 && fills[0].Request.Granted.Token.isWriter() {
		publish = publishAlways
		if err := s.markWrites(ctx, fills); err != nil {
			fail(0, len(fills), err)
			return
		}
	}
	frames := make([]Frame, len(fills))
	for i, f := range fills {
		frames[i] = s.valueFrame(f)
	}
	var err error
	unsent := 0
	s.redis.Write.WriteAll(ctx, len(fills), func(i int) (string, int) {
		s.size.Observe(len(frames[i].Payload))
		return frames[i].Key, len(frames[i].Payload)
	}, func(from, to int) error {
		if unsent, err = from, s.sendFills(ctx, fills[from:to], frames[from:to], publish); err == nil {
			done(from, to)
		}
		return err
	}, func(i int) {
		s.failed(transport.ErrTooLarge, frames[i].Key, "fill")
		fail(i, i+1, transport.ErrTooLarge)
	})
	if err != nil {
		fail(unsent, len(fills), err)
	}
}

// The outcomes of the fill scripts.
const (
	fillRefused = iota
	fillStored
	fillAwaited // stored, and its waiters were not notified
	fillOlder
	fillSuperseded
)

// sendFills makes one round trip. While the server's time is known exactly, it uses the cheaper of the two scripts.
func (s *redisStore) sendFills(ctx context.Context, fills []*Fill, frames []Frame, publish publishMode) error {
	if err := ctx.Err(); err != nil {
		return err // before a message takes a sequence number
	}
	commands, messages := make([]*transport.Command, len(fills)), make([]invalidation.Outgoing, len(fills))
	now, exact := s.redis.Clock.Exact()
	for i, fill := range fills {
		fill.limitTTL(s.redis.Clock.Now())
		exact := exact && !s.redis.Topology.Clustered && fill.Overlap == 0
		if !exact || publish == publishAlways {
			messages[i] = s.message(publish, frames[i].Key)
		}
		if exact {
			commands[i] = fillCommand(ctx, fill, &frames[i], now, messages[i])
		} else {
			commands[i] = fillTimedCommand(ctx, fill, &frames[i], messages[i], publish)
		}
		fill.ReplayCutoff = frames[i].LoadedAt - 1
	}
	sent, err := s.redis.send(ctx, s.redis.Write.Do, commands, messages)
	if err != nil {
		return err
	}
	var awaited []string
	for i, fill := range fills {
		outcome, reply, err := s.fillReply(commands[i], sent)
		counter := &s.Counters.Fills
		switch {
		case err != nil:
			counter = &s.Counters.FillErrors
		case outcome == fillRefused:
			counter, err = &s.Counters.FillsRefused, ErrLeaseLost
		case outcome == fillSuperseded:
			counter, err = &s.Counters.FillsRefused, ErrSuperseded
		case outcome == fillOlder:
			counter, err = &s.Counters.OldVersions, ErrOlder
		case publish == publishAlways:
			err = s.published(reply)
		case outcome == fillAwaited:
			awaited = append(awaited, frames[i].Key)
		default:
			_ = s.published(reply) // only counted, because waiters also poll
		}
		counter.Add(1)
		fill.Err = err
	}
	s.wake(ctx, awaited)
	return nil
}

// fillReply parses the reply to a fill, which is either a bare outcome or a full script reply.
func (s *redisStore) fillReply(c *transport.Command, sent int64) (outcome int64, reply []any, err error) {
	if outcome, ok := c.Val().(int64); ok && c.Err() == nil {
		return outcome, nil, nil
	}
	if reply, err = s.redis.reply(c, sent, 2); err != nil {
		return 0, nil, err
	}
	return reply[0].(int64), reply, nil
}

// fillCommand stores a frame whose times are computed from now, on the server's clock.
func fillCommand(ctx context.Context, fill *Fill, f *Frame, now int64, m invalidation.Outgoing) *transport.Command {
	f.LoadedAt, f.FreshUntil = min(f.LoadedAt, now), now+fill.TTL.Microseconds()
	f.Expires = f.FreshUntil + fill.Stale.Microseconds()
	return fillScript.Command(ctx, f.Key, fill.Request.Granted.Token.text(), f.text(), transport.Millis(fill.TTL+fill.Stale), m.Channel, m.Payload, fill.replacedVersion())
}

// fillTimedCommand stores a frame whose times the script computes.
func fillTimedCommand(ctx context.Context, fill *Fill, f *Frame, m invalidation.Outgoing, publish publishMode) *transport.Command {
	text, overlap := f.text(), ""
	if fill.Overlap > 0 {
		overlap = strconv.FormatInt(fill.Overlap.Microseconds(), 10)
	}
	return fillTimedScript.Command(ctx, f.Key, fill.Request.Granted.Token.text(), text[:offFresh], transport.Millis(fill.TTL), text[offShape:offLease], text[offKeyLen:],
		m.Channel, m.Payload, string(publish), transport.Millis(fill.Stale), fill.replacedVersion(), overlap)
}

// replacedVersion returns the highest version that a fill replaces, as a script argument. "" means any.
func (f *Fill) replacedVersion() string {
	if f.Version == 0 {
		return ""
	}
	return string(binary.BigEndian.AppendUint64(nil, max(f.Version, f.Replaces)))
}
