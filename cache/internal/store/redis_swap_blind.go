package store

import (
	"context"
	"encoding/binary"
	"errors"

	"github.com/go-nearside/nearside/cache/internal/frame"
	"github.com/go-nearside/nearside/internal/transport"
)

// A blind swap has the highest epoch that the process knows, and reads the epoch in the same round trip. If its script
// finds a higher one, it refuses the swap.
//
// The script cannot tell if the epoch is missing or on another node. It then stores a value that some readers reject, so
// that is rewritten with the new epoch. Other readers may have accepted it, even after an InvalidateAll, because they too
// read the epoch and the key separately. The rewrite therefore requires that the key still holds the first write, or it
// could undo a Take. One is enough: a still higher epoch has begun during the call, which then counts as applied before it.

var errEpochUnread = errors.New("the value was written, but the cache's epoch could not be read")

// checkBlindSwaps examines the epoch that was read along with swaps, before which seen was the highest one known. It
// rewrites the values that have an earlier one, and returns the error of that round trip.
func (s *redisStore) checkBlindSwaps(ctx context.Context, swaps []sentSwap, get *transport.Command, seen uint64) error {
	text, err := get.Text()
	epoch, ok := s.epochKeeper.check(ctx, text, err, seen)
	if ok {
		s.Epochs.Observe(epoch)
	}

	var outdated []sentSwap
	for _, w := range swaps {
		isOutdated := epoch > w.frame.Epoch
		switch {
		case w.Err == ErrChanged && !isOutdated:
			s.learnEpochOf(ctx, w.Swap)
		case w.Entry == nil, !Applied(w.Err):
		case !ok:
			s.failSwap(w.Swap, errEpochUnread, w.mayApplyFor)
		case isOutdated:
			outdated = append(outdated, w)
		}
	}
	if len(outdated) == 0 {
		return nil
	}
	return s.rewrite(ctx, outdated, epoch)
}

// rewrite stores the values of applied swaps again with an epoch, and updates their results.
func (s *redisStore) rewrite(ctx context.Context, swaps []sentSwap, epoch uint64) error {
	rewrites := make([]*Swap, len(swaps))
	frames := make([]frame.Frame, len(swaps))
	for i, w := range swaps {
		rewrites[i] = &Swap{Fill: w.Fill, Overwrites: true, Blind: true, firstWrite: identify(w.frame)}
		frames[i] = *w.frame
		frames[i].Epoch = epoch
	}
	err := s.sendSwaps(ctx, rewrites, frames)

	for i, w := range swaps {
		switch again := rewrites[i]; {
		case again.Err == ErrChanged: // the first write stands, and another call has followed it
		case Applied(again.Err):
			w.Err = again.Err
			w.Removal = again.Removal
		default: // other processes may accept the first write, so the outcome is unknown even if the rewrite was refused
			w.Err = again.Err
			w.MayApplyFor = max(again.MayApplyFor, w.mayApplyFor)
		}
	}
	return err
}

// checksEpoch reports whether a swap is a blind one, but not its rewrite.
func (s *Swap) checksEpoch() bool { return s.Blind && s.firstWrite == "" }

// epochKeyFor returns the key of the epoch if the script of a swap should try to read it, and otherwise "".
func (s *redisStore) epochKeyFor(w *Swap) string {
	if !w.checksEpoch() || w.Entry == nil || s.redis.Topology.Clustered {
		return ""
	}
	return s.EpochKey
}

// identify returns the fill id and epoch of a frame, as lua/swap.lua compares them. A Replace changes the first, and an Extend
// stores the current epoch.
func identify(f *frame.Frame) string {
	id := binary.BigEndian.AppendUint64(nil, f.Fill)
	return string(binary.BigEndian.AppendUint64(id, f.Epoch))
}

// learnEpochOf reads the key of a refused swap, whose entry may have an epoch that Redis has otherwise lost.
func (s *redisStore) learnEpochOf(ctx context.Context, w *Swap) {
	raw, err := s.redis.Read.Get(ctx, w.Request.Physical)
	if err == nil {
		s.interpret(w.Request, w.Request.Physical, raw)
	}
}
