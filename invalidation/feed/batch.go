package feed

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/guard"
	"github.com/go-nearside/nearside/internal/nesting"
	"github.com/go-nearside/nearside/internal/retry"
)

// Batch collects and deduplicates the invalidations for a set of changes, in bounded memory. It is not
// safe for concurrent use.
//
// For authors of sources.
type Batch struct {
	feed  *Feed
	drops map[target]drops
	rows  uint64

	declared map[*rule]int // the tags that each declaration has added, except in merged batches; see maxDeclaredTags
	causes   []flushCause  // that were recorded for declarations
}

// Row adds an inserted or deleted row, or one side of an update. Rows of unregistered tables are
// ignored. The row is not retained.
func (b *Batch) Row(table string, row Row) {
	b.addRows(b.feed.rules[table], row) // the rules are immutable while Run is active
}

// Update adds an update to the rules that it may concern; see [Options].Columns. rows has the old row, if the source
// provides it, and then the new one. same reports whether a column of the new row is known to be unchanged.
func (b *Batch) Update(table string, same func(column string) bool, rows ...Row) {
	if len(rows) == 0 {
		return
	}
	var concerned []*rule
	for _, r := range b.feed.rules[table] {
		if !r.skips(same, rows[len(rows)-1]) {
			concerned = append(concerned, r)
		}
	}
	b.addRows(concerned, rows...)
}

func (b *Batch) addRows(rules []*rule, rows ...Row) {
	for _, row := range rows {
		invalidates := false
		for _, r := range rules {
			if b.apply(r, row) {
				invalidates = true
			}
		}
		if invalidates {
			b.rows++
		}
	}
}

// apply runs a rule, and reports whether the row invalidates anything. Otherwise an empty batch remains empty, so that its
// transaction needs no visibility check.
func (b *Batch) apply(r *rule, row Row) (invalidates bool) {
	if b.hasAll(r) {
		return true
	}
	guard.Run(func() error { return r.add(b, row) }, func(err error) {
		invalidates = !errors.Is(err, ErrSkip)
		if err != nil && invalidates {
			b.addAll(r)
			b.ruleFailed(r, err)
		}
	})
	return invalidates
}

// ruleFailed records that the error of a rule has invalidated its whole target.
func (b *Batch) ruleFailed(r *rule, err error) {
	cause := flushCause{target: r.scope(), why: "no key could be derived from a row"}
	if old, ok := errors.AsType[*oldValueError](err); ok {
		cause.why = fmt.Sprintf("%v of %s", old, r.table)
		cause.remedy = old.remedy(r.table)
		if r.declaration != nil {
			cause.remedy = "make the source send it; for PostgreSQL, see the old values in docs/postgresql.md"
		}
		err = nil
	} else if _, ok := errors.AsType[*absentColumnError](err); ok {
		cause.why = "a rule reads a column that the rows of " + r.table + " lack"
		cause.remedy = absentColumnRemedy
	} else if spelling, ok := errors.AsType[*spellingError](err); ok {
		cause.why = fmt.Sprintf("%v, in %s", spelling, r.table)
		cause.remedy = spellingRemedy
		err = nil
	} else if errors.Is(err, errUndecodable) {
		cause.remedy = "fix the cause named in the error"
	}
	b.recordWhole(r, cause, err)
}

// All invalidates every row of the given tables, or of all tables if none is given. Use it when the
// changed rows are unknown. The reason is logged, and reported by Check if it recurs. Reasons that differ only
// after a colon count as one.
func (b *Batch) All(why string, tables ...string) { b.Warn(why, "", tables...) }

// Warn is All for a cause that an operator should remove. Check reports it with the remedy for five minutes.
func (b *Batch) Warn(why, remedy string, tables ...string) {
	for table, rules := range b.feed.rules {
		if len(tables) > 0 && !slices.Contains(tables, table) {
			continue
		}
		for _, r := range rules {
			if b.addAll(r) {
				b.recordWhole(r, flushCause{r.scope(), why, remedy}, nil)
			}
		}
	}
}

func (b *Batch) of(r *rule) drops {
	d, known := b.drops[r.to]
	if !known {
		d = r.drops(func() {
			b.feed.wholeInvalidated(flushCause{target: r.name, why: fmt.Sprintf("more than %d keys changed in one batch", maxKeys)}, nil)
		})
		b.drops[r.to] = d
	}
	return d
}

// Places returns the number of caches and tag sets with pending invalidations.
func (b *Batch) Places() int { return len(b.drops) }

// Empty reports whether there is nothing to invalidate.
func (b *Batch) Empty() bool { return len(b.drops) == 0 }

// Add merges another batch, which must not be used afterward.
func (b *Batch) Add(other *Batch) {
	for to, d := range other.drops {
		if mine, known := b.drops[to]; known {
			mine.merge(d)
		} else {
			b.drops[to] = d
		}
	}
	b.rows += other.rows
}

// Invalidate applies and empties the batch, retrying until Redis confirms every invalidation. The
// source may acknowledge the changes only after it returns nil. It fails if ctx is done or a cache is
// closed.
func (b *Batch) Invalidate(ctx context.Context) error {
	for backoff := newBackoff(); ; {
		if done, err := b.Try(ctx, false); done || err != nil {
			return err
		}
		if !backoff.Sleep(ctx.Done()) {
			return ctx.Err()
		}
	}
}

// Try makes one attempt to invalidate the batch, removes the confirmed parts, and reports whether
// nothing is left. With keep, it removes nothing, so that changes that are not yet visible can be
// invalidated again. It returns an error if a cache was closed.
func (b *Batch) Try(ctx context.Context, keep bool) (done bool, err error) {
	b.declared = nil // the batch may be used again
	b.causes = nil
	clients := map[*cache.Client]struct{}{}
	mostTags := 0
	for to, d := range b.drops {
		clients[to.client] = (struct{}{})
		if to.cache == nil {
			mostTags = max(mostTags, d.size())
		}
	}
	done = true
	// Each round covers all clients, because a cache may be built from a cache of another client.
	for left := nesting.Rounds(len(b.drops), mostTags); left > 0; left-- {
		for client := range clients {
			confirmed, err := b.sendRound(ctx, client, keep || left > 1)
			if err != nil {
				return false, err
			}
			if !confirmed { // an unreachable client must not block the others
				delete(clients, client)
				done = false
			}
		}
	}
	if done && !keep {
		b.feed.rowsDone.Add(b.rows)
		b.rows = 0
	}
	return done && !keep, nil
}

// sendRound invalidates the targets of one client, keys before tags.
func (b *Batch) sendRound(ctx context.Context, client *cache.Client, keep bool) (confirmed bool, err error) {
	confirmed = true
	for _, tags := range []bool{false, true} {
		for to, d := range b.drops {
			if to.client != client || tags != (to.cache == nil) {
				continue
			}
			switch err := d.invalidate(ctx, keep || !confirmed); {
			case errors.Is(err, cache.ErrClosed):
				return false, err
			case err != nil:
				confirmed = false
			case !keep && confirmed:
				delete(b.drops, to)
			}
		}
	}
	return confirmed, nil
}

func newBackoff() retry.Backoff { return retry.Backoff{Min: 50 * time.Millisecond, Max: time.Second} }
