package topology

import (
	"context"
	"io"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// successiveClocks is a hook that gives each server of a deployment its own clock.
type successiveClocks struct {
	current atomic.Pointer[redistest.ShiftedClock]
}

func (c *successiveClocks) shift(by time.Duration) { c.current.Store(redistest.NewShiftedClock(by)) }

func (*successiveClocks) DialHook(next redis.DialHook) redis.DialHook { return next }

func (c *successiveClocks) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error { return c.current.Load().ProcessHook(next)(ctx, cmd) }
}

func (c *successiveClocks) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		return c.current.Load().ProcessPipelineHook(next)(ctx, cmds)
	}
}

// skewedDeployment has a first server whose clock is ahead.
type skewedDeployment struct {
	*deployment
	clocks successiveClocks
}

const skew = 10 * time.Minute

func newSkewedDeployment(t *testing.T) *skewedDeployment {
	redistest.Slow(t)
	t.Parallel()
	d := &skewedDeployment{deployment: standaloneDeployment(t)}
	d.clocks.shift(skew)
	return d
}

// open returns a service whose commands for the values of authoritative caches fail while refusing is set.
func (d *skewedDeployment) open(t *testing.T) (s *service, refusing *atomic.Bool) {
	rdb, refusing := d.nodes()[0].Client(t), new(atomic.Bool)
	rdb.AddHook(Interceptor(func(cmd redis.Cmder) error {
		if refusing.Load() && slices.ContainsFunc(StringArgs(cmd), func(arg string) bool { return strings.Contains(arg, ":hashed:") }) {
			return io.EOF
		}
		return nil
	}))
	rdb.AddHook(&d.clocks)
	return d.openOn(t, rdb), refusing
}

// failOver loses nothing.
func (d *skewedDeployment) failOver(shift time.Duration) {
	d.snapshot()
	d.crash()
	d.clocks.shift(shift)
	d.recover()
}

func TestRetry_LogsOutASessionFromAServerWhoseClockWasAhead(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	for name, deploys := range map[string]bool{"in the same process": false, "in one that never saw that server": true} {
		t.Run(name, func(t *testing.T) {
			d := newSkewedDeployment(t)
			s, refusing := d.open(t)
			setAll(t, s.sessions, logins)
			d.failOver(0)
			awaitReplay(t, s.client)
			if deploys {
				MustDo(t, s.client.Close())
				s, refusing = d.open(t)
			}

			refusing.Store(true)
			MustBe(t, s.sessions.Invalidate(t.Context(), logins...), cache.ErrUnconfirmed)
			refusing.Store(false)
			awaitReplay(t, s.client)
			mustHave(t, s.sessions, logins, 0)
		})
	}
}

// The replay is due after the first failover, and is delayed until after the second.
func TestReplay_SparesALoginFromAServerWhoseClockWasBehind(t *testing.T) {
	d := newSkewedDeployment(t)
	s, refusing := d.open(t)
	setAll(t, s.sessions, logins[:len(logins)/2]) // the other logouts find nothing
	MustDo(t, s.sessions.Invalidate(t.Context(), logins...))
	d.failOver(0)
	refusing.Store(true)
	ReplayAll(s.sessions)

	other, _ := d.open(t)
	setAll(t, other.sessions, logins)
	MustDo(t, other.client.Close())
	d.failOver(skew)
	refusing.Store(false)
	mustKeepLogins(t, s)
}

// The estimate of the clock is too high, as after a delayed reply.
func TestGet_WithoutALoaderLetsRedisDecideTheExpiry(t *testing.T) {
	for name, stale := range map[string]time.Duration{"without StaleTTL": 0, "with it": time.Minute} {
		t.Run(name, func(t *testing.T) {
			InFakeWorld(t, func(t *testing.T, w *World) {
				i := w.Instance(t, WithoutLoader, LocalTTL(cache.Off), func(s *Setup) { s.Policy.TTL, s.Policy.StaleTTL = 5*time.Second, stale })
				MustDo(t, i.Set(t.Context(), "k", V1))
				ShiftServerClock(i.Client, 2*i.Policy().TTL)
				i.MustGet(t, "k", V1)
				time.Sleep(i.Policy().TTL)
				i.MustMiss(t, "k")
			})
		})
	}
}

// The id of the overwritten value is later than that of its successor.
func TestReplay_SparesAValueThatOverwritesOneFromAClockThatWasAhead(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	for name, test := range map[string]struct {
		logOut, busy bool
		nextClock    time.Duration
	}{
		"on the same clock":                       {},
		"after more changes than the history has": {busy: true},
		"on one that is ahead again":              {nextClock: skew},
		"on one in between":                       {nextClock: skew / 2},
		"on one further behind":                   {nextClock: -skew},
		"after a logout":                          {logOut: true},
		"after a logout, on one in between":       {logOut: true, nextClock: skew / 2},
	} {
		t.Run(name, func(t *testing.T) {
			d := newSkewedDeployment(t)
			s, _ := d.open(t)
			setAll(t, s.sessions, logins)
			d.failOver(0)
			awaitReplay(t, s.client)
			if test.busy {
				setAll(t, s.sessions, Bulk("other login", 1100))
			}
			if test.logOut {
				MustDo(t, s.sessions.Invalidate(t.Context(), logins...))
			}
			setAll(t, s.sessions, logins)

			d.failOver(test.nextClock)
			ReplayAll(s.sessions)
			mustKeepLogins(t, s)
		})
	}
}
