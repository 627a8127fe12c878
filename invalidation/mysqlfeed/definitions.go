package mysqlfeed

import (
	"context"
	"slices"
	"time"

	"github.com/go-nearside/nearside/invalidation/feed"
)

// define invalidates the tables that DDL may have changed, and reads their definitions again.
func (r *reader) define(ctx context.Context, s statement) error {
	var rules []string
	for name, t := range r.catalog.Load().tables {
		if s.mentions(name) {
			rules = append(rules, t.affected()...)
		}
	}
	if len(rules) == 0 {
		return nil
	}
	if s.onlyCreates {
		return r.reread(ctx, r.open().batch, nil)
	}
	r.open().batch.All("a TRUNCATE or DDL statement", rules...)
	return r.reread(ctx, r.open().batch, rules) // waits for the metadata locks of the statement
}

// rereadEvery is how often the definitions are compared with those in the catalog.
const rereadEvery = 10 * time.Second

// findUnloggedDDL rereads the definitions if that is due. It is called between transactions.
func (r *reader) findUnloggedDDL(ctx context.Context) error {
	if time.Since(r.catalog.Load().read) < rereadEvery {
		return nil
	}
	batch := r.to.Batch()
	if err := r.reread(ctx, batch, nil); err != nil {
		return err
	}
	return r.queue.Add(ctx, batch, uint64(r.position()))
}

// reread replaces the catalog, and invalidates the tables whose definitions have changed, unless the current statement
// explains that. The cause is DDL that was not logged, or that has not been reached yet.
func (r *reader) reread(ctx context.Context, batch *feed.Batch, explained []string) error {
	known := r.catalog.Load()
	c, err := r.readCatalog(ctx, r.server)
	if err != nil {
		return err
	}
	if c.resolves(known) {
		return errResolved
	}
	r.catalog.Store(c)
	changed := slices.DeleteFunc(c.changedSince(known), func(rule string) bool { return slices.Contains(explained, rule) })
	if len(changed) > 0 {
		batch.All("the definition of a table has changed", changed...)
	}
	return nil
}
