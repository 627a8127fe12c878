package engine

import (
	"context"
	"errors"
	"fmt"

	"github.com/go-nearside/nearside/cache/internal/mode"
	"github.com/go-nearside/nearside/cache/internal/store"
)

// maxSetRounds limits how often a Set of the only copy is repeated under contention.
const maxSetRounds = 32

var errSetTracked = fmt.Errorf("%w: its dependencies are unknown; with Policy.TrackDependencies, call Invalidate or Fetch", ErrNotKept)

// setOp is one key of a Set.
type setOp struct {
	*write
	row *Row
	err *error
}

// Set stores the values of rows in both tiers, and deletes the keys for which that fails. It returns an error per row.
func (e *Engine) Set(ctx context.Context, rows []*Row) []error {
	ctx, errs := e.Immediate(ctx), make([]error, len(rows))
	for from := 0; from < len(rows); from += MaxBatch {
		var part []setOp
		for i := from; i < min(from+MaxBatch, len(rows)); i++ {
			if errs[i] = e.checkDeadline(rows[i]); errs[i] == nil {
				part = append(part, setOp{row: rows[i], err: &errs[i]})
			}
		}
		for round := 1; len(part) > 0; round++ {
			part = e.setPart(ctx, part, round == maxSetRounds)
		}
	}
	e.rt.extendSession(ctx)
	return errs
}

// setPart makes one attempt. Unless that is the last, it returns the keys to repeat, because their leases were lost
// or a concurrent Set may have stored a lower version.
func (e *Engine) setPart(ctx context.Context, part []setOp, last bool) (repeat []setOp) {
	var ops, failed []setOp
	var writes []*write
	for _, op := range part {
		if op.write, *op.err = e.newWrite(op.row); *op.err == nil {
			op.lastWins = e.loader == nil || !e.rt.Backend.Shared()
			ops, writes = append(ops, op), append(writes, op.write)
		}
	}
	if len(ops) == 0 {
		return nil
	}
	if uncommitted := mode.Of(ctx).Uncommitted(); (uncommitted || e.policy.TrackDependencies) && !e.ended() { // as in Update
		for i, err := range e.Invalidate(ctx, physicalKeys(ops)) {
			if *ops[i].err = err; err == nil && !uncommitted {
				*ops[i].err = errSetTracked
			}
		}
		return nil
	}
	if err := e.enter(ctx); err != nil {
		for _, op := range ops {
			*op.err = err
		}
		return nil
	}
	defer e.rt.Work.Leave()
	defer e.beginWrites(ctx, writes...).Stop()
	for _, op := range ops {
		_, op.write.err = e.encode(&op.fill, op.row)
	}
	e.fillWrites(ctx, writes...)
	for _, op := range ops {
		switch *op.err = op.write.err; {
		case op.result == writeOlder:
			*op.err = ErrNotKept
		case op.result == writeStored, op.result == writeSuperseded && e.values.Version == nil:
		case op.result != writeFailed && op.lastWins && !last:
			repeat = append(repeat, op)
		default:
			failed = append(failed, op)
		}
	}
	e.removeUnwritten(ctx, failed)
	return repeat
}

func physicalKeys(ops []setOp) []string {
	physical := make([]string, len(ops))
	for i, op := range ops {
		physical[i] = op.Physical
	}
	return physical
}

// removeUnwritten deletes the keys of failed Sets and sets their errors. If their values would have been the only
// copies, the deletes spare the values of later Sets, however late they arrive (design rule 13).
func (e *Engine) removeUnwritten(ctx context.Context, ops []setOp) {
	if len(ops) == 0 {
		return
	}
	cutoffs := make([]store.Cutoff, len(ops))
	for i, op := range ops {
		switch {
		case !op.lastWins:
		case op.State == store.StateGranted:
			cutoffs[i].Server = op.Granted.At
		case op.began.Known:
			cutoffs[i].Server = op.began.Latest
		default:
			cutoffs[i].Local = op.began.Now
		}
	}
	e.Counters.Invalidated.Add(uint64(len(ops)))
	for i, unconfirmed := range e.Pending.SubmitBefore(ctx, physicalKeys(ops), cutoffs) {
		err := errors.Join(*ops[i].err, unconfirmed)
		if err == nil && !e.hasPassed(ops[i].row.Expires) { // an expired value only replaces the previous one
			if err = ErrNotKept; ctx.Err() != nil {
				err = fmt.Errorf("%w: %w", ErrNotKept, ctx.Err())
			}
		}
		*ops[i].err = err
	}
}
