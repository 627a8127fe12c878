package cache_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
)

// swaps is a hook that counts the commands with IFEQ. With ignore, it removes that option, as a proxy might.
type swaps struct {
	ignore bool

	mu            sync.Mutex
	probes, fills int
}

func (*swaps) DialHook(next redis.DialHook) redis.DialHook { return next }

func (s *swaps) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		s.observe(cmd)
		return next(ctx, cmd)
	}
}

func (s *swaps) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		for _, cmd := range cmds {
			s.observe(cmd)
		}
		return next(ctx, cmds)
	}
}

func (s *swaps) observe(cmd redis.Cmder) {
	args := cmd.Args()
	if !slices.Contains(args, "ifeq") {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if args[2] == "" {
		s.probes++
	} else {
		s.fills++
	}
	if s.ignore {
		args[3], args[4] = args[5], args[6]
	}
}

func (s *swaps) counts() (probes, fills int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.probes, s.fills
}

// The long tier repeats these tests on servers that have IFEQ.
func TestFill_UsesCompareAndSetWhereItExists(t *testing.T) {
	for _, ignored := range []bool{false, true} {
		t.Run(fmt.Sprint("ignored by a proxy: ", ignored), func(t *testing.T) {
			w, hook := newWorld(t), &swaps{ignore: ignored}
			supported := !ignored && w.server.Admin().Do(t.Context(), "set", w.namespace, "", "ifeq", "x").Err() == redis.Nil
			a, b := w.instance(t, func(s *setup) { s.hook = hook }), w.instance(t)
			loads := 0
			eventually(t, "the server is probed, and ten keys are stored", func() bool { // both need the server's exact time
				key := fmt.Sprint("k", loads)
				w.put(key, v1)
				a.mustGet(t, key, v1)
				a.client.Idle(t)
				b.mustGet(t, key, v1)
				loads++
				probes, fills := hook.counts()
				return probes > 0 && loads >= 10 && (fills > 0 || !supported)
			})
			if probes, fills := hook.counts(); probes != 1 || fills > 0 != supported {
				t.Errorf("%d probes and %d fills with IFEQ; supported: %v", probes, fills, supported)
			}
			if s := a.Stats(); s.Fills != uint64(loads) || len(a.client.Stats().RedisErrors) > 0 {
				t.Errorf("%d fills for %d loads, with errors %v", s.Fills, loads, a.client.Stats().RedisErrors)
			}

			w.put("revoked", v1)
			gate, read := w.startHeld(t, a, "revoked")
			w.put("revoked", v2)
			mustDo(t, b.Invalidate(t.Context(), "revoked"))
			gate.open()
			receive(t, "the read", read).must(t, v1)
			a.client.Idle(t)
			w.lacks(t, a, "revoked", v1)
		})
	}
}

// A waiter changes the lease, so a compare-and-set fails. The script then stores the value and notifies the waiter.
func TestFill_NotifiesWaiters(t *testing.T) {
	w := newWorld(t)
	a, b := w.instance(t, withHeartbeat(slowHeartbeat)), w.instance(t, withHeartbeat(slowHeartbeat))
	for _, i := range []*instance{a, b} {
		i.awaitLive(t)
	}
	w.put("probe", v1)
	a.mustGet(t, "probe", v1)
	a.client.Idle(t)
	messages := w.server.Client(t).PSubscribe(t.Context(), t.Name()+"*")
	defer messages.Close()
	_, err := messages.Receive(t.Context())
	mustDo(t, err)
	w.put("awaited", v1)
	gate, first := w.startHeld(t, a, "awaited")
	second := b.startGet(t.Context(), "awaited")
	eventually(t, "the lease is marked as awaited", func() bool {
		lease, err := cache.ParseFrame(w.raw(t, a, "awaited"))
		return lease.Flags != 0 && err == nil
	})
	gate.open()
	receive(t, "the first read", first).must(t, v1)
	receive(t, "the second read", second).must(t, v1)
	a.client.Idle(t)
	w.holds(t, a, "awaited", v1)
	for m := (*redis.Message)(nil); m == nil || !strings.HasSuffix(m.Payload, "awaited"); {
		m = receive(t, "the notification", messages.Channel())
	}
	if s := a.Stats(); s.FillsRefused+s.FillErrors != 0 {
		t.Errorf("%+v", s)
	}
}
