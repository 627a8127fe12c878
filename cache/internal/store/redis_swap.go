package store

import (
	"context"
	"errors"
	"strconv"
	"time"

	"github.com/go-nearside/nearside/internal/servertime"
	"github.com/go-nearside/nearside/internal/transport"
	"github.com/go-nearside/nearside/invalidation"
)

var errNoServerTime = errors.New("the server's time is unknown")

// Swap sends the swaps in batches. After a failed round trip, the remaining ones fail without being sent.
func (s *redisStore) Swap(ctx context.Context, swaps []*Swap) {
	var ready []*Swap
	var frames []Frame
	var written []*Fill
	for _, w := range swaps {
		if w.Err, w.InDoubt = nil, 0; w.Request.IsCompanion() {
			w.Err = ErrNewer
			continue
		}
		if ready, frames = append(ready, w), append(frames, s.swapFrame(w)); !w.Loaded {
			written = append(written, &w.Fill)
		}
	}
	unsent, err := 0, s.markWrites(ctx, written)
	if err == nil && !s.redis.learnTime(ctx) {
		err = errNoServerTime
	}
	if err == nil {
		size := func(i int) (string, int) { return ready[i].Request.Physical, len(frames[i].Payload) }
		s.redis.Write.WriteAll(ctx, len(ready), size, func(from, to int) error {
			unsent, err = to, s.sendSwaps(ctx, ready[from:to], frames[from:to])
			return err
		}, func(i int) {
			s.failed(transport.ErrTooLarge, ready[i].Request.Physical, "swap")
			s.failSwaps(ready[i:i+1], transport.ErrTooLarge, 0)
		})
	}
	if err != nil {
		s.failSwaps(ready[unsent:], err, 0)
	}
}

// swapFrame returns the frame of a swap without its times, or the zero Frame for a delete.
func (s *redisStore) swapFrame(w *Swap) (f Frame) {
	if w.Entry == nil {
		return f
	}
	w.Request.Granted.key = w.Request.Physical
	if f = s.valueFrame(&w.Fill); !w.Loaded { // the script needs a full header for the time of a write
		f.Fill, f.compact = f.Fill|writtenBit, false
	}
	s.size.Observe(len(f.Payload))
	return f
}

func (s *redisStore) failSwaps(swaps []*Swap, err error, inDoubt time.Duration) {
	s.Counters.FillErrors.Add(uint64(len(swaps)))
	for _, w := range swaps {
		if w.Err = err; transport.Unknown(err) {
			w.InDoubt = inDoubt
		}
	}
}

// The outcomes of lua/swap.lua.
const (
	swapChanged = iota
	swapApplied
	swapWriting
)

// sendSwaps makes one round trip, and sets the result of each swap.
func (s *redisStore) sendSwaps(ctx context.Context, swaps []*Swap, frames []Frame) error {
	at, err := s.redis.Clock.Reading(), ctx.Err() // before a message takes a sequence number
	if err == nil && !at.Known {
		err = errNoServerTime
	}
	if err != nil {
		s.failSwaps(swaps, err, 0)
		return err
	}
	client := s.redis.Write
	if swaps[0].forRead {
		client = s.redis.Read
	}
	deadline := at.Latest + client.Budget().Microseconds() + s.maxClockSkew()
	inDoubt := time.Duration(deadline-at.Earliest+s.maxClockSkew()) * time.Microsecond
	commands, messages := make([]*transport.Command, len(swaps)), make([]invalidation.Outgoing, len(swaps))
	for i, w := range swaps {
		if !w.Loaded {
			messages[i] = s.message(publishAlways, w.Request.Physical)
		}
		commands[i] = swapScriptCommand(ctx, w, &frames[i], at, deadline, messages[i])
	}
	sent, err := s.redis.send(ctx, client.Do, commands, messages)
	if err != nil {
		s.failSwaps(swaps, err, inDoubt)
		return err
	}
	for i, w := range swaps {
		switch reply, err := s.redis.reply(commands[i], sent, 2); {
		case err != nil:
			s.failSwaps(swaps[i:i+1], err, inDoubt)
		case reply[0] == int64(swapChanged):
			w.Err = ErrChanged
		case reply[0] == int64(swapWriting):
			w.Err = ErrWriting
		default:
			if w.Err, w.ReplayCutoff = s.published(reply), reply[1].(int64); w.Entry != nil {
				w.ReplayCutoff--
				s.Counters.Fills.Add(1)
			}
			if w.continues() { // no cutoff tells it from the value that it replaced
				w.ReplayCutoff = 0
			}
		}
	}
	return nil
}

func swapScriptCommand(ctx context.Context, w *Swap, f *Frame, at servertime.Reading, deadline int64, m invalidation.Outgoing) *transport.Command {
	var expected, yield, frame, timed, ttl, stale string
	r := w.Request
	if r.exists {
		expected = Digest(r.stored)
	}
	if w.yieldsToWriter() {
		yield = "1"
	}
	if w.Entry != nil {
		if f.LoadedAt = at.Earliest; w.KeepExpiry {
			f.FreshUntil, f.Expires = r.frame.FreshUntil, r.frame.Expires
		} else {
			w.limitTTL(at.Now)
			f.setExpiry(&w.Fill, at.Earliest)
			ttl, stale = strconv.FormatInt(w.TTL.Microseconds(), 10), strconv.FormatInt(w.Stale.Microseconds(), 10)
		}
		if w.continues() {
			f.LoadedAt, timed = r.frame.LoadedAt, "continued"
		} else if !f.compact {
			timed = "new"
		}
		frame = f.text()
	}
	return swapScript.Command(ctx, r.Physical, expected, strconv.FormatInt(deadline, 10), yield, frame, timed, ttl, stale, m.Channel, m.Payload)
}
