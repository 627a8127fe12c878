package base_test

import (
	"context"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	. "github.com/go-nearside/nearside/cache/internal/enginetest"
	"github.com/go-nearside/nearside/cache/internal/mode"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/barrier"
	"github.com/go-nearside/nearside/internal/servertime"
)

func TestImmediate_RemovesOnlyTheTransactionOfAnAuthoritativeCache(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		ordinary, authoritative := w.Cache(), w.Cache(Authoritative)
		plain := t.Context()
		Equal(t, "a plain context", authoritative.Immediate(plain), plain)
		for _, ctx := range []context.Context{Bypass(plain), InTx(plain)} {
			Equal(t, "the context for an ordinary cache", ordinary.Immediate(ctx), ctx)
			Equal(t, "the mode for an authoritative one", *mode.Of(authoritative.Immediate(Consistent(ctx))), mode.Mode{Consistent: true})
		}
	})
}

func TestCache_RefusesWorkOnceEitherOwnerIsClosed(t *testing.T) {
	for name, end := range map[string]func(*Cache){"cache": (*Cache).SetStopped, "client": func(c *Cache) { c.Process.Close() }} {
		Case(t, name, func(t *testing.T, w *World) {
			c := w.Cache()
			Is(t, c.Enter(Canceled(t.Context())), context.Canceled)
			sleep := Start(t, func() bool { return c.Sleep(time.Hour) })

			end(c)
			end(c)
			Equal(t, "the result of Sleep", sleep.Result(), false)
			Is(t, c.Enter(t.Context()), base.ErrClosed)
		})
	}
}

func TestWarn_LogsOncePerMinute(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		c := w.Cache()
		for _, step := range []struct {
			pause time.Duration
			want  int
		}{{0, 1}, {time.Minute, 1}, {time.Second, 2}, {time.Second, 2}} {
			w.Sleep(step.pause)
			c.Warn("a hook failed", ErrInjected)
			Equal(t, "warnings", c.Process.Logs.Count("nearside: a hook failed"), step.want)
		}
	})
}

func TestDeadline_IsZeroOnlyForTheZeroTime(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		c := w.Cache()
		Equal(t, "the zero time", c.Deadline(time.Time{}), 0)
		Equal(t, "the start of the clock", c.Deadline(time.Now().Add(-time.Duration(c.Now()))), -1)
		Equal(t, "a distant time has passed", c.HasPassed(c.Deadline(time.Now().AddDate(5000, 0, 0))), false)
		Equal(t, "now has passed", c.HasPassed(c.Now()), true)
		Equal(t, "no deadline has passed", c.HasPassed(0), false)
		Equal(t, "the earlier deadlines", [3]servertime.Client{base.Earlier(0, 5), base.Earlier(5, 0), base.Earlier(7, 5)}, [3]servertime.Client{5, 5, 5})
	})
}

func TestAwaitStartup_WaitsOnlyForABusThatIsNotLive(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		p := w.Process()
		await := func(ctx context.Context) *Running[bool] {
			return Start(t, func() bool {
				p.AwaitStartup(ctx)
				return true
			})
		}
		finish := p.BeginStartup()
		waiting := await(t.Context())
		Equal(t, "a call has returned during the startup", waiting.Done(), false)
		await(Canceled(t.Context())).Result()

		p.SetBus(store.BusLive)
		await(t.Context()).Result()
		finish()
		waiting.Result()
	})
}

func TestLevelOf_FollowsTheContext(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		shared, local := w.Cache().Process, w.LocalCache().Process
		level := func(p *Process, ctx context.Context) base.Level { return p.LevelOf(ctx, mode.Of(ctx)) }
		since := func(d time.Duration) context.Context { return barrier.With(t.Context(), time.Now().Add(-d)) }

		Equal(t, "a plain context", level(shared, t.Context()), base.LevelOrdinary)
		Equal(t, "Consistent", level(shared, Consistent(t.Context())), base.LevelConsistent)
		Equal(t, "Consistent without Redis", level(local, Consistent(t.Context())), base.LevelOrdinary)
		Equal(t, "a future barrier", level(local, since(-time.Second)), base.LevelSource)
		Equal(t, "a recent barrier", level(shared, since(time.Second)), base.LevelConsistent)
		Equal(t, "an old barrier", level(shared, since(TTL/2)), base.LevelOrdinary)
		Equal(t, "an old barrier and Consistent", level(shared, Consistent(since(TTL/2))), base.LevelConsistent)

		// Without messages, a copy is outdated for as long as the longest LocalTTL.
		shared.SetBus(store.BusDisabled)
		shared.Cache("brief", func(s *Setup) { s.Policy.LocalTTL = time.Second })
		Equal(t, "an old barrier without a bus", level(shared, since(TTL/2)), base.LevelConsistent)
		Equal(t, "a barrier before all copies", level(shared, since(2*TTL)), base.LevelOrdinary)
	})
}

func TestExtendSession_MakesReadsConsistentUnlessRedisFails(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		ctx, session := InSession(t.Context())
		w.Process(WithoutRedis).ExtendSession(ctx)
		Equal(t, "the session's deadline without Redis", session.Until(), 0)

		p := w.Process()
		p.ExtendSession(ctx)
		Equal(t, "the level after a write", p.LevelOf(ctx, mode.Of(ctx)), base.LevelConsistent)
		p.SetFailing(true)
		Equal(t, "the level during an outage", p.LevelOf(ctx, mode.Of(ctx)), base.LevelOrdinary)
	})
}
