package store

import (
	"context"
	"errors"
	"strconv"
	"time"

	"github.com/go-nearside/nearside/internal/servertime"
	"github.com/go-nearside/nearside/internal/transport"
)

var errNoServerTime = errors.New("the server's time is unknown")

// Swap sends the swaps in batches. After a failed round trip, the remaining ones fail without being sent.
func (s *redisStore) Swap(ctx context.Context, swaps []*Swap) {
	var ready []*Swap
	var frames []Frame
	var written []*Fill
	for _, w := range swaps {
		w.Err = nil
		w.InDoubt = 0
		if w.Request.IsCompanion() {
			w.Err = ErrNewer
			continue
		}
		ready = append(ready, w)
		frames = append(frames, s.swapFrame(w))
		if !w.Loaded {
			written = append(written, &w.Fill)
		}
	}
	if err := s.markWrites(ctx, written); err != nil {
		s.failSwaps(ready, err, 0)
		return
	}
	if !s.redis.learnTime(ctx) {
		s.failSwaps(ready, errNoServerTime, 0)
		return
	}

	size := func(i int) (key string, bytes int) { return ready[i].Request.Physical, len(frames[i].Payload) }
	send := func(from, to int) error {
		err := s.sendSwaps(ctx, ready[from:to], frames[from:to])
		if err != nil {
			s.failSwaps(ready[to:], err, 0)
		}
		return err
	}
	tooLarge := func(i int) {
		s.failed(transport.ErrTooLarge, ready[i].Request.Physical, "swap")
		s.failSwaps(ready[i:i+1], transport.ErrTooLarge, 0)
	}
	s.redis.Write.WriteAll(ctx, len(ready), size, send, tooLarge)
}

// swapFrame returns the frame of a swap without its times, or the zero Frame for a delete.
func (s *redisStore) swapFrame(w *Swap) Frame {
	if w.Entry == nil {
		return Frame{}
	}
	w.Request.Granted.key = w.Request.Physical
	f := s.valueFrame(&w.Fill)
	if !w.Loaded {
		f.Fill |= writtenBit
		f.compact = false // the script needs a full header for the time of a write
	}
	s.size.Observe(len(f.Payload))
	return f
}

func (s *redisStore) failSwaps(swaps []*Swap, err error, inDoubt time.Duration) {
	s.Counters.FillErrors.Add(uint64(len(swaps)))
	for _, w := range swaps {
		w.Err = err
		if transport.Unknown(err) {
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
	at := s.redis.Clock.Reading()
	err := ctx.Err() // before a message takes a sequence number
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

	commands := make([]*transport.Command, len(swaps))
	messages := make([]message, len(swaps))
	for i, w := range swaps {
		if !w.Loaded {
			messages[i] = s.newMessage(publishAlways, w.Request.Physical)
		}
		commands[i] = swapCommand(ctx, w, &frames[i], at, deadline, messages[i])
	}
	sent, err := s.redis.send(ctx, client.Do, commands, messages)
	if err != nil {
		s.failSwaps(swaps, err, inDoubt)
		return err
	}

	for i, w := range swaps {
		reply, err := s.redis.reply(commands[i], sent, 2)
		switch {
		case err != nil:
			s.failSwaps(swaps[i:i+1], err, inDoubt)
		case reply[0] == int64(swapChanged):
			w.Err = ErrChanged
		case reply[0] == int64(swapWriting):
			w.Err = ErrWriting
		default:
			w.Err = s.published(reply)
			w.ReplayCutoff = w.cutoffAt(reply[1].(int64))
			if w.Entry != nil {
				s.Counters.Fills.Add(1)
			}
		}
	}
	return nil
}

// cutoffAt returns the ReplayCutoff of a swap that was applied at a time on the server's clock.
func (s *Swap) cutoffAt(applied int64) int64 {
	switch {
	case s.Entry == nil:
		return applied
	case s.continues(): // no cutoff tells it from the value that it replaced
		return 0
	}
	return applied - 1
}

func swapCommand(ctx context.Context, w *Swap, f *Frame, at servertime.Reading, deadline int64, m message) *transport.Command {
	var expected, yield, frame, timed, ttl, stale string
	r := w.Request
	if r.exists {
		expected = Digest(r.stored)
	}
	if w.yieldsToWriter() {
		yield = "1"
	}
	if w.Entry != nil {
		f.LoadedAt = at.Earliest
		if w.KeepExpiry {
			f.FreshUntil = r.frame.FreshUntil
			f.Expires = r.frame.Expires
		} else {
			w.limitTTL(at.Now)
			f.setExpiry(&w.Fill, at.Earliest)
			ttl = strconv.FormatInt(w.TTL.Microseconds(), 10)
			stale = strconv.FormatInt(w.Stale.Microseconds(), 10)
		}
		if w.continues() {
			f.LoadedAt = r.frame.LoadedAt
			timed = "continued"
		} else if !f.compact {
			timed = "new"
		}
		frame = f.text()
	}
	return swapScript.Command(ctx, r.Physical, expected, strconv.FormatInt(deadline, 10), yield, frame, timed, ttl, stale, m.Channel, m.Payload)
}
