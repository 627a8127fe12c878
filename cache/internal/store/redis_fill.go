package store

import (
	"context"
	"encoding/binary"
	"strconv"
	"unsafe"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/transport"
	"github.com/go-nearside/nearside/invalidation"
)

// newFrame returns a frame with the fields that leases and values have in common.
func (s *redisStore) newFrame(r *Request, key string) Frame {
	return Frame{
		Key: key, Epoch: r.Epoch, CompanionOf: r.companionOf, schema: s.Schema, shape: s.shape,
		tagged: s.Tagged, short: r.companionOf == 0 && !s.Tagged && s.redis.firstRelease.within(keepShort, s.redis.Clock),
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
	f.Dependencies, f.leaseExpiry = fill.Dependencies, s.redis.stamp(&f)
	f.compact = f.Dependencies != "" || len(f.Payload) <= maxCompactPayload && s.writesCompact(lease.Token.isWriter())
	return f
}

// Fill sends the frames in batches. After a failed round trip, the remaining ones fail without being sent.
func (s *redisStore) Fill(ctx context.Context, fills []*Fill, done func(from, to int)) {
	fail := func(from, to int, err error) {
		s.failFills(fills[from:to], err)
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
		bytes := len(frames[i].Dependencies) + len(frames[i].Payload)
		s.size.Observe(bytes)
		return frames[i].Key, bytes
	}, func(from, to int) error {
		if unsent, err = from, s.sendFills(ctx, fills[from:to], frames[from:to], publish, true); err == nil {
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

func (s *redisStore) failFills(fills []*Fill, err error) {
	s.Counters.FillErrors.Add(uint64(len(fills)))
	for _, f := range fills {
		f.Err = err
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

// sendFills makes one round trip, and another for the fills whose compare-and-set fails. The cheaper commands need
// the server's exact time.
func (s *redisStore) sendFills(ctx context.Context, fills []*Fill, frames []Frame, publish publishMode, maySwap bool) error {
	if err := ctx.Err(); err != nil {
		return err // before a message takes a sequence number
	}
	commands, messages := make([]*transport.Command, len(fills), len(fills)+1), make([]invalidation.Outgoing, len(fills))
	now, exact := s.redis.Clock.Exact()
	exact = exact && !s.redis.Topology.Clustered
	for i, fill := range fills {
		f, timed := &frames[i], !exact || fill.Overlap > 0
		swap := maySwap && !timed && s.maySwap(fill)
		// The waiters for a batch are notified with one message afterwards.
		if timed || publish == publishAlways || len(fills) == 1 && !swap {
			messages[i] = s.message(publish, f.Key)
		}
		if fill.limitTTL(s.redis.Clock.Now()); timed {
			f.setExpiry(fill, f.LoadedAt)
			commands[i] = fillTimedCommand(ctx, fill, f, messages[i], publish)
		} else if f.setExpiry(fill, now); swap {
			commands[i] = swapCommand(ctx, fill, f)
		} else {
			commands[i] = fillCommand(ctx, fill, f, messages[i], publish)
		}
		fill.ReplayCutoff = f.LoadedAt - 1
	}
	if exact && fills[0].Request.Granted.frame != "" {
		commands = s.appendSwapProbe(ctx, commands, frames[0].Key)
	}
	sent, err := s.redis.send(ctx, s.redis.Write.Do, commands, messages)
	if err != nil {
		if transport.Classify(err) == transport.Transport { // the address may lead to a proxy that rejects IFEQ this way
			s.redis.swap.confirmed.Store(false)
		}
		return err
	}
	if len(commands) > len(fills) {
		s.redis.swap.confirmed.Store(commands[len(fills)].Err() == redis.Nil)
	}
	var again []*Fill
	var againFrames []Frame
	var awaited []string
	for i, fill := range fills {
		if commands[i].Args()[0] == "set" {
			if !s.swapped(fill, commands[i]) {
				again, againFrames = append(again, fill), append(againFrames, frames[i])
			}
			continue
		}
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
	if len(again) > 0 {
		if err := s.sendFills(ctx, again, againFrames, publish, false); err != nil {
			s.failFills(again, err)
		}
	}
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

// setExpiry sets the times of a frame that is stored at now, on the server's clock.
func (f *Frame) setExpiry(fill *Fill, now int64) {
	f.LoadedAt, f.FreshUntil = min(f.LoadedAt, now), now+fill.TTL.Microseconds()
	f.Expires = f.FreshUntil + fill.Stale.Microseconds()
}

// fillCommand stores a frame as it is.
func fillCommand(ctx context.Context, fill *Fill, f *Frame, m invalidation.Outgoing, publish publishMode) *transport.Command {
	return fillScript.Command(ctx, f.Key, fill.Request.Granted.Token.text(), f.text(), transport.Millis(fill.TTL+fill.Stale), m.Channel, m.Payload,
		fill.replacedVersion(), string(publish))
}

// fillTimedCommand stores a frame whose times the script computes.
func fillTimedCommand(ctx context.Context, fill *Fill, f *Frame, m invalidation.Outgoing, publish publishMode) *transport.Command {
	text, overlap, header := f.text(), "", offKeyLen
	if fill.Overlap > 0 {
		overlap = strconv.FormatInt(fill.Overlap.Microseconds(), 10)
	}
	if f.compact {
		header = compactBytes
	}
	return fillTimedScript.Command(ctx, f.Key, fill.Request.Granted.Token.text(), text[:header], transport.Millis(fill.TTL), text[header:],
		m.Channel, m.Payload, string(publish), transport.Millis(fill.Stale), fill.replacedVersion(), overlap)
}

// replacedVersion returns the highest version that a fill replaces, as a script argument. "" means any.
func (f *Fill) replacedVersion() string {
	if f.Version == 0 {
		return ""
	}
	return string(binary.BigEndian.AppendUint64(nil, max(f.Version, f.Replaces)))
}
