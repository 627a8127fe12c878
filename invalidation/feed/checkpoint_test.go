package feed_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/invalidation/feed"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// openAt returns a client that does not retry, so that a refused connection fails at once.
func openAt(t *testing.T, addr string) *cache.Client {
	t.Helper()
	return openWith(t, &redis.Options{Addr: addr, MaxRetries: -1, DialerRetries: 1})
}

func openWith(t *testing.T, options *redis.Options) *cache.Client {
	t.Helper()
	rdb := redis.NewClient(options)
	t.Cleanup(func() { rdb.Close() })
	client, err := cache.Open(rdb, cache.Config{ReadBudget: 5 * time.Second, WriteBudget: 5 * time.Second, Logger: slog.New(slog.DiscardHandler)})
	must(t, err)
	t.Cleanup(func() { client.Close() })
	return client
}

// sinkOf runs a feed of the table "t", with one cache in each client.
func sinkOf(t *testing.T, clients ...*cache.Client) *feed.Sink {
	t.Helper()
	sinks := make(chan *feed.Sink)
	f, err := feed.New(stream(func(ctx context.Context, to *feed.Sink) error {
		sinks <- to
		<-ctx.Done()
		return ctx.Err()
	}), feed.Config{Name: "test"})
	must(t, err)
	for _, client := range clients {
		rows, err := cache.New[int64, string](client, "rows", nil, cache.Policy{TTL: time.Hour})
		must(t, err)
		feed.Keys(f, "t", rows, byID)
	}
	feedtest.Run(t, f)
	return <-sinks
}

// checkpointKind is a pair of methods that store and read the state of the table "t".
type checkpointKind struct {
	write func(ctx context.Context, s *feed.Sink, state string) error
	read  func(ctx context.Context, s *feed.Sink) (state string, err error)
}

var (
	followed = checkpointKind{
		write: func(ctx context.Context, s *feed.Sink, state string) error {
			return s.Follow(ctx, map[string]string{"t": state}, 1)
		},
		read: func(ctx context.Context, s *feed.Sink) (state string, err error) {
			_, err = s.Unfollowed(ctx, map[string]string{"t": ""}, 1, func(from, _ string) bool { state = from; return true })
			return state, err
		},
	}
	saved = checkpointKind{
		write: func(ctx context.Context, s *feed.Sink, state string) error {
			return s.Save(ctx, map[string]string{"t": state})
		},
		read: func(ctx context.Context, s *feed.Sink) (string, error) {
			states, err := s.Saved(ctx)
			return strings.Join(states["t"], ","), err
		},
	}
)

func eachCheckpointKind(t *testing.T, test func(*testing.T, checkpointKind)) {
	t.Run("Follow", func(t *testing.T) { test(t, followed) })
	t.Run("Save", func(t *testing.T) { test(t, saved) })
}

// expect checks that the stored state is one of those given.
func (k checkpointKind) expect(t *testing.T, s *feed.Sink, states ...string) {
	t.Helper()
	if got, err := k.read(t.Context(), s); err != nil || !slices.Contains(states, got) {
		t.Errorf("the checkpoint is %q, %v; want one of %q", got, err, states)
	}
}

// checkNoDeletes checks that a sink has not deleted a checkpoint, and will not do so later.
func checkNoDeletes(t *testing.T, sink *feed.Sink, client *cache.Client) {
	t.Helper()
	if s := sink.CheckpointStats(client); s.Invalidated > 0 || s.UnconfirmedKeys > 0 {
		t.Errorf("%d checkpoints were invalidated, and %d deletes are pending", s.Invalidated, s.UnconfirmedKeys)
	}
}

func TestCheckpoint_SurvivesFailedWrite(t *testing.T) {
	for name, fault := range map[string]func(*testing.T, *redistest.Server, *redistest.Proxy){
		"unreachable": func(_ *testing.T, _ *redistest.Server, p *redistest.Proxy) { p.Refuse(true); p.Cut() },
		"lost reply":  func(_ *testing.T, _ *redistest.Server, p *redistest.Proxy) { p.DropReply(100, "second", false) },
		"no replicas": func(t *testing.T, s *redistest.Server, _ *redistest.Proxy) { s.Config(t, "min-replicas-to-write", "1") },
	} {
		t.Run(name, func(t *testing.T) {
			eachCheckpointKind(t, func(t *testing.T, kind checkpointKind) {
				server := redistest.Start(t)
				proxy := redistest.NewProxy(t, server.Addr())
				client := openAt(t, proxy.Addr())
				writer := sinkOf(t, client)
				must(t, kind.write(t.Context(), writer, "first"))
				fault(t, server, proxy)
				if kind.write(t.Context(), writer, "second") == nil {
					t.Error("the write succeeded")
				}
				checkNoDeletes(t, writer, client)
				kind.expect(t, sinkOf(t, openAt(t, server.Addr())), "first", "second")
			})
		})
	}
}

