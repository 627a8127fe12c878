package cache_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
)

func behaviorOwnMessage(t *testing.T, on *topology, m mode) {
	p := newPair(t, on, m)
	eventually(t, "a time without gaps", func() bool {
		before := p.a.gaps()
		p.changes(t, p.a, "k", v1)
		p.a.expect(t, "k", v1)
		p.a.client.Idle(t)
		p.a.awaitBeats(t, 2) // the Invalidate's own message has returned by then
		r, _ := p.a.GetResult(t.Context(), "k")
		if p.a.gaps() != before {
			return false
		}
		if r.Tier != p.nearest() {
			t.Errorf("the value that was filled after the Invalidate came from %v (%s), want from %v", r.Tier, r.Why, p.nearest())
		}
		return true
	})
	if s := p.a.Stats(); s.Received != 0 {
		t.Errorf("the instance received %d of its own keys", s.Received)
	}
}

// A value invalidated during a gap is not served during or after it.
func behaviorGap(t *testing.T, on *topology, m mode) {
	p := newPair(t, on, m)
	p.both(t, "k", v0)
	p.both(t, "other", v0)
	p.toB.shut.Store(true)
	p.killSubscriptions(t)
	p.b.awaitBusDown(t)
	p.changes(t, p.a, "k", v1)
	p.b.expect(t, "k", v1)
	p.b.client.Idle(t)
	p.changes(t, p.a, "k", v2)
	p.changes(t, p.a, "other", v2)
	p.toB.shut.Store(false)
	p.b.awaitLive(t)
	p.b.expect(t, "k", v2)
	p.b.expect(t, "other", v2)
	p.changes(t, p.a, "k", v3)
	p.b.awaitChange(t, "k", v3)
}

// A load that overlaps a gap is neither shared with later callers nor cached.
func behaviorGapInLoad(t *testing.T, on *topology, m mode) {
	p := newPair(t, on, m)
	p.put("k", v0)
	g := p.hold(t)
	slow := p.b.startGet(t.Context(), "k")
	g.await(t, "the slow load")
	p.toB.shut.Store(true)
	p.killSubscriptions(t)
	p.b.awaitBusDown(t)
	p.changes(t, p.a, "k", v1)
	p.b.expect(t, "k", v1)
	g.open()
	receive(t, "the slow Get", slow).oneOf(t, v0, v1)
	p.b.client.Idle(t)
	p.b.expect(t, "k", v1)
	p.toB.shut.Store(false)
	p.b.awaitLive(t)
	p.b.expect(t, "k", v1)
}

// The same holds if the connection is restored immediately.
func behaviorReconnection(t *testing.T, on *topology, m mode) {
	p := newPair(t, on, m)
	for n := range 3 {
		before, key := p.b.gaps(), fmt.Sprint("k", n)
		p.both(t, key, v0)
		p.killSubscriptions(t)
		p.changes(t, p.a, key, v1)
		p.a.expect(t, key, v1)
		p.b.awaitChange(t, key, v1)
		eventually(t, "two gaps and a live bus", func() bool { return p.b.gaps() >= before+2 && p.b.live() && p.a.live() })
	}
}

func behaviorTwoCaches(t *testing.T, on *topology, m mode) {
	p := newPair(t, on, m, m.converging)
	orders := &source{rows: map[string]string{"k": v1}}
	of := func(i *instance) *instance {
		c, err := cache.New(i.client, "orders", orders.load, i.Policy())
		mustDo(t, err)
		return &instance{Cache: c, client: i.client}
	}
	ordersA, ordersB := of(p.a), of(p.b)
	p.both(t, "k", v0)
	ordersA.expect(t, "k", v1)
	ordersA.client.Idle(t)
	ordersB.expect(t, "k", v1)

	orders.put("k", v3) // not invalidated yet
	p.changes(t, p.a, "k", v2)
	p.a.expect(t, "k", v2)
	p.b.awaitChange(t, "k", v2)
	ordersA.expect(t, "k", v1)
	ordersB.expect(t, "k", v1)
	if received := ordersB.Stats().Received; received != 0 {
		t.Errorf("the other cache received %d keys", received)
	}
	mustDo(t, ordersB.Invalidate(t.Context(), "k"))
	ordersB.expect(t, "k", v3)
	ordersA.awaitChange(t, "k", v3)
	p.loaded(t, 2)
}

func behaviorTwoNamespaces(t *testing.T, on *topology, m mode) {
	p := newPair(t, on, m)
	checkIsolated(t, p, p.open(t, new(dialGate), 0, func(s *setup) { s.config.Namespace = strings.TrimSuffix(p.namespace, ":") }))
}

func behaviorTwoDatabases(t *testing.T, on *topology, m mode) {
	p := newPair(t, on, m)
	checkIsolated(t, p, p.open(t, new(dialGate), 1))
}

