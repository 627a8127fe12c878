// Package cachetest tests code that uses a cache, without a Redis server.
//
//	redis := cachetest.NewRedis(t)
//	rows := cachetest.NewSource(map[int64]User{42: {ID: 42, Name: "Ada"}})
//	client := redis.Open(cache.Config{}) // one client per simulated process
//	users, err := cache.New(client, "user", rows.Load, cache.Policy{TTL: time.Minute})
//
// [Redis] is an in-memory Redis (miniredis) with fault injection. [Source] is a loader that counts its
// calls and can be made to fail. Both work inside testing/synctest.
//
// See https://github.com/go-nearside/nearside/blob/main/docs/testing.md.
package cachetest

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
)

// Redis is an in-memory Redis that stops when its test ends. It is safe for concurrent use.
type Redis struct {
	t      testing.TB
	server *miniredis.Miniredis

	mu    sync.Mutex
	down  bool               // guarded by mu
	muted bool               // guarded by mu
	conns map[*conn]struct{} // guarded by mu
}

// NewRedis starts a Redis for a test. With synctest, call it inside the bubble.
func NewRedis(t testing.TB) *Redis {
	r := &Redis{t: t, server: miniredis.NewMiniRedis(), conns: map[*conn]struct{}{}}
	r.server.ClockTTL(true)
	t.Cleanup(r.server.Close)
	t.Cleanup(r.Down)
	return r
}

// timeout is generous, to allow for a busy test machine.
const timeout = 10 * time.Second

// Open opens a cache client that simulates one process and is closed when the test ends.
//
// Both timeouts default to 10 seconds, so that a busy machine cannot change the result, and logs are
// discarded by default. Open waits for the invalidation bus to connect unless Redis is down or muted.
func (r *Redis) Open(config cache.Config) *cache.Client {
	r.t.Helper()
	if config.Logger == nil {
		config.Logger = slog.New(slog.DiscardHandler)
	}
	config.ReadBudget = cmp.Or(config.ReadBudget, timeout)
	config.WriteBudget = cmp.Or(config.WriteBudget, timeout)
	rdb := r.Client()
	client, err := cache.Open(rdb, config)
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() {
		if err := client.Close(); err != nil && !errors.Is(err, cache.ErrUnconfirmed) { // expected if the test left Redis down
			r.t.Error(err)
		}
	})
	for end := time.Now().Add(timeout); client.Bus() != nil && r.healthy() && !client.Bus().Live(); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			r.t.Fatalf("cachetest: the invalidation bus did not connect: %v", client.Bus().Health().Problem)
		}
	}
	return client
}

// healthy reports whether no fault is active.
func (r *Redis) healthy() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return !r.down && !r.muted
}

// Client returns a go-redis client for use with locks and limiters, or to inspect the data. It is
// closed when the test ends.
func (r *Redis) Client() *redis.Client {
	rdb := redis.NewClient(&redis.Options{
		Addr:   "127.0.0.1:1", // never dialed
		Dialer: r.dial, DialerRetries: 1, MaxRetries: -1,
	})
	r.t.Cleanup(func() { _ = rdb.Close() })
	return rdb
}

// Down closes all connections and rejects new ones until Up is called. If a delete fails meanwhile,
// the client's Close retries it, which adds a second to a test outside synctest.
func (r *Redis) Down() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.down = true
	for c := range r.conns {
		_ = c.Conn.Close()
	}
}

// Up reverses Down. Clients resume using Redis when their circuit breakers close, after a second or
// two.
func (r *Redis) Up() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.down = false
}

// Mute closes and rejects pub/sub connections until Unmute is called. Other commands still work.
func (r *Redis) Mute() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.muted = true
	for c := range r.conns {
		if c.subscribed {
			_ = c.Conn.Close()
		}
	}
}

// Unmute reverses Mute.
func (r *Redis) Unmute() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.muted = false
}

func (r *Redis) dial(context.Context, string, string) (net.Conn, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.down { // return a closed connection, because go-redis logs dial errors
		client, server := net.Pipe()
		return client, server.Close()
	}
	raw, err := r.server.Dial()
	if err != nil {
		return nil, err
	}
	c := &conn{Conn: newBufferedConn(raw), redis: r}
	r.conns[c] = struct{}{}
	return c, nil
}

// conn is a connection that tracks whether it has subscribed.
type conn struct {
	net.Conn
	redis      *Redis
	subscribed bool // guarded by redis.mu
}

func (c *conn) Write(b []byte) (int, error) {
	if bytes.Contains(b, []byte("\r\nsubscribe\r\n")) && !c.subscribe() {
		// The error appears on the next read, because go-redis hides a failed SUBSCRIBE until a timeout.
		return len(b), c.Conn.Close()
	}
	return c.Conn.Write(b)
}

// subscribe marks the connection as a subscription, and reports whether that is allowed.
func (c *conn) subscribe() bool {
	c.redis.mu.Lock()
	defer c.redis.mu.Unlock()
	c.subscribed = true
	return !c.redis.muted
}

func (c *conn) Close() error {
	c.redis.mu.Lock()
	defer c.redis.mu.Unlock()
	delete(c.redis.conns, c)
	return c.Conn.Close()
}