func TestCheckpoint_SurvivesCanceledWrite(t *testing.T) {
	eachCheckpointKind(t, func(t *testing.T, kind checkpointKind) {
		client := openAt(t, redistest.Start(t).Addr())
		sink := sinkOf(t, client)
		checks := redistest.AtEachEnd(t, func(ctx context.Context, _ int) {
			must(t, kind.write(t.Context(), sink, "first"))
			if kind.write(ctx, sink, "second") == nil {
				kind.expect(t, sink, "second")
			} else {
				kind.expect(t, sink, "first", "second")
			}
		})
		checkNoDeletes(t, sink, client)
		if checks == 0 {
			t.Error("no write was canceled")
		}
	})
}

func TestCheckpoint_SurvivesConcurrentWrites(t *testing.T) {
	eachCheckpointKind(t, func(t *testing.T, kind checkpointKind) {
		server := redistest.Start(t)
		var writers sync.WaitGroup
		for _, state := range []string{"first", "second"} {
			sink := sinkOf(t, openAt(t, server.Addr()))
			writers.Go(func() {
				for range 50 {
					if err := kind.write(t.Context(), sink, state); err != nil {
						t.Error(err)
					}
					kind.expect(t, sink, "first", "second")
				}
			})
		}
		writers.Wait()
	})
}

func TestCheckpoint_UnavailableIsNotMissing(t *testing.T) {
	eachCheckpointKind(t, func(t *testing.T, kind checkpointKind) {
		server := redistest.Start(t)
		proxy := redistest.NewProxy(t, server.Addr())
		connected := sinkOf(t, openAt(t, proxy.Addr()))
		must(t, kind.write(t.Context(), connected, "first"))
		proxy.Refuse(true)
		proxy.Cut()
		for _, sink := range []*feed.Sink{connected, sinkOf(t, openAt(t, proxy.Addr()))} {
			for range 10 { // opens the circuit breaker
				if got, err := kind.read(t.Context(), sink); !errors.Is(err, cache.ErrUnavailable) {
					t.Fatalf("the checkpoint is %q, %v; want ErrUnavailable", got, err)
				}
			}
		}
	})
}

// The error of a credentials provider is neither a network error nor a reply.
func TestCheckpoint_SurvivesMissingCredentials(t *testing.T) {
	eachCheckpointKind(t, func(t *testing.T, kind checkpointKind) {
		proxy := redistest.NewProxy(t, redistest.Start(t).Addr())
		var expired atomic.Bool
		client := openWith(t, &redis.Options{Addr: proxy.Addr(), CredentialsProviderContext: func(context.Context) (user, password string, err error) {
			if expired.Load() {
				return "", "", errors.New("the token service is unavailable")
			}
			return "", "", nil
		}})
		sink := sinkOf(t, client)
		must(t, kind.write(t.Context(), sink, "first"))
		expired.Store(true)
		failed := 0
		for range 10 {
			proxy.Cut() // also the connections that were being opened
			if got, err := kind.read(t.Context(), sink); err == nil && got == "" {
				t.Fatal("the checkpoint is missing")
			}
			if kind.write(t.Context(), sink, "first") != nil {
				failed++
			}
		}
		checkNoDeletes(t, sink, client)
		if failed == 0 {
			t.Error("no write failed, so the test is ineffective")
		}
	})
}

