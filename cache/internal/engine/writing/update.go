package writing

import (
	"context"
	"errors"

	"github.com/go-nearside/nearside/cache/internal/caller"
	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/lookups"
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

	storesValue := wr.Kind.StoresWrites && wr.WritesShared(ctx)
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

	logged := &loggedContext{Context: ctx}
	updating := mode.With(logged, func(m *mode.Mode) { m.Consistent = true })
	caller.Run(updating, caller.Loader, func(ctx context.Context) { err = commit(ctx) })
	if err != nil {
		return nil, err
	}
	if !storesValue {
		return row, nil
	}
	verdict := wr.JudgeLookups(&logged.log, []base.Key{w.Key}, false, lookups.Described)
	if verdict.Private {
		return row, nil
	}

	w.fill, err = wr.entries.EncodeWritten(row)
	if err != nil {
		return row, err
	}
	wr.entries.SetLookups(&w.fill, wr.Lookups.OfWrites()) // EncodeWritten omits them in a cache without a loader
	wr.send(ctx, w)
	return w.fill.Entry, w.err
}

// loggedContext records the lookups of an Update's function, as the scope of a load does.
type loggedContext struct {
	context.Context
	log lookups.Log
}

func (c *loggedContext) Value(key any) any {
	value := c.Context.Value(key)
	c.log.Note(key, value)
	return value
}
