package reading

import (
	"context"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/mode"
)

// Package cache serves local hits itself, because it can compare keys without an indirect call.

// Serves reports whether a local entry is a hit for a caller.
func (r *Reader) Serves(ctx context.Context, row *base.Row) bool {
	if row.StaleReason != 0 && mode.Of(ctx).Consistent { // it retries the loader, and gets here only if the store is not shared
		return false
	}
	anyContext := row.Lookups == 0 && r.Lookups.Latest() == 0
	return (anyContext || r.Lookups.Suit(ctx, row.Lookups)) && !(r.Kind.Tracked && r.MustBypass(ctx))
}

// ReadLocal answers the located ops that are local hits, and returns the others. It is for callers that have skipped
// the local tier.
func (r *Reader) ReadLocal(ctx context.Context, p *Plan, ops []*Op) (missed []*Op) {
	if !r.Kind.HasLocal || r.Client.LevelOf(ctx, mode.Of(ctx)) != base.LevelOrdinary {
		return ops
	}
	tier := r.tiers.Local
	var due []*base.Row
	for _, op := range ops {
		row := tier.Find(op.Hash, tier.Now())
		if row == nil || !r.Keys.Equal(r.Keys.Of(row), op.Key) || !r.Serves(ctx, row) {
			missed = append(missed, op)
			continue
		}
		op.Result = new(LocalAnswer(row))
		if r.Refresher.Claim(row, op.Hash) {
			due = append(due, row)
		}
	}
	tier.CountHits(len(ops) - len(missed))
	r.Refresher.Refresh(ctx, p.Loader, due)
	return missed
}
