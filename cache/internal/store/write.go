package store

import (
	"context"
	"encoding/binary"
	"errors"
	"strconv"
	"time"

	"github.com/go-nearside/nearside/internal/transport"
	"github.com/go-nearside/nearside/invalidation"
)

// The reasons for which a fill is refused.
var (
	ErrLeaseVoid  = errors.New("the lease is no longer valid")
	ErrOlder      = errors.New("a higher version is stored") // the lease is still held
	ErrSuperseded = errors.New("a later write is stored")    // only with FrameWrite.Overlap
)

var ErrUnpublished = errors.New("cache: failed to publish invalidation")

// FrameWrite is a frame to store in Redis, and the result.
type FrameWrite struct {
	Frame Frame
	TTL   time.Duration
	Stale time.Duration // how long after its TTL it may be served stale
	// Expires limits the TTL to a time on the client's clock, unless it is 0.
	Expires int64
	// Overlap lets concurrent writes succeed in the order of their leases. For this long after its own lease,
	// the frame is also stored under the lease of a later writer, who keeps that lease and replaces the value.
	// A frame that arrives late therefore never replaces a later one.
	Overlap time.Duration
	// Replaces is the version of a stored value that is invalid, and so does not protect itself.
	Replaces uint64
	// Err means that the write failed or may have failed. If it wraps ErrUnpublished, the frame is stored but
	// other processes were not notified.
	Err error
}

// Held returns the lease under which a frame is written.
func (f *FrameWrite) Held() HeldLease { return HeldLease{Key: f.Frame.Key, Lease: f.Frame.Lease} }

// Fill writes frames under their leases and calls done after each batch. After a failed round trip,
// the remaining frames fail without being sent.
func (r *Tier) Fill(ctx context.Context, fills []*FrameWrite, why PublishMode, done func(from, to int)) {
	if offline := r.link.Offline; offline != nil {
		done(0, len(fills))
		for _, f := range fills {
			offline.release(f.Held())
		}
		return
	}
	fail := func(from, to int, err error) {
		r.FillErrors.Add(uint64(to - from))
		for _, f := range fills[from:to] {
			f.Err = err
		}
		done(from, to)
	}
	var err error
	unsent := 0
	r.link.Write.WriteAll(ctx, len(fills), func(i int) (string, int) {
		f := &fills[i].Frame
		r.size.Observe(len(f.Payload))
		return f.Key, len(f.Payload)
	}, func(from, to int) error {
		if unsent, err = from, r.fillTrip(ctx, fills[from:to], why); err == nil {
			done(from, to)
		}
		return err
	}, func(i int) {
		r.failed(transport.ErrTooLarge, fills[i].Frame.Key, "fill")
		fail(i, i+1, transport.ErrTooLarge)
	})
	if err != nil {
		fail(unsent, len(fills), err)
	}
}

func (r *Tier) fillTrip(ctx context.Context, fills []*FrameWrite, why PublishMode) error {
	if err := ctx.Err(); err != nil {
		return err // before a number is taken
	}
	commands := make([]*transport.Command, len(fills))
	messages := make([]invalidation.Outgoing, len(fills))
	now, exact := r.link.Clock.Exact()
	exact = exact && !r.link.Clocks
	short := r.link.first.reads(r.link.Clock)
	for i, f := range fills {
		if f.Expires != 0 {
			f.TTL = max(time.Microsecond, min(f.TTL, time.Duration(f.Expires-r.link.Clock.Now())))
		}
		f.Frame.schema, f.Frame.shape, f.Frame.tagged = r.Schema, r.shape, r.Tagged
		f.Frame.short = short && f.Frame.Beside == 0 && !r.Tagged
		exact := exact && f.Overlap == 0 // only the timed script supports it
		if !exact || why == PublishAlways {
			messages[i] = r.message(why, f.Frame.Key)
		}
		if exact {
			commands[i] = r.fillCommand(ctx, f, now, messages[i])
		} else {
			commands[i] = r.fillTimedCommand(ctx, f, messages[i], why)
		}
	}
	sent, err := r.link.send(ctx, r.link.Write.Do, commands, messages)
	if err != nil {
		return err
	}
	var awaited []string
	for i, f := range fills {
		outcome, reply, err := r.fillReply(commands[i], sent)
		switch {
		case err != nil:
			r.FillErrors.Add(1)
			f.Err = err
			continue
		case outcome == fillRefused:
			r.FillsRefused.Add(1)
			f.Err = ErrLeaseVoid
			continue
		case outcome == fillSuperseded:
			r.FillsRefused.Add(1)
			f.Err = ErrSuperseded
			continue
		case outcome == fillOlder:
			r.OldVersions.Add(1)
			f.Err = ErrOlder
			continue
		case outcome == fillAwaited && why == PublishIfAwaited:
			awaited = append(awaited, f.Frame.Key)
		}
		f.Err = nil
		r.Fills.Add(1)
		if err := r.published(reply); why == PublishAlways {
			f.Err = err
		}
	}
	r.wake(ctx, awaited)
	return nil
}

