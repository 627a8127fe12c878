package cachetest_test

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"go.uber.org/goleak"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/cachetest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var table = map[int]string{1: "Ada", 2: "Grace"}

func open(t *testing.T, r *cachetest.Redis, rows *cachetest.Source[int, string]) (*cache.Client, *cache.Cache[int, string]) {
	t.Helper()
	client := r.Open(cache.Config{})
	users, err := cache.New(client, "user", rows.Load, cache.Policy{TTL: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	return client, users
}

func mustGet(t *testing.T, users *cache.Cache[int, string], key int, want string, tier cache.Tier) {
	t.Helper()
	if r, err := users.GetResult(t.Context(), key); r.Value != want || r.Tier != tier || err != nil {
		t.Errorf("%+v, %v; want %q from %s", r, err, want, tier)
	}
}

func TestRedis_SharedByTwoClients(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, rows := cachetest.NewRedis(t), cachetest.NewSource(table)
		_, a := open(t, server, rows)
		_, b := open(t, server, rows)
		mustGet(t, a, 1, "Ada", cache.TierLoader)
		synctest.Wait()
		mustGet(t, b, 1, "Ada", cache.TierRedis)
		rows.Put(1, "Ada Lovelace")
		if err := a.Invalidate(t.Context(), 1); err != nil {
			t.Error(err)
		}
		synctest.Wait()
		mustGet(t, b, 1, "Ada Lovelace", cache.TierLoader)
		if rows.Loads(1) != 2 || rows.Calls() != 2 {
			t.Errorf("%d loads in %d calls", rows.Loads(1), rows.Calls())
		}
		time.Sleep(2 * time.Minute)
		mustGet(t, b, 1, "Ada Lovelace", cache.TierLoader)
		rows.Delete(1)
		time.Sleep(2 * time.Minute)
		if _, err := a.Get(t.Context(), 1); !errors.Is(err, cache.ErrNotFound) {
			t.Error(err)
		}
	})
}

// lines counts the lines that go-redis logs.
type lines struct{ atomic.Int64 }

func (l *lines) Printf(context.Context, string, ...any) { l.Add(1) }

func TestRedis_MuteAndDownInjectFaults(t *testing.T) {
	logged := new(lines)
	redis.SetLogger(logged)
	synctest.Test(t, func(t *testing.T) {
		server, rows := cachetest.NewRedis(t), cachetest.NewSource(table)
		client, users := open(t, server, rows)
		mustGet(t, users, 1, "Ada", cache.TierLoader)
		synctest.Wait()

		server.Mute()
		time.Sleep(3 * time.Second)
		if client.Bus().Live() {
			t.Error("a muted bus is live")
		}
		mustGet(t, users, 1, "Ada", cache.TierRedis) // local entries are no longer trusted
		server.Unmute()
		time.Sleep(10 * time.Second)
		if !client.Bus().Live() {
			t.Errorf("the bus did not recover: %+v", client.Bus().Health())
		}

		server.Down()
		mustGet(t, users, 2, "Grace", cache.TierLoader)
		if err := users.Invalidate(t.Context(), 2); !errors.Is(err, cache.ErrUnconfirmed) {
			t.Errorf("Invalidate without Redis: %v", err)
		}
		if errs := client.Stats().RedisErrors; errs["transport"] == 0 || errs["other"] > 0 || logged.Load() > 0 {
			t.Errorf("an outage produced the errors %v and %d log lines", errs, logged.Load())
		}
		server.Up()
		time.Sleep(10 * time.Second)
		if s := users.Stats(); s.UnconfirmedKeys != 0 {
			t.Errorf("%d deletes are pending", s.UnconfirmedKeys)
		}

		failure := errors.New("the database is down")
		rows.Fail(failure)
		if _, err := users.Get(t.Context(), 2); !errors.Is(err, failure) {
			t.Error(err)
		}
		rows.Fail(nil)
		mustGet(t, users, 2, "Grace", cache.TierLoader)
	})
}

// The in-memory Redis does not require a synctest bubble.
func TestRedis_WorksInRealTime(t *testing.T) {
	for name, want := range map[string]error{"there": nil, "not there": cache.ErrNotFound} {
		t.Run(name, func(t *testing.T) {
			rows := cachetest.NewSource(map[string]int{"there": 1})
			users, err := cache.New(cachetest.NewRedis(t).Open(cache.Config{}), "number", rows.Load, cache.Policy{TTL: time.Minute})
			if err != nil {
				t.Fatal(err)
			}
			if _, err := users.Get(t.Context(), name); !errors.Is(err, want) {
				t.Errorf("%v, want %v", err, want)
			}
		})
	}
}

func TestRedis_LargePipelines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, rows := cachetest.NewRedis(t).Open(cache.Config{}), map[int]string{}
		for id := range 100 {
			rows[id] = "row"
		}
		c, err := cache.New(client, "row", cachetest.NewSource(rows).Load, cache.Policy{TTL: time.Minute})
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(c.SetMany(t.Context(), rows), c.Invalidate(t.Context(), slices.Collect(maps.Keys(rows))...)); err != nil {
			t.Error(err)
		}
		if found := client.Check(t.Context()); len(found) != 0 {
			t.Error(found)
		}
	})
}
