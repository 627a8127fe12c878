package faults

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"go.uber.org/goleak"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// No goroutine or connection that the client started may remain after Close.
func TestClose_LeaksNoGoroutinesOrConnections(t *testing.T) {
	redistest.Slow(t)
	w := NewWorld(t)
	name := "c116-" + strings.Trim(w.Namespace, ":")
	connections := func() int {
		list, err := w.Server.Admin().ClientList(context.Background()).Result()
		MustDo(t, err)
		return strings.Count(list, "name="+name)
	}
	t.Run("20 lives", func(t *testing.T) {
		before := goleak.IgnoreCurrent()
		rdb := redis.NewClient(&redis.Options{Addr: w.Server.Addr(), ClientName: name, DisableIdentity: true, PoolSize: 4, PipelinePoolSize: 2})
		for n := range 20 {
			i := OpenInstance(t, rdb, Setup{
				Config: Patient(cache.Config{Namespace: w.Namespace}),
				Policy: cache.Policy{TTL: time.Minute},
				Loader: w.Load,
			})
			useAll(t, i, fmt.Sprintf("k%d", n))
			MustDo(t, i.Client.Close())
			if got := connections(); got > 4+2 {
				t.Fatalf("%d connections after %d clients, with pools of 4 and 2", got, n+1)
			}
		}
		MustDo(t, rdb.Close())
		noneLeft(t, before)
		Eventually(t, "no connections are left", func() bool { return connections() == 0 })
	})
	t.Run("a New that fails", func(t *testing.T) {
		before := goleak.IgnoreCurrent()
		rdb := redis.NewClient(&redis.Options{Addr: w.Server.Addr(), DisableIdentity: true})
		client, err := cache.Open(rdb, cache.Config{Namespace: w.Namespace})
		MustDo(t, err)
		taken, err := cache.New(client, "taken", w.Load, cache.Policy{TTL: time.Minute})
		MustDo(t, err)
		for range 20 {
			for what, fails := range map[string]func() error{
				"a bad option": func() error {
					_, err := cache.New(client, "users", w.Load, cache.Policy{TTL: -time.Minute})
					return err
				},
				"a taken name": func() error {
					_, err := cache.New(client, taken.Name(), w.Load, cache.Policy{TTL: time.Minute})
					return err
				},
				"a bad budget": func() error {
					_, err := cache.Open(rdb, cache.Config{ReadBudget: -time.Second})
					return err
				},
			} {
				var config *cache.ConfigError
				if err := fails(); !errors.As(err, &config) {
					t.Fatalf("%s: %v", what, err)
				}
			}
		}
		users, err := cache.New(client, "users", w.Load, cache.Policy{TTL: time.Minute})
		MustDo(t, err) // a failed New must not reserve the name
		w.Put("k", V1)
		if v, err := users.Get(t.Context(), "k"); v != V1 || err != nil {
			t.Errorf("Get = %q, %v", v, err)
		}
		MustDo(t, client.Close())
		if _, err := cache.New(client, "late", w.Load, cache.Policy{TTL: time.Minute}); !errors.Is(err, cache.ErrClosed) {
			t.Errorf("New after Close: %v", err)
		}
		MustDo(t, rdb.Close())
		noneLeft(t, before)
	})
	t.Run("Redis is down", func(t *testing.T) {
		server := redistest.Start(t)
		server.Kill(t)
		before := goleak.IgnoreCurrent()
		for range 5 {
			rdb := redis.NewClient(&redis.Options{Addr: server.Addr(), DialerRetries: 1})
			i := OpenInstance(t, rdb, Setup{Policy: cache.Policy{TTL: time.Minute}, Loader: w.Load})
			if err := i.Invalidate(t.Context(), "k"); !errors.Is(err, cache.ErrUnconfirmed) {
				t.Errorf("Invalidate: %v", err)
			}
			i.MustGet(t, "k", V1)
			if err := i.Client.Close(); !errors.Is(err, cache.ErrUnconfirmed) {
				t.Errorf("Close with a delete that is pending: %v", err)
			}
			MustDo(t, rdb.Close())
		}
		noneLeft(t, before)
	})
	t.Run("imported and not used", func(t *testing.T) {
		cmd := exec.Command(os.Args[0])
		cmd.Env = append(os.Environ(), roleVariable+"="+roleIdler)
		var out bytes.Buffer
		cmd.Stdout, cmd.Stderr = &out, &out
		if err := cmd.Run(); err != nil {
			t.Errorf("goroutines of init functions: %v\n%s", err, out.String())
		}
	})
}