// The outcomes of the fill scripts.
const (
	fillRefused = iota
	fillWritten
	fillAwaited // written, and somebody waits for it who was not told
	fillOlder   // refused: a higher version is stored, and the lease stands
	fillSuperseded
)

// fillReply reads the reply to a fill: its outcome alone, or the reply of a script that tells more.
func (r *Tier) fillReply(c *transport.Command, sent int64) (outcome int64, reply []any, err error) {
	if outcome, ok := c.Val().(int64); ok && c.Err() == nil {
		return outcome, nil, nil
	}
	if reply, err = r.link.reply(c, sent, 2); err != nil {
		return 0, nil, err
	}
	return reply[0].(int64), reply, nil
}

// wake tells the callers that wait for some keys that their loads have ended. They look by themselves, too,
// so nothing is lost with the message.
func (r *Tier) wake(ctx context.Context, physical []string) {
	if len(physical) == 0 || r.link.Bus == nil {
		return
	}
	var commands []*transport.Command
	for from := 0; from < len(physical); {
		to := inOneMessage(physical, from)
		m := r.message(PublishIfAwaited, physical[from:to]...)
		commands, from = append(commands, transport.NewCommand(ctx, "publish", m.Channel, m.Payload)), to
	}
	err := r.link.Write.Do(ctx, commands...)
	if err == nil {
		err = commands[0].Err()
	}
	if err != nil {
		r.link.CountError(err, "publish")
	}
}

// fillCommand makes the command that writes a frame with its times, at a time of the server's clock.
func (r *Tier) fillCommand(ctx context.Context, f *FrameWrite, now int64, m invalidation.Outgoing) *transport.Command {
	f.Frame.LoadedAt = min(f.Frame.LoadedAt, now)
	frame := f.Frame
	frame.FreshUntil = now + f.TTL.Microseconds()
	frame.Expires = frame.FreshUntil + f.Stale.Microseconds()
	frame.Lease = Token{}
	text := frame.text()
	return fillScript.Command(ctx, frame.Key, f.Frame.Lease.text(), text, transport.Millis(f.TTL+f.Stale), m.Channel, m.Payload, f.version())
}

// fillTimedCommand makes the command that writes a frame and puts in its times.
func (r *Tier) fillTimedCommand(ctx context.Context, f *FrameWrite, m invalidation.Outgoing, why PublishMode) *transport.Command {
	text, overlap := f.Frame.text(), ""
	if f.Overlap > 0 {
		overlap = strconv.FormatInt(f.Overlap.Microseconds(), 10)
	}
	return fillTimedScript.Command(ctx, f.Frame.Key, f.Frame.Lease.text(), text[:offFresh], transport.Millis(f.TTL), text[offShape:offLease], text[offKeyLen:],
		m.Channel, m.Payload, string(why), transport.Millis(f.Stale), f.version(), overlap)
}

// version returns the highest version that the frame replaces, as a script argument. "" means any.
func (f *FrameWrite) version() string {
	if f.Frame.Version == 0 {
		return ""
	}
	return string(binary.BigEndian.AppendUint64(nil, max(f.Frame.Version, f.Replaces)))
}
