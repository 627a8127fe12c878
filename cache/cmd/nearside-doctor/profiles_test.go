package main

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/transport"
	"github.com/go-nearside/nearside/lock"
	"github.com/go-nearside/nearside/ratelimit"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

const patience = 15 * time.Second

// application uses each feature independently of the doctor's own tests.
type application struct {
	t       *testing.T
	server  *redistest.Server
	addr    string
	log     redistest.Log
	version atomic.Int64 // of every row
}

func newApplication(t *testing.T, profile redistest.Profile) *application {
	server := redistest.Start(t)
	return &application{t: t, server: server, addr: server.Restrict(t, profile)}
}

func (a *application) redis() *redis.Client {
	return a.server.Client(a.t, func(o *redis.Options) { o.Addr = a.addr })
}

func (a *application) logger() *slog.Logger { return slog.New(slog.NewTextHandler(&a.log, nil)) }

func (a *application) instance() *cache.Cache[int, int64] {
	client, err := cache.Open(a.redis(), cache.Config{ReadBudget: patience, WriteBudget: patience, Logger: a.logger()})
	must(a.t, err)
	a.t.Cleanup(func() { client.Close() })
	rows, err := cache.New(client, "rows", cache.Single(func(context.Context, int) (int64, error) { return a.version.Load(), nil }),
		cache.Policy{TTL: time.Hour}, cache.Hooks[int, int64]{Tags: func(int, int64) []string { return []string{"tag"} }})
	must(a.t, err)
	redistest.Within(patience, func() bool { return client.Bus().Live() || client.Bus().Health().Problem != nil })
	return rows
}

func (a *application) cacheWorks() bool {
	ctx, writer := a.t.Context(), a.instance()
	var keys []int
	for key := range 40 {
		keys = append(keys, key)
		writer.Get(ctx, 100+key) // consecutive misses switch to SET NX GET
		writer.Set(ctx, key, -1)
	}
	before, _ := a.instance().GetMany(ctx, keys)
	err := writer.Invalidate(ctx, keys...)
	after, _ := a.instance().GetMany(ctx, keys)
	return err == nil && !slices.ContainsFunc(keys, func(key int) bool { return before[key] != -1 || after[key] == -1 })
}

func (a *application) busWorks() bool {
	ctx, writer, reader := a.t.Context(), a.instance(), a.instance()
	return reader.Client().Bus().Live() &&
		errors.Join(writer.Invalidate(ctx, 1), writer.Set(ctx, 1, 0), writer.InvalidateAll(ctx), writer.Client().InvalidateTags(ctx, "tag")) == nil &&
		redistest.Within(patience, func() bool {
			r, _ := reader.GetResult(ctx, 1)
			return reader.Client().Bus().Health().Received == 4 && reader.Client().Stats().TagsReceived == 1 && r.Tier == cache.TierLocal
		})
}

func (a *application) locksWork() bool {
	var holders, runs atomic.Int64
	var all sync.WaitGroup
	for range 3 {
		locker, err := lock.New(a.redis(), lock.Options{Logger: a.logger()})
		must(a.t, err)
		defer locker.Close()
		all.Go(func() {
			locker.Do(a.t.Context(), "job", func(context.Context, *lock.Lease) error {
				defer holders.Add(-1)
				runs.Add(holders.Add(1))
				time.Sleep(10 * time.Millisecond) // the work
				return nil
			})
		})
	}
	all.Wait()
	return runs.Load() == 3
}

func (a *application) limitsWork() bool {
	limiter, err := ratelimit.New(a.redis(), "api", ratelimit.Options{Budget: patience, Logger: a.logger()})
	must(a.t, err)
	defer limiter.Close()
	request := ratelimit.Request{ID: "id", Limits: []ratelimit.Limit{ratelimit.PerHour(2).Strict()}}
	r, err := limiter.AllowMany(a.t.Context(), []ratelimit.Request{request, request, request})
	return err == nil && r[2].Err == nil && r[1].Allowed && !r[2].Allowed
}

func TestProfiles_DoctorMatchesBehavior(t *testing.T) {
	for name, c := range map[string]struct {
		profile     redistest.Profile
		restriction transport.Restriction
		failing     string
	}{
		"no INFO":         {redistest.NoScriptInfo, transport.NoScriptInfo, ""},
		"sharded PUBLISH": {redistest.ShardedPublish, transport.NoScriptPublish, ""},
		"many slots":      {redistest.ManySlots, transport.Restriction{}, ""},
		"no TIME":         {redistest.NoScriptTime, transport.NoScriptTime, "cache tags bus locks rate limits streamfeed"},
		"sharding proxy":  {redistest.ShardingProxy | redistest.NoPubSub, transport.NoPubSub, "bus streamfeed"},
		"Redis 6.2":       {redistest.Redis62, transport.TooOld, "streamfeed"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a := newApplication(t, c.profile)
			out, status := diagnose(t, "redis://"+a.addr)
			t.Log("\n" + out)
			for feature, test := range map[string]func() bool{
				"cache": a.cacheWorks, "bus": a.busWorks, "locks": a.locksWork, "rate limits": a.limitsWork, "tags": nil, "streamfeed": nil,
			} {
				want := !strings.Contains(c.failing, feature)
				if test != nil && test() != want {
					t.Errorf("%s: working, want %v", feature, want)
				}
				if strings.Contains(out, "ok       "+feature) != want {
					t.Errorf("%s: the doctor's verdict is not %v", feature, want)
				}
			}
			if (status != 0) != c.restriction.Fatal || !strings.Contains(out, c.restriction.Remedy) || a.log.Count(c.restriction.What) == 0 || a.log.Count("grant the") > 0 {
				t.Errorf("status %d, want the diagnosis %q; log:\n%s", status, c.restriction.What, &a.log)
			}
		})
	}
}

func TestProfiles_FailoverIsReplayed(t *testing.T) {
	t.Parallel()
	for _, profile := range []redistest.Profile{redistest.NoScriptInfo, redistest.Redis62} {
		a := newApplication(t, profile)
		writer, ctx := a.instance(), t.Context()
		must(t, errors.Join(writer.Set(ctx, 1, -1), a.server.Admin().Save(ctx).Err(), writer.Invalidate(ctx, 1)))
		a.server.Kill(t)
		a.server.StartAgain(t)
		if !redistest.Within(patience, func() bool { return a.server.Admin().Get(ctx, "nearside:c:rows:1").Err() == redis.Nil }) {
			t.Errorf("profile %d: the lost invalidation was not replayed", profile)
		}
	}
}

func TestProfiles_RedlockWithoutScriptInfo(t *testing.T) {
	t.Parallel()
	started := time.Now()
	var clients []redis.UniversalClient
	for range 3 {
		clients = append(clients, newApplication(t, redistest.NoScriptInfo).redis())
	}
	locker, err := lock.NewRedlock(clients, lock.Options{TTL: time.Second})
	must(t, err)
	defer locker.Close()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	if _, err := locker.Acquire(ctx, "job"); err != nil || time.Since(started) < time.Second {
		t.Errorf("%v after %v; the servers must be older than the TTL", err, time.Since(started))
	}
}
