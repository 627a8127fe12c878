package read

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
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// manyMisses causes enough misses for the instance to expect more.
func manyMisses(t *testing.T, i *Instance) {
	t.Helper()
	for range 20 {
		i.MustGetFrom(t, rand.Text(), V1, cache.TierLoader)
		AwaitIdle(t, i.Client)
	}
}

// always makes the loader return the same row for every key.
func always(s *Setup) {
	s.Loader = func(_ context.Context, keys []string) (map[string]string, error) {
		rows := map[string]string{}
		for _, key := range keys {
			rows[key] = V1
		}
		return rows, nil
	}
}

// aMerged matches the command that reads a key and takes its lease.
func aMerged(_ context.Context, cmd redis.Cmder) bool {
	return cmd.Name() == "set" && Holds(cmd, "get")
}

// A read that is expected to miss takes its lease in the same command. After a hit, the next read is a plain
// one.
func TestMergedRead_ExpectedMissTakesTheLease(t *testing.T) {
	w := NewWorldOn(t, redistest.Start(t))
	i := w.Instance(t, always)
	LoadFillScripts(t, w.Server)
	manyMisses(t, i)
	sends := func(what, key string, tier cache.Tier, want map[string]int) {
		t.Helper()
		if seen := w.Server.Commands(t, func() { i.MustGetFrom(t, key, V1, tier); AwaitIdle(t, i.Client) }); !maps.Equal(seen, want) {
			t.Errorf("%s: the server saw %v, want %v", what, seen, want)
		}
	}
	sends("a miss", "new", cache.TierLoader, map[string]int{"set": 1, "evalsha": 1})
	for range 4 {
		DropLocal(i.Client)
		i.MustGetFrom(t, "new", V1, cache.TierRedis)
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
	OnBothTransports(t, func(t *testing.T, valved func(*Setup)) {
		w := NewWorld(t)
		next := w.Instance(t, always)
		free := func(key string) {
			t.Helper()
			next.MustGet(t, key, V1)
			if s := next.Stats(); s.LeaseWaits > 0 {
				t.Errorf("%s: a caller waits for an abandoned lease", key)
			}
		}

		a := w.Instance(t, always, valved)
		manyMisses(t, a)
		ctx, cancel := context.WithCancel(t.Context())
		taken := a.Valve.After(t, aMerged)
		left := a.StartGet(ctx, "left before")
		taken.Await(t, "the reply")
		cancel()
		<-left
		taken.Open()
		AwaitIdle(t, a.Client)
		free("left before")

		spy := &replyHook{}
		b := w.Instance(t, always, func(s *Setup) { s.Redis.Dialer = spy.dial })
		manyMisses(t, b)
		with := &endsWithAReply{Context: t.Context()}
		leave := func() { with.ended.Store(true) }
		spy.call.Store(&leave)
		if _, err := b.Get(with, "left with it"); err != nil && !errors.Is(err, context.Canceled) { // a reply that has arrived may be used
			t.Errorf("a caller that left: %v", err)
		}
		AwaitIdle(t, b.Client)
		if s := b.Stats(); s.LeaseWaits > 0 {
			t.Error("it waits for its own lease")
		}
		free("left with it")

		proxy := redistest.NewProxy(t, w.Server.Addr())
		c := w.Instance(t, always, Through(proxy), func(s *Setup) { s.Config.ReadBudget = 300 * time.Millisecond })
		manyMisses(t, c)
		proxy.DropReply(1, c.PhysicalKey(t, "lost"), true)
		c.MustGet(t, "lost", V1)
		AwaitIdle(t, c.Client)
		free("lost")
	})
}

// A Redis that is out of memory rejects SET but accepts GET.
func TestMergedRead_FallsBackToGETWhenRejected(t *testing.T) {
	w := NewWorldOn(t, redistest.Start(t))
	i := w.Instance(t, always, ExactCounts)
	MustDo(t, i.Set(t.Context(), "k", V2))
	manyMisses(t, i)
	DropLocal(i.Client)
	w.Server.Config(t, "maxmemory", "1")
	i.MustGetFrom(t, "k", V2, cache.TierRedis)
	if errs := i.Client.Stats().RedisErrors; errs["oom"] != 1 {
		t.Errorf("%v; want one refusal", errs)
	}
	DropLocal(i.Client)
	seen := w.Server.Commands(t, func() { i.MustGetFrom(t, "k", V2, cache.TierRedis) })
	if !maps.Equal(seen, map[string]int{"get": 1}) {
		t.Errorf("the next read sends %v", seen)
	}
	if raw := w.Raw(t, i, "k"); !strings.HasSuffix(raw, V2) {
		t.Errorf("%q", raw)
	}
}

// A read that finds another process's lease waits for that process's value.
func TestMergedRead_WaitsForAnotherLeaseHolder(t *testing.T) {
	w := NewWorld(t)
	a, b := w.Instance(t), w.Instance(t)
	for n := range 20 {
		key := fmt.Sprint("missed-", n)
		w.Put(key, V1)
		b.MustGet(t, key, V1)
		AwaitIdle(t, b.Client)
	}
	w.Put("k", V1)
	loads := w.Loads()
	gate, first := w.StartHeld(t, a, "k")
	second := b.StartGet(t.Context(), "k")
	Eventually(t, "the second waits", func() bool { return b.Stats().LeaseWaits == 1 })
	gate.Open()
	Receive(t, "the first", first).Must(t, V1)
	Receive(t, "the second", second).Must(t, V1)
	if n := w.Loads() - loads; n != 1 {
		t.Errorf("%d loads, want 1", n)
	}
}