func TestCheckpoint_ReplacesEntryOfNewerRelease(t *testing.T) {
	eachCheckpointKind(t, func(t *testing.T, kind checkpointKind) {
		server := redistest.Start(t)
		sink := sinkOf(t, openAt(t, server.Addr()))
		must(t, kind.write(t.Context(), sink, "first"))
		newer, err := cache.New[string, map[string]string](openAt(t, server.Addr()), "feed test", nil, cache.Policy{TTL: time.Hour, Schema: 5})
		must(t, err)
		const prefix = "nearside:c:feed test:"
		for _, key := range server.Admin().Keys(t.Context(), prefix+"*").Val() {
			must(t, newer.Set(t.Context(), strings.TrimPrefix(key, prefix), map[string]string{}))
		}
		kind.expect(t, sink, "")
		_ = kind.write(t.Context(), sink, "second") // only deletes the entry
		must(t, kind.write(t.Context(), sink, "third"))
		kind.expect(t, sink, "third")
	})
}

func TestSaved_ContinuesIfOneRedisIsAvailable(t *testing.T) {
	stopped := redistest.Start(t)
	sink := sinkOf(t, openAt(t, redistest.Start(t).Addr()), openAt(t, stopped.Addr()))
	must(t, saved.write(t.Context(), sink, "first"))
	stopped.Kill(t)
	saved.expect(t, sink, "first,", ",first")
}

// A source must be able to continue, because its invalidations still work and make room.
func TestFollow_DeletesCheckpointIfRedisIsFull(t *testing.T) {
	for _, name := range []string{"with a checkpoint", "without a checkpoint", "with a lost epoch"} {
		t.Run(name, func(t *testing.T) {
			server := redistest.Start(t)
			sink := sinkOf(t, openAt(t, server.Addr()))
			if name != "without a checkpoint" {
				must(t, followed.write(t.Context(), sink, "first"))
			}
			if name == "with a lost epoch" && server.Admin().Del(t.Context(), "nearside:c:feed test").Val() != 1 {
				t.Fatal("the epoch was not found")
			}
			server.Config(t, "maxmemory", "1")
			if name == "with a lost epoch" { // sources retry
				feedtest.Eventually(t, "the poll notices the loss", func() bool { return followed.write(t.Context(), sink, "second") == nil })
			}
			must(t, followed.write(t.Context(), sink, "second"))
			followed.expect(t, sink, "")
			followed.expect(t, sinkOf(t, openAt(t, server.Addr())), "")
		})
	}
}

func TestSave_KeepsStateIfRedisIsFull(t *testing.T) {
	server := redistest.Start(t)
	sink := sinkOf(t, openAt(t, server.Addr()))
	must(t, saved.write(t.Context(), sink, "first"))
	server.Config(t, "maxmemory", "1")
	if err := saved.write(t.Context(), sink, "second"); !errors.Is(err, cache.ErrUnavailable) {
		t.Errorf("Save = %v, want ErrUnavailable", err)
	}
	saved.expect(t, sink, "first")
}

func TestFollow_RenewsTTL(t *testing.T) {
	server := redistest.Start(t)
	sink, client := sinkOf(t, openAt(t, server.Addr())), openAt(t, server.Addr())
	brief, err := cache.New[string, map[string]string](client, "feed test", nil, cache.Policy{TTL: time.Minute})
	must(t, err)
	must(t, brief.Set(t.Context(), "followed", map[string]string{}))
	must(t, followed.write(t.Context(), sink, "first"))
	if ttl := server.Admin().TTL(t.Context(), "nearside:c:feed test:followed").Val(); ttl < 300*24*time.Hour {
		t.Errorf("the TTL is %v, want about a year", ttl)
	}
}

func TestCheckpoint_WithoutRedis(t *testing.T) {
	eachCheckpointKind(t, func(t *testing.T, kind checkpointKind) {
		client, err := cache.OpenLocal(cache.Config{})
		must(t, err)
		t.Cleanup(func() { client.Close() })
		sink := sinkOf(t, client)
		kind.expect(t, sink, "")
		for i := range 3 {
			must(t, kind.write(t.Context(), sink, fmt.Sprint(i)))
			kind.expect(t, sink, fmt.Sprint(i))
		}
	})
}

// Switching all caches off, as in an incident, would otherwise hide the checkpoint.
func TestCheckpoint_IsNotListedAsACache(t *testing.T) {
	client := openLocal(t)
	must(t, followed.write(t.Context(), sinkOf(t, client), "state"))
	if caches := client.Caches(); len(caches) != 1 || caches[0].Name() != "rows" {
		t.Errorf("the client lists %d caches, want only rows", len(caches))
	}
}
