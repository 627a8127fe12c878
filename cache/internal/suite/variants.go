package suite

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"testing"
	"testing/synctest"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/cachetest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// OnBothTransports runs a test with a plain and with a wrapped *redis.Client. The test's second
// argument selects the transport and adds a valve.
func OnBothTransports(t *testing.T, test func(t *testing.T, valved func(*Setup))) {
	t.Run("plain", func(t *testing.T) { test(t, Valved) })
	t.Run("wrapped", func(t *testing.T) { test(t, func(s *Setup) { s.Valved, s.Wrapped = true, true }) })
}

const OldRow, NewRow = "old|red", "new|red" // with the tag "red"

var InvalidationScopes = map[string]func(context.Context, *Instance) error{
	"key":         func(ctx context.Context, i *Instance) error { return i.Invalidate(ctx, "k") },
	"whole cache": func(ctx context.Context, i *Instance) error { return i.InvalidateAll(ctx) },
	"tag":         func(ctx context.Context, i *Instance) error { return i.Client.InvalidateTags(ctx, "red") },
	"all tags":    func(ctx context.Context, i *Instance) error { return i.Client.InvalidateAllTags(ctx) },
	"transaction": func(ctx context.Context, i *Instance) error {
		ctx, finish := cache.InTx(ctx)
		return errors.Join(i.Set(ctx, "k", "uncommitted"), finish())
	},
}

// InFakeModes runs a test in fake time, with Redis and with OpenLocal.
func InFakeModes(t *testing.T, test func(t *testing.T, w *World, open Opener)) {
	for name, local := range map[string]bool{"Redis": false, "OpenLocal": true} {
		t.Run(name, func(t *testing.T) {
			InFakeWorld(t, func(t *testing.T, w *World) {
				test(t, w, func(options ...func(*Setup)) *Instance {
					return w.LiveInstance(t, append(options, func(s *Setup) { s.Local = local })...)
				})
			})
		})
	}
}

// InFakeTimeInBothModes runs a test in a bubble with the in-memory Redis, and with OpenLocal.
func InFakeTimeInBothModes(t *testing.T, test func(t *testing.T, client *cache.Client)) {
	t.Run("Redis", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) { test(t, cachetest.NewRedis(t).Open(cache.Config{})) })
	})
	t.Run("OpenLocal", func(t *testing.T) { synctest.Test(t, func(t *testing.T) { test(t, OpenLocal(t)) }) })
}

// Readers are the calls that load through the tiers.
var Readers = map[string]func(context.Context, *Instance, string) (string, error){
	"Get": func(ctx context.Context, i *Instance, key string) (string, error) { return i.Get(ctx, key) },
	"GetMany": func(ctx context.Context, i *Instance, key string) (string, error) {
		values, err := i.GetMany(ctx, []string{key, "another"})
		return values[key], err
	},
}

// InFakeTime runs a test in a synctest bubble, with a Redis whose TTLs follow the fake clock.
func InFakeTime(t *testing.T, test func(t *testing.T, server *miniredis.Miniredis, dial func() *cache.Client)) {
	synctest.Test(t, func(t *testing.T) {
		server := NewFake(t)
		test(t, server, func() *cache.Client {
			return Open(t, DialFake(t, server), cache.Config{})
		})
	})
}

// NewFake returns a Redis for use inside the bubble, whose TTLs follow the fake clock.
func NewFake(t *testing.T) *miniredis.Miniredis {
	server := miniredis.NewMiniRedis()
	server.ClockTTL(true)
	t.Cleanup(server.Close)
	t.Cleanup(synctest.Wait) // a dial of go-redis can outlast its client, and must not overlap Close
	return server
}

// DialFake returns a Redis client for use inside the bubble.
func DialFake(t *testing.T, server *miniredis.Miniredis) *redis.Client {
	rdb := redis.NewClient(&redis.Options{
		Addr:   "127.0.0.1:1", // never dialed; a host name would be resolved outside the bubble
		Dialer: func(context.Context, string, string) (net.Conn, error) { return server.Dial() },
	})
	t.Cleanup(func() { _ = rdb.Close() })
	return rdb
}

type Opener = func(...func(*Setup)) *Instance

// InBothModes runs a test with Redis and with OpenLocal.
func InBothModes(t *testing.T, test func(t *testing.T, w *World, open Opener)) {
	for name, local := range map[string]bool{"Redis": false, "OpenLocal": true} {
		t.Run(name, func(t *testing.T) {
			w := NewWorld(t)
			test(t, w, func(options ...func(*Setup)) *Instance {
				i := w.Instance(t, append(options, WithHeartbeat(SlowHeartbeat), func(s *Setup) { s.Local = local })...)
				if !local {
					i.AwaitLive(t)
				}
				return i
			})
		})
	}
}

// Changes lists the ways in which a writer can publish a new value.
var Changes = map[string]func(context.Context, *World, *Instance, string, string) error{
	"Invalidate": func(ctx context.Context, w *World, i *Instance, key, value string) error {
		w.Put(key, value)
		return i.Invalidate(ctx, key)
	},
	"Update": func(ctx context.Context, w *World, i *Instance, key, value string) error {
		_, err := i.Update(ctx, key, func(context.Context) (string, error) {
			w.Put(key, value)
			return value, nil
		})
		return err
	},
	"Set": func(ctx context.Context, w *World, i *Instance, key, value string) error {
		w.Put(key, value)
		return i.Set(ctx, key, value)
	},
	"a failed Update that committed": func(ctx context.Context, w *World, i *Instance, key, value string) error {
		failure := errors.New("no answer from the database")
		_, err := i.Update(ctx, key, func(context.Context) (string, error) {
			w.Put(key, value)
			return "", failure
		})
		if !errors.Is(err, failure) {
			return errors.Join(errors.New("the error of the writer was lost"), err)
		}
		return nil
	},
}

// WithLog runs a test in a bubble, with the in-memory Redis and with OpenLocal.
func WithLog(t *testing.T, test func(t *testing.T, client *cache.Client, log *redistest.Log)) {
	for name, local := range map[string]bool{"Redis": false, "OpenLocal": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				log := new(redistest.Log)
				config := cache.Config{Logger: slog.New(slog.NewTextHandler(log, nil))}
				if !local {
					test(t, cachetest.NewRedis(t).Open(config), log)
					return
				}
				client, err := cache.OpenLocal(config)
				MustDo(t, err)
				defer client.Close()
				test(t, client, log)
			})
		})
	}
}