// useAll exercises every feature: a load that outlives its lease, hits in each tier, writes, deletes, a wait
// for another lease and a failed load.
func useAll(t *testing.T, i *Instance, key string) {
	t.Helper()
	ctx := t.Context()
	MustDo(t, i.Set(ctx, key, V1))
	i.MustGet(t, key, V1)
	DropLocal(i.Client)
	i.MustGet(t, key, V1)
	MustDo(t, i.Invalidate(ctx, key, key+"x"))
	_, err := i.Update(ctx, key, func(context.Context) (string, error) { return V2, nil })
	MustDo(t, err)
	_, err = i.GetMany(ctx, []string{key, key + "x", key + "y"})
	MustDo(t, err)
	failure := errors.New("fails")
	if _, err = i.Fetch(ctx, key+"z", func(context.Context) (string, error) { return "", failure }); !errors.Is(err, failure) {
		t.Errorf("Fetch: %v", err)
	}
	// The caller abandons a load that only Close can end.
	gone, cancel := context.WithCancel(ctx)
	loading := make(chan struct{})
	left := Start(func() (string, error) {
		return i.Fetch(gone, key+"never", func(ctx context.Context) (string, error) {
			close(loading)
			<-ctx.Done()
			return "", ctx.Err()
		})
	})
	Receive(t, "the load", loading)
	cancel()
	if got := Receive(t, "the caller that left", left); !errors.Is(got.Err, context.Canceled) {
		t.Errorf("the caller that left: %v", got.Err)
	}
}

// noneLeft checks for leaked goroutines. A pool that failed to dial keeps one for up to a second.
func noneLeft(t *testing.T, before goleak.Option) {
	t.Helper()
	var err error
	if !redistest.Within(3*time.Second, func() bool { err = goleak.Find(before); return err == nil }) {
		t.Error(err)
	}
}

// The Redis client belongs to the application, which may still use it after it has closed the cache.
func TestClose_LeavesTheRedisClientOpen(t *testing.T) {
	redistest.Slow(t)
	t.Run("the cache closes first", func(t *testing.T) {
		w := NewWorld(t)
		rdb := w.Server.Client(t)
		open := func(name string) *Instance {
			return OpenInstance(t, rdb, Setup{
				Config: Patient(cache.Config{Namespace: w.Namespace + name}), Policy: cache.Policy{TTL: time.Minute}, Loader: w.Load,
			})
		}
		w.Put("k", V1)
		a, b := open("a"), open("b")
		defer b.Client.Close()
		a.MustGet(t, "k", V1)
		MustDo(t, a.Client.Close())
		MustDo(t, rdb.Ping(t.Context()).Err())
		_, err := rdb.Pipelined(t.Context(), func(p redis.Pipeliner) error { return p.Ping(t.Context()).Err() })
		MustDo(t, err)
		b.MustGet(t, "k", V1)
		AwaitIdle(t, b.Client)
		w.Holds(t, b, "k", V1)
		MustDo(t, b.Invalidate(t.Context(), "k"))
		if n := b.RedisErrors(); n != 0 {
			t.Errorf("%d Redis errors for the client's other user: %v", n, b.Client.Stats().RedisErrors)
		}
	})
	t.Run("the Redis client closes first", func(t *testing.T) {
		w := NewWorld(t)
		rdb := w.Server.Client(t)
		i := OpenInstance(t, rdb, Setup{Config: Patient(cache.Config{Namespace: w.Namespace, DegradedTTL: time.Millisecond}), Policy: cache.Policy{TTL: time.Minute}, Loader: w.Load})
		w.Put("warm", V1)
		w.Put("cold", V1)
		i.MustGet(t, "warm", V1)
		AwaitIdle(t, i.Client)
		MustDo(t, rdb.Close())
		i.MustGetFrom(t, "warm", V1, cache.TierLocal)
		for range 10 {
			i.MustGetFrom(t, "cold", V1, cache.TierLoader)
		}
		counted := i.Client.Stats().RedisErrors["closed"]
		if counted == 0 || counted > 20 { // no busy loop: at most one read and one script per Get
			t.Errorf("10 Gets on a closed client counted %d errors", counted)
		}
		w.Put("warm", V2)
		if err := i.Invalidate(t.Context(), "warm"); !errors.Is(err, cache.ErrUnconfirmed) {
			t.Errorf("Invalidate on a closed client: %v", err)
		}
		i.MustGet(t, "warm", V2)
		if err := i.Client.Close(); !errors.Is(err, cache.ErrUnconfirmed) {
			t.Errorf("Close with a delete that is pending: %v", err)
		}
		if _, err := i.Get(t.Context(), "other"); !errors.Is(err, cache.ErrClosed) {
			t.Errorf("Get after Close: %v", err)
		}
	})
}
