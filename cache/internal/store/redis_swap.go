package store

import (
	"context"
	"strconv"
	"time"

	"github.com/go-nearside/nearside/cache/internal/frame"
	"github.com/go-nearside/nearside/internal/servertime"
	"github.com/go-nearside/nearside/internal/transport"
)

// Swap sends the swaps in batches. After a failed round trip, the remaining ones fail without being sent.
func (s *redisStore) Swap(ctx context.Context, swaps []*Swap) {
	var ready []*Swap
	var frames []frame.Frame
	var written []*Fill
	for _, w := range swaps {
		w.Err = nil
		w.MayApplyFor = 0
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
	if err := s.lagMarkers.writeFor(ctx, written); err != nil {
		s.failSwaps(ready, err, 0)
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
	transport.WriteAll(ctx, s.redis.Write, len(ready), size, send, tooLarge)
}

// swapFrame returns the frame of a swap without its times, or only the epoch for a delete.
func (s *redisStore) swapFrame(w *Swap) frame.Frame {
	if w.Entry == nil {
		return frame.Frame{Epoch: w.Request.Epoch}
	}
	w.Request.Granted.key = w.Request.Physical
	f := s.valueFrame(&w.Fill)
	if !w.forRead {
		f.Fill |= frame.WrittenBit
	}
	if w.KeepValue {
		found := &w.Request.frame
		f.Payload = found.Payload
		f.Flags = found.Flags &^ frame.FlagAwaited
		f.Fill = found.Fill
		f.Version = found.Version
		f.Structure = found.Structure
	}
	if !w.Loaded {
		f.Compact = f.Compact && w.Overwrites // a Replace needs the exact times of a full header
	}
	if s.keepsStructureInTags(&f) && f.Structure != 0 {
		f.Tagged = true
		f.Tags = uint64(f.Structure)
	}
	s.size.Observe(len(f.Payload))
	return f
}

func (s *redisStore) failSwaps(swaps []*Swap, err error, mayApplyFor time.Duration) {
	for _, w := range swaps {
		s.failSwap(w, err, mayApplyFor)
	}
}

func (s *redisStore) failSwap(w *Swap, err error, mayApplyFor time.Duration) {
	s.Counters.FillErrors.Add(1)
	w.Err = err
	if transport.Unknown(err) && !transport.DialFailed(err) {
		w.MayApplyFor = mayApplyFor
	}
}

// sentSwap is a swap in a round trip.
type sentSwap struct {
	*Swap
	command     *transport.Command
	message     message
	frame       *frame.Frame
	mayApplyFor time.Duration // how long Redis accepts the command
}

// sendSwaps makes one round trip, and sets the result of each swap.
func (s *redisStore) sendSwaps(ctx context.Context, swaps []*Swap, frames []frame.Frame) error {
	client := s.redis.Write
	if swaps[0].forRead {
		client = s.redis.Read
	}
	sending, err := s.prepareSwaps(ctx, client, swaps, frames)
	if len(sending) == 0 {
		return err
	}

	var commands []*transport.Command
	var messages []message
	readsEpoch := swaps[0].checksEpoch()
	seen := s.Epochs.Seen()
	if readsEpoch {
		commands = append(commands, transport.NewCommand(ctx, "get", s.EpochKey))
		messages = append(messages, message{})
	}
	for _, w := range sending {
		commands = append(commands, w.command)
		messages = append(messages, w.message)
	}

	sent, err := s.history.send(ctx, s.publisher.durably(client.Do), commands, messages)
	if err != nil {
		for _, w := range sending {
			s.failSwap(w.Swap, err, w.mayApplyFor)
		}
		return err
	}
	for _, w := range sending {
		s.swapReply(ctx, w, sent)
	}
	if readsEpoch {
		return s.checkBlindSwaps(ctx, sending, commands[0], seen)
	}
	return nil
}

// prepareSwaps returns the commands of swaps. It fails those whose deadlines it cannot compute, and returns one of
// their errors.
func (s *redisStore) prepareSwaps(ctx context.Context, client transport.Calls, swaps []*Swap, frames []frame.Frame) (sending []sentSwap, err error) {
	keys := make([]string, len(swaps))
	for i, w := range swaps {
		keys[i] = w.Request.Physical
	}
	times := s.redis.nodeTimes(ctx, client.Do, &s.Layout, keys)
	if err := ctx.Err(); err != nil { // before a message takes a sequence number
		s.failSwaps(swaps, err, 0)
		return nil, err
	}

	budget := client.Budget()
	if end, ok := ctx.Deadline(); ok {
		budget = min(budget, time.Until(end))
	}
	for i, w := range swaps {
		at := &times[i]
		if at.err != nil {
			err = at.err
			s.failSwap(w, err, 0)
			continue
		}
		m := s.swapMessage(w)
		deadline := at.deadline(budget)
		command := s.swapCommand(ctx, w, &frames[i], at, deadline, &m)
		mayApplyFor := max(time.Microsecond, deadline.Sub(at.Earliest))
		sending = append(sending, sentSwap{Swap: w, command: command, message: m, frame: &frames[i], mayApplyFor: mayApplyFor})
	}
	return sending, err
}

// isReplayed reports whether the value that a swap removes is removed again if Redis loses the swap. That is impossible
// for a Replace, because nothing tells its value from the previous one.
func (s *redisStore) isReplayed(w *Swap) bool {
	return w.Entry == nil || !w.Loaded && !w.continues() && !s.Denies
}

func (s *redisStore) swapMessage(w *Swap) message {
	switch {
	case w.Loaded:
		return message{}
	case !s.isReplayed(w) && !s.Authoritative:
		return withDetail(s.publisher.newMessage(publishAlways, w.Request.Physical), codeNothingRemoved)
	}
	return s.publisher.removalMessage(w.Request.Physical)
}

// Arguments of lua/swap.lua.
const (
	swapUnread    = "*"
	timeNew       = "new"
	timeContinued = "continued"
)

func (s *redisStore) swapCommand(ctx context.Context, w *Swap, f *frame.Frame, at *nodeTime, deadline servertime.Server, m *message) *transport.Command {
	var expected, yield, entry, timed, ttl, stale, replayed string
	r := w.Request
	switch {
	case w.Blind:
		expected = swapUnread
	case r.exists:
		expected = Digest(r.stored)
	}
	if w.yieldsToWriter() {
		yield = "1"
	}
	if s.isReplayed(w) {
		replayed = "1"
	}

	if w.Entry != nil {
		f.LoadedAt = at.Earliest
		if w.KeepExpiry {
			f.FreshUntil = r.frame.FreshUntil
			f.Expires = r.frame.Expires
		} else {
			w.limitTTL(at.Now)
			setExpiry(f, &w.Fill, at.Earliest)
			ttl = strconv.FormatInt(w.TTL.Microseconds(), 10)
			stale = strconv.FormatInt(w.Stale.Microseconds(), 10)
		}
		switch {
		case w.continues():
			f.LoadedAt = r.frame.LoadedAt
			timed = timeContinued
		case !f.Compact, !w.Loaded:
			timed = timeNew
		}
		entry = f.Text()
	}
	route := s.redis.route(ctx, m, r.Physical)
	return swapScript.Command(ctx, r.Physical, expected, deadline.Text(), yield, entry, timed, ttl, stale, route, m.Payload,
		s.history.keyFor(ctx, r.Physical), s.schemaText, strconv.FormatUint(f.Epoch, 10), string(s.swapKind(w, f)), replayed, w.firstWrite, s.epochKeyFor(w))
}

// swapKind returns the kind of a swap that finds a value. Concurrent calls of Extend can arrive out of order, so one that takes
// less than a second from the value does not count as a removal.
func (s *redisStore) swapKind(w *Swap, f *frame.Frame) changeKind {
	prolongs := w.KeepValue && f.FreshUntil.Add(time.Second) > w.Request.frame.FreshUntil
	switch {
	case prolongs:
		return kindStored
	case w.Entry == nil:
		return s.history.deleteKind()
	}
	return s.history.overwriteKind()
}

// The outcomes of lua/swap.lua.
const (
	swapChanged = iota
	swapApplied
	swapWriting
	swapNewer
	swapLate
)

var swapRefusals = map[int64]error{swapChanged: ErrChanged, swapWriting: ErrWriting, swapNewer: ErrNewer, swapLate: ErrChanged}

// swapReply sets the result of a swap that was sent at a time.
func (s *redisStore) swapReply(ctx context.Context, w sentSwap, sent servertime.Client) {
	reply, err := s.redis.nodeReply(ctx, w.command, sent)
	if err != nil {
		s.failSwap(w.Swap, err, w.mayApplyFor)
		return
	}
	switch outcome := reply[0].(int64); {
	case outcome == swapLate && w.firstWrite != "": // for a rewrite, ErrChanged means that another call has followed
		s.failSwap(w.Swap, errLate, 0)
		return
	case outcome != swapApplied:
		w.Err = swapRefusals[outcome]
		return
	}

	w.Err = s.publisher.confirmed(w.command, reply)
	removedUpTo := timeIn(reply)
	if w.Entry != nil {
		s.Counters.Fills.Add(1)
		removedUpTo-- // spares the value itself
	}
	w.Removal = Removal{ID: removedID(reply)}
	if s.isReplayed(w.Swap) {
		w.Removal.Extent = UpToTime(removedUpTo)
	}
}