// checkIsolated checks that an instance and a pair do not receive each other's messages.
func checkIsolated(t *testing.T, p *pair, other *instance) {
	t.Helper()
	p.both(t, "k", v0)
	other.expect(t, "k", v0)
	other.client.Idle(t)
	p.loaded(t, 2)

	p.changes(t, p.a, "k", v1)
	p.a.expect(t, "k", v1)
	if p.bus {
		p.b.awaitChange(t, "k", v1)
		other.awaitBeats(t, 2) // any message would have arrived by now
	}
	other.expect(t, "k", v0)
	p.changes(t, other, "k", v2)
	other.expect(t, "k", v2)
	if p.bus {
		p.a.awaitBeats(t, 2)
	}
	p.a.expect(t, "k", v1)
	if s, o := p.a.Stats(), other.Stats(); s.Received != 0 || o.Received != 0 {
		t.Errorf("received %d and %d foreign keys, want none", s.Received, o.Received)
	}
}

func behaviorSuperseded(t *testing.T, on *topology, m mode) {
	for _, change := range []struct {
		name  string
		call  func(context.Context, *instance) error
		loads int
	}{
		{"Invalidate", func(ctx context.Context, i *instance) error { return i.Invalidate(ctx, "k") }, 2},
		{"Set", func(ctx context.Context, i *instance) error { return i.Set(ctx, "k", v1) }, 1},
		{"Update", func(ctx context.Context, i *instance) error {
			_, err := i.Update(ctx, "k", func(context.Context) (string, error) { return v1, nil })
			return err
		}, 1},
	} {
		t.Run(change.name, func(t *testing.T) {
			p := newPair(t, on, m, m.converging)
			p.put("k", v0)
			g := p.hold(t)
			slow := p.a.startGet(t.Context(), "k")
			g.await(t, "the slow load")
			p.put("k", v1)
			gaps := p.a.gaps()
			mustDo(t, change.call(t.Context(), p.b))
			p.b.expect(t, "k", v1)
			p.b.client.Idle(t)
			if p.bus { // a caller after the message must not join the slow load
				eventually(t, "the message or a gap", func() bool { return p.a.Stats().Received > 0 || p.a.gaps() > gaps })
				p.a.expect(t, "k", v1)
			}
			g.open()
			receive(t, "the slow Get", slow).oneOf(t, v0, v1)
			p.a.client.Idle(t)
			if s := p.a.Stats(); s.Fills != 0 {
				t.Errorf("the superseded load has filled Redis: %+v", s)
			}
			p.b.expect(t, "k", v1)
			p.a.expect(t, "k", v1)
			p.awaitNearest(t, p.a, "k", v1)
			p.loaded(t, change.loads)
		})
	}
}

func behaviorOneLoad(t *testing.T, on *topology, m mode) {
	p := newPair(t, on, m)
	p.put("k", v0)
	g := p.hold(t)
	first := p.a.startGet(t.Context(), "k")
	g.await(t, "the load")
	second := p.b.startGet(t.Context(), "k")
	eventually(t, "a wait for the other's load", func() bool { return p.b.Stats().LeaseWaits == 1 })
	g.open()
	receive(t, "the Get that loads", first).must(t, v0)
	receive(t, "the Get that waits", second).must(t, v0)
	p.loaded(t, 1)
}

// longLeases makes a test time out if a lease is not released.
func longLeases(s *setup) { s.policy.LeaseTTL = time.Minute }

func behaviorHolderFails(t *testing.T, on *topology, m mode) {
	p := newPair(t, on, m, longLeases)
	p.put("k", v0)
	failure := errors.New("the source is down")
	g := newGate(t)
	holder := p.open(t, new(dialGate), 0, func(s *setup) {
		s.loader = func(ctx context.Context, _ []string) (map[string]string, error) {
			return nil, errors.Join(failure, g.pass(ctx))
		}
	})
	first := holder.startGet(t.Context(), "k")
	g.await(t, "the load that will fail")
	second := p.b.startGet(t.Context(), "k")
	eventually(t, "a wait for the other's load", func() bool { return p.b.Stats().LeaseWaits == 1 })
	g.open()
	if a := receive(t, "the Get that fails", first); !errors.Is(a.err, failure) {
		t.Errorf("the Get returned %q, %v; want the loader's error", a.value, a.err)
	}
	receive(t, "the Get that waits", second).must(t, v0)
	p.tookOver(t)
}

func behaviorHolderCloses(t *testing.T, on *topology, m mode) {
	p := newPair(t, on, m, longLeases)
	p.put("k", v0)
	g := p.hold(t)
	first := p.a.startGet(t.Context(), "k")
	g.await(t, "the load")
	second := p.b.startGet(t.Context(), "k")
	eventually(t, "a wait for the other's load", func() bool { return p.b.Stats().LeaseWaits == 1 })
	mustDo(t, p.a.client.Close())
	if a := receive(t, "the Get of the closed client", first); !errors.Is(a.err, cache.ErrClosed) && !errors.Is(a.err, context.Canceled) {
		t.Errorf("the Get of the closed client returned %q, %v", a.value, a.err)
	}
	receive(t, "the Get that waits", second).must(t, v0)
	p.tookOver(t)
}

// tookOver checks that b loaded and filled after the first holder gave up.
func (p *pair) tookOver(t *testing.T) {
	t.Helper()
	p.b.client.Idle(t)
	if s := p.b.Stats(); s.LeaseTimeouts != 0 || s.Loads != 1 || s.Fills != 1 {
		t.Errorf("the second instance counts %+v, want a load and a fill", s)
	}
	p.awaitNearest(t, p.b, "k", v0)
}
