package cache_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// manyMisses causes enough misses for the instance to expect more.
func manyMisses(t *testing.T, i *instance) {
	t.Helper()
	for range 20 {
		i.mustGetFrom(t, rand.Text(), v1, cache.TierLoader)
		i.client.Idle(t)
	}
}

// always makes the loader return the same row for every key.
func always(s *setup) {
	s.loader = func(_ context.Context, keys []string) (map[string]string, error) {
		rows := map[string]string{}
		for _, key := range keys {
			rows[key] = v1
		}
		return rows, nil
	}
}

// aMerged matches the command that reads a key and takes its lease.
func aMerged(_ context.Context, cmd redis.Cmder) bool {
	return cmd.Name() == "set" && holds(cmd, "get")
}

// A read that is expected to miss takes its lease in the same command. After a hit, the next read is a plain
// one.
func TestMergedRead_ExpectedMissTakesTheLease(t *testing.T) {
	w := newWorldOn(t, redistest.Start(t))
	i := w.instance(t, always)
	loadFillScripts(t, w.server, i.client)
	manyMisses(t, i)
	sends := func(what, key string, tier cache.Tier, want map[string]int) {
		t.Helper()
		if seen := w.server.Commands(t, func() { i.mustGetFrom(t, key, v1, tier); i.client.Idle(t) }); !maps.Equal(seen, want) {
			t.Errorf("%s: the server saw %v, want %v", what, seen, want)
		}
	}
	sends("a miss", "new", cache.TierLoader, map[string]int{"set": 1, "evalsha": 1})
	for range 4 {
		i.client.DropLocal()
		i.mustGetFrom(t, "new", v1, cache.TierRedis)
	}
	sends("a miss after some hits", "newer", cache.TierLoader, map[string]int{"get": 1, "set": 1, "evalsha": 1})
	if s := i.Stats(); s.Misses != 22 || s.Loads != 22 || s.Fills != 22 || s.RedisHits != 4 {
		t.Errorf("%+v", s)
	}
}

// replyHook calls a function when a reply arrives, before it is read.
type replyHook struct{ call atomic.Pointer[func()] }

func (e *replyHook) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, addr)
	return received{conn, e}, err
}

type received struct {
	net.Conn
	by *replyHook
}

func (c received) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if call := c.by.call.Swap(nil); call != nil {
		(*call)()
	}
	return n, err
}

// endsWithAReply is a context that is canceled when a reply arrives, and no earlier.
type endsWithAReply struct {
	context.Context
	ended atomic.Bool
}

func (c *endsWithAReply) Err() error {
	if c.ended.Load() {
		return context.Canceled
	}
	return nil
}

// The lease is released if the caller is canceled before or with the reply, or if the reply is lost, so that
// no other caller waits for it.
func TestMergedRead_AbandonedLeaseIsReleased(t *testing.T) {
	onBothTransports(t, func(t *testing.T, valved func(*setup)) {
		w := newWorld(t)
		next := w.instance(t, always)
		free := func(key string) {
			t.Helper()
			next.mustGet(t, key, v1)
			if s := next.Stats(); s.LeaseWaits > 0 {
				t.Errorf("%s: a caller waits for an abandoned lease", key)
			}
		}

		a := w.instance(t, always, valved)
		manyMisses(t, a)
		ctx, cancel := context.WithCancel(t.Context())
		taken := a.valve.after(t, aMerged)
		left := a.startGet(ctx, "left before")
		taken.await(t, "the reply")
		cancel()
		<-left
		taken.open()
		a.client.Idle(t)
		free("left before")

		spy := &replyHook{}
		b := w.instance(t, always, func(s *setup) { s.redis.Dialer = spy.dial })
		manyMisses(t, b)
		with := &endsWithAReply{Context: t.Context()}
		leave := func() { with.ended.Store(true) }
		spy.call.Store(&leave)
		if _, err := b.Get(with, "left with it"); err != nil && !errors.Is(err, context.Canceled) { // a reply that has arrived may be used
			t.Errorf("a caller that left: %v", err)
		}
		b.client.Idle(t)
		if s := b.Stats(); s.LeaseWaits > 0 {
			t.Error("it waits for its own lease")
		}
		free("left with it")

		proxy := redistest.NewProxy(t, w.server.Addr())
		c := w.instance(t, always, through(proxy), func(s *setup) { s.config.ReadBudget = 300 * time.Millisecond })
		manyMisses(t, c)
		proxy.DropReply(1, c.PhysicalKey(t, "lost"), true)
		c.mustGet(t, "lost", v1)
		c.client.Idle(t)
		free("lost")
	})
}

// A Redis that is out of memory rejects SET but accepts GET.
func TestMergedRead_FallsBackToGETWhenRejected(t *testing.T) {
	w := newWorldOn(t, redistest.Start(t))
	i := w.instance(t, always, exactCounts)
	mustDo(t, i.Set(t.Context(), "k", v2))
	manyMisses(t, i)
	i.client.DropLocal()
	w.server.Config(t, "maxmemory", "1")
	i.mustGetFrom(t, "k", v2, cache.TierRedis)
	if errs := i.client.Stats().RedisErrors; errs["oom"] != 1 {
		t.Errorf("%v; want one refusal", errs)
	}
	i.client.DropLocal()
	seen := w.server.Commands(t, func() { i.mustGetFrom(t, "k", v2, cache.TierRedis) })
	if !maps.Equal(seen, map[string]int{"get": 1}) {
		t.Errorf("the next read sends %v", seen)
	}
	if raw := w.raw(t, i, "k"); !strings.HasSuffix(raw, v2) {
		t.Errorf("%q", raw)
	}
}

// A read that finds another process's lease waits for that process's value.
func TestMergedRead_WaitsForAnotherLeaseHolder(t *testing.T) {
	w := newWorld(t)
	a, b := w.instance(t), w.instance(t)
	for n := range 20 {
		key := fmt.Sprint("missed-", n)
		w.put(key, v1)
		b.mustGet(t, key, v1)
		b.client.Idle(t)
	}
	w.put("k", v1)
	loads := w.loads()
	gate, first := w.startHeld(t, a, "k")
	second := b.startGet(t.Context(), "k")
	eventually(t, "the second waits", func() bool { return b.Stats().LeaseWaits == 1 })
	gate.open()
	receive(t, "the first", first).must(t, v1)
	receive(t, "the second", second).must(t, v1)
	if n := w.loads() - loads; n != 1 {
		t.Errorf("%d loads, want 1", n)
	}
}
