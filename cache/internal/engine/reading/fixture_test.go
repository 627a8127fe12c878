package reading

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/loading"
	. "github.com/go-nearside/nearside/cache/internal/enginetest"
)

// fixture is a cache with a Reader. Its reads skip the local tier, as those that reach a Reader have.
type fixture struct {
	*Cache
	t      *testing.T
	w      *World
	reader *Reader
}

func newFixture(t *testing.T, w *World, options ...Option) *fixture {
	return fixtureOf(t, w, w.Cache(options...))
}

func fixtureOf(t *testing.T, w *World, c *Cache) *fixture {
	newOp := func() *Op { return &Op{Address: base.Address{Key: new(string)}} }
	return &fixture{Cache: c, t: t, w: w, reader: NewReader(c.Tiers, c.Entries, c.Verifier, c.Runner, newOp)}
}

// sibling returns another cache of the same process.
func (f *fixture) sibling(name string, options ...Option) *fixture {
	return fixtureOf(f.t, f.w, f.Process.Cache(name, options...))
}

func (f *fixture) plan() *Plan { return &Plan{Loader: f.Loader} }

func (f *fixture) planFor(purpose Purpose) *Plan {
	p := &Plan{Purpose: purpose, Loader: f.Loader}
	if !purpose.readsStore() {
		p.LoadedAfter = f.Now()
	}
	return p
}

func opsOf(keys ...string) (ops []*Op) {
	for _, key := range Keys(keys...) {
		ops = append(ops, &Op{Address: base.Address{Key: key}})
	}
	return ops
}

// read reads keys, and tells an enclosing load of that.
func (f *fixture) read(ctx context.Context, p *Plan, keys ...string) []*Op {
	ops := opsOf(keys...)
	f.reader.Read(ctx, p, ops)
	f.reader.ObserveAll(ctx, ops)
	return ops
}

// getWith reads a key, and waits until its fill has ended.
func (f *fixture) getWith(ctx context.Context, p *Plan, key string) *Answer {
	defer synctest.Wait()
	return f.read(ctx, p, key)[0].Result
}

func (f *fixture) get(key string) *Answer { return f.getWith(f.t.Context(), f.plan(), key) }

// startWith begins the read of a key.
func (f *fixture) startWith(ctx context.Context, p *Plan, key string) *Running[*Answer] {
	return Start(f.t, func() *Answer { return f.read(ctx, p, key)[0].Result })
}

func (f *fixture) start(key string) *Running[*Answer] {
	return f.startWith(f.t.Context(), f.plan(), key)
}

// startHeld begins a read whose load waits until release is called.
func (f *fixture) startHeld(key string) (call *Running[*Answer], release func()) {
	release = f.w.HoldLoad()
	return f.start(key), release
}

// holdFill makes the next fill wait until release is called.
func (f *fixture) holdFill() (release func()) {
	gate := make(chan struct{})
	f.Spy().Before("Fill", func() { <-gate })
	return func() {
		close(gate)
		synctest.Wait()
	}
}

// expire leaves a value in both tiers that may only be served stale.
func (f *fixture) expire(key, text string) *base.Row {
	row := f.Copy(key, text)
	f.w.Sleep(TTL + time.Second)
	return row
}

// inRedis reports whether Redis has anything for a key, even a lease.
func (f *fixture) inRedis(key string) bool {
	synctest.Wait()
	return f.w.Redis.Exists(f.Address(key).Physical)
}

// is checks an answer against a text such as "v from loader, miss".
func (f *fixture) is(a *Answer, want string) *Answer {
	f.t.Helper()
	text := Text(a.Row)
	switch {
	case !a.DescribesRow():
		text = a.Err.Error()
	case a.Err != nil:
		text = None
	}
	got := fmt.Sprintf("%s from %s, %s", text, a.Tier, a.Why)
	if a.Stale {
		got = "stale " + got
	}
	Equal(f.t, "the answer", got, want)
	return a
}

// around returns a tracked cache whose loader calls read, and returns "page".
func (f *fixture) around(read func(ctx context.Context), options ...Option) *fixture {
	loader := Loading(func(ctx context.Context, _ string) (string, error) {
		read(ctx)
		return "page", nil
	})
	return f.sibling("outer", append([]Option{loader, Tracked}, options...)...)
}

// builtFrom returns a tracked cache whose loader reads a key of this one.
func (f *fixture) builtFrom(key string, options ...Option) *fixture {
	return f.around(func(ctx context.Context) { f.read(ctx, f.plan(), key) }, options...)
}

// refresh reloads a key in the background, whether or not that is due.
func (f *fixture) refresh(key string) {
	f.reader.Refresher.Refresh(f.t.Context(), f.Loader, []*base.Row{NewRow(key, "")})
	synctest.Wait()
}

// inAudit calls read as the loader of an audit would.
func (f *fixture) inAudit(read func(ctx context.Context)) {
	g := f.reader.Refresher.newGroup(f.t.Context())
	g.Begin(f.t.Context(), Func(func(ctx context.Context, _ string) (string, error) {
		read(ctx)
		return "v", nil
	}))
	defer g.Values.Release()
	defer g.EndBackground()
	f.Runner.Load(g.Context, &g.Group, loading.Call{Keys: Keys("audited"), Repeats: true})
}

func withoutLeaseWait(s *Setup) { s.Policy.LeaseWait = base.Off }
func fallbackError(s *Setup)    { s.Policy.FallbackError = true }
func fallbackStale(s *Setup)    { s.Policy.FallbackStale = true }

const softTimeout = time.Second

func withSoftTimeout(s *Setup) { s.Policy.SoftTimeout = softTimeout }
