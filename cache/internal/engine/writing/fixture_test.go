package writing

import (
	"context"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/reading"
	. "github.com/go-nearside/nearside/cache/internal/enginetest"
)

// fixture is a cache with a Writer and a Swapper.
type fixture struct {
	*Cache
	t       *testing.T
	w       *World
	writer  *Writer
	swapper *Swapper
}

func newFixture(t *testing.T, w *World, options ...Option) *fixture {
	return fixtureOf(t, w, w.Cache(options...))
}

func fixtureOf(t *testing.T, w *World, c *Cache) *fixture {
	finder := reading.NewReader(c.Tiers, c.Entries, c.Verifier, c.Runner, nil).Finder
	return &fixture{Cache: c, t: t, w: w, writer: NewWriter(c.Tiers, c.Entries, c.Invalidator), swapper: NewSwapper(c.Tiers, c.Entries, finder)}
}

// until returns a row with a deadline.
func (f *fixture) until(d time.Duration, key, text string) *base.Row {
	row := NewRow(key, text)
	row.Expires = f.Deadline(time.Now().Add(d))
	return row
}

func (f *fixture) setRow(ctx context.Context, row *base.Row) error {
	return f.writer.Set(ctx, []*base.Row{row})[0]
}

func (f *fixture) set(key, text string) error { return f.setRow(f.t.Context(), NewRow(key, text)) }

// update calls Update with a commit that returns err.
func (f *fixture) update(ctx context.Context, key, text string, err error) error {
	_, err = f.writer.Update(ctx, NewRow(key, text), func(context.Context) error { return err })
	return err
}

func (f *fixture) changeRow(ctx context.Context, condition Condition, row *base.Row) *Change {
	c := &Change{Row: row}
	f.swapper.Change(ctx, condition, []*Change{c})
	return c
}

func (f *fixture) change(condition Condition, key, text string) *Change {
	return f.changeRow(f.t.Context(), condition, NewRow(key, text))
}

// has checks the result of a conditional write.
func (f *fixture) has(c *Change, applied bool, err error) {
	f.t.Helper()
	Equal(f.t, "applied", c.Applied, applied)
	Is(f.t, c.Err, err)
}

// race makes another call come just before each call of a store's method.
func (f *fixture) race(method string, other func()) *Spy {
	spy := f.Spy()
	var again func()
	again = func() {
		other()
		spy.Before(method, again)
	}
	spy.Before(method, again)
	return spy
}

// staysIdle checks that nothing more is sent, such as the renewal of a lease.
func (f *fixture) staysIdle() {
	f.t.Helper()
	commands := f.w.Commands()
	f.w.Sleep(LeaseTTL)
	Equal(f.t, "later commands", f.w.Commands()-commands, 0)
}
