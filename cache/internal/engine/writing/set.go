package writing

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/reading"
	"github.com/go-nearside/nearside/cache/internal/store"
)

// maxSetAttempts limits the attempts of a Set under contention. There is only one unless the cache has
// Kind.LastWriteWins.
const maxSetAttempts = 32

var errSetTracked = fmt.Errorf("%w: its dependencies are unknown; with Policy.TrackDependencies, call Invalidate or Fetch", base.ErrNotKept)

// setOp is one key of a Set.
type setOp struct {
	row    *base.Row
	write  *write // the current attempt
	result *error // its element of the result of Set
}

// Set stores the values of rows in both tiers, and deletes the keys for which that fails. It returns an error per row.
func (wr *Writer) Set(ctx context.Context, rows []*base.Row) []error {
	ctx = wr.Immediate(ctx)
	errs := make([]error, len(rows))
	for from := 0; from < len(rows); from += reading.MaxBatch {
		var ops []setOp
		for i := from; i < min(from+reading.MaxBatch, len(rows)); i++ {
			errs[i] = wr.entries.SetDeadline(rows[i])
			if errs[i] == nil {
				ops = append(ops, setOp{row: rows[i], result: &errs[i]})
			}
		}
		for attempt := 1; len(ops) > 0; attempt++ {
			ops = wr.attemptSet(ctx, ops, attempt < maxSetAttempts)
		}
	}
	wr.Client.ExtendSession(ctx)
	return errs
}

// attemptSet makes one attempt, and sets the result of each op. With mayRepeat, it returns the ops that need another.
func (wr *Writer) attemptSet(ctx context.Context, ops []setOp, mayRepeat bool) (repeat []setOp) {
	ops, writes := wr.newWrites(ops)
	if len(ops) == 0 {
		return nil
	}

	uncommitted := !wr.WritesShared(ctx)
	onlyInvalidates := uncommitted || !wr.Kind.StoresWrites
	if onlyInvalidates && !wr.Ended() {
		wr.invalidateInstead(ctx, ops, uncommitted)
		return nil
	}
	if err := wr.Enter(ctx); err != nil {
		wr.failUnsent(ctx, ops, err)
		return nil
	}
	defer wr.Leave()

	wr.writeAll(ctx, ops, writes)
	repeat, unwritten := wr.settle(ops, mayRepeat)
	wr.removeUnwritten(ctx, unwritten)
	return repeat
}

// failUnsent fails ops that have not begun. With a loader, the source has probably changed, so their keys are invalidated.
func (wr *Writer) failUnsent(ctx context.Context, ops []setOp, err error) {
	if !wr.Kind.OnlyCopies && !wr.Ended() {
		wr.removeUnwritten(ctx, ops)
	}
	for _, op := range ops {
		switch {
		case *op.result == nil:
			*op.result = err
		case !errors.Is(*op.result, err):
			*op.result = errors.Join(err, *op.result)
		}
	}
}

// writeAll takes the writes of ops through all their steps.
func (wr *Writer) writeAll(ctx context.Context, ops []setOp, writes []*write) {
	renewal := wr.begin(ctx, writes...)
	defer wr.end(renewal, writes...)
	for _, op := range ops {
		op.write.fill, op.write.err = wr.entries.EncodeWritten(op.row)
	}
	wr.send(ctx, writes...)
}

// newWrites gives each op a new write, and fails those whose keys are invalid. It returns the others.
func (wr *Writer) newWrites(ops []setOp) (valid []setOp, writes []*write) {
	for _, op := range ops {
		w, err := wr.newWrite(op.row)
		*op.result = err
		if err != nil {
			continue
		}
		w.lastWins = wr.Kind.LastWriteWins
		w.unleased = true
		op.write = w
		valid = append(valid, op)
		writes = append(writes, w)
	}
	return valid, writes
}

// invalidateInstead invalidates the keys of values that must not be stored. That is an error unless the caller has
// asked for it.
func (wr *Writer) invalidateInstead(ctx context.Context, ops []setOp, intended bool) {
	for i, err := range wr.invalidator.Invalidate(ctx, physicalKeys(ops)) {
		if store.Applied(err) && !intended {
			err = errors.Join(errSetTracked, err)
		}
		*ops[i].result = err
	}
}

// settle sets the results of ops from their writes. It returns the ops that have lost a race and are repeated, and
// those whose keys must be deleted.
func (wr *Writer) settle(ops []setOp, mayRepeat bool) (repeat, unwritten []setOp) {
	for _, op := range ops {
		w := op.write
		*op.result = w.err

		// A write that a later one has replaced counts as stored, unless that may have a lower version.
		succeeded := w.outcome == stored || w.outcome == superseded && !wr.Kind.Versioned
		if succeeded {
			continue
		}
		lostRace := w.outcome == superseded || w.outcome == refused
		switch {
		case w.outcome == older:
			*op.result = base.ErrNotKept
		case lostRace && w.lastWins && mayRepeat:
			repeat = append(repeat, op)
		default:
			unwritten = append(unwritten, op)
		}
	}
	return repeat, unwritten
}

// removeUnwritten deletes the keys of failed Sets, and sets their errors.
func (wr *Writer) removeUnwritten(ctx context.Context, ops []setOp) {
	if len(ops) == 0 {
		return
	}
	cutoffs := make([]store.Cutoff, len(ops))
	for i, op := range ops {
		cutoffs[i] = op.write.cutoff()
	}

	for i, removal := range wr.invalidator.InvalidateBefore(ctx, physicalKeys(ops), cutoffs) {
		op := ops[i]
		err := errors.Join(*op.result, removal)
		looksStored := store.Applied(*op.result) && store.Applied(removal) // also with ErrUnpublished
		expired := wr.HasPassed(op.row.Expires)                            // such a value only replaces the previous one
		if looksStored && !expired {
			err = notKept(cmp.Or(err, ctx.Err()))
		}
		*op.result = err
	}
}

// cutoff returns the cutoff for the delete that follows a failed write. If its value would have been the only copy, the
// delete must spare the values of later writes, however late it arrives (design rule 13).
func (w *write) cutoff() store.Cutoff {
	switch {
	case !w.lastWins:
		return store.Cutoff{}
	case w.State == store.StateGranted:
		return store.Cutoff{Extent: store.UpToTime(w.Granted.At)}
	}
	return store.CutoffOfCall(w.began)
}

// notKept returns ErrNotKept, with its cause unless that is nil.
func notKept(cause error) error {
	if cause == nil {
		return base.ErrNotKept
	}
	return fmt.Errorf("%w: %w", base.ErrNotKept, cause)
}

func physicalKeys(ops []setOp) []string {
	physical := make([]string, len(ops))
	for i, op := range ops {
		physical[i] = op.write.Physical
	}
	return physical
}
