package writing

import (
	"context"
	"errors"

	"github.com/go-nearside/nearside/cache/internal/callstack"
	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/loading"
	"github.com/go-nearside/nearside/cache/internal/mode"
	"github.com/go-nearside/nearside/internal/option"
)

var errUpdateAuthoritative = option.Refuse("Policy.Authoritative", true, "Update may discard its value after a concurrent write; use Set or Replace")

// Update takes the lease of a row's key, calls commit to set the row's value, and stores that. It returns the row for
// the caller, or nil if commit has failed. Unless the value is stored, the key is invalidated, also after a panic,
// because the source may have changed.
func (wr *Writer) Update(ctx context.Context, row *base.Row, commit func(context.Context) error) (result *base.Row, err error) {
	if wr.Kind.Authoritative {
		return nil, errUpdateAuthoritative
	}
	if err := wr.Enter(ctx); err != nil {
		return nil, err
	}
	defer wr.Leave()
	w, err := wr.newWrite(row)
	if err != nil {
		return nil, err
	}
	defer wr.Client.ExtendSession(ctx)

	storesValue := wr.Kind.StoresWrites && !mode.Of(ctx).Uncommitted() // a transaction may still roll back
	defer func() {
		if w.outcome == stored || w.outcome == older {
			return
		}
		unconfirmed := wr.invalidator.Invalidate(ctx, []string{w.Physical})[0]
		if result != nil { // ErrUnconfirmed implies a commit
			err = errors.Join(err, unconfirmed)
		}
	}()
	if storesValue {
		renewal := wr.begin(ctx, w)
		defer wr.end(renewal, w)
	}

	updating, update := loading.BeginUpdate(ctx, wr.Cache)
	defer update.End()
	updating = mode.With(updating, func(m *mode.Mode) { m.Consistent = true })
	callstack.Load(func() { err = commit(updating) })
	if err != nil {
		return nil, err
	}
	if !storesValue {
		return row, nil
	}

	w.fill, _, err = wr.entries.Encode(row)
	if err != nil {
		return row, err
	}
	wr.send(ctx, w)
	return w.fill.Entry, w.err
}
