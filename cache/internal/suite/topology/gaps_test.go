package topology

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

func behaviorOwnMessage(t *testing.T, on *topology, m mode) {
	p := newPair(t, on, m)
	Eventually(t, "a time without gaps or pauses of the process", func() bool {
		before := Generation(p.a.Cache) // both advance it, and the message about a key does not
		p.changes(t, p.a, "k", V1)
		expect(t, p.a, "k", V1)
		AwaitIdle(t, p.a.Client)
		p.a.AwaitBeats(t, 2) // the Invalidate's own message has returned by then
		r, _ := p.a.GetResult(t.Context(), "k")
		if Generation(p.a.Cache) != before {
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
	p.both(t, "k", V0)
	p.both(t, "other", V0)
	p.toB.shut.Store(true)
	p.killSubscriptions(t)
	p.b.AwaitBusDown(t)
	p.changes(t, p.a, "k", V1)
	expect(t, p.b, "k", V1)
	AwaitIdle(t, p.b.Client)
	p.changes(t, p.a, "k", V2)
	p.changes(t, p.a, "other", V2)
	p.toB.shut.Store(false)
	p.b.AwaitLive(t)
	expect(t, p.b, "k", V2)
	expect(t, p.b, "other", V2)
	p.changes(t, p.a, "k", V3)
	awaitChange(t, p.b, "k", V3)
}

// A load that overlaps a gap is neither shared with later callers nor cached.
func behaviorGapInLoad(t *testing.T, on *topology, m mode) {
	p := newPair(t, on, m)
	p.Put("k", V0)
	g := p.Hold(t)
	slow := p.b.StartGet(t.Context(), "k")
	g.Await(t, "the slow load")
	p.toB.shut.Store(true)
	p.killSubscriptions(t)
	p.b.AwaitBusDown(t)
	p.changes(t, p.a, "k", V1)
	expect(t, p.b, "k", V1)
	g.Open()
	Receive(t, "the slow Get", slow).OneOf(t, V0, V1)
	AwaitIdle(t, p.b.Client)
	expect(t, p.b, "k", V1)
	p.toB.shut.Store(false)
	p.b.AwaitLive(t)
	expect(t, p.b, "k", V1)
}

// The same holds if the connection is restored immediately.
func behaviorReconnection(t *testing.T, on *topology, m mode) {
	p := newPair(t, on, m)
	for n := range 3 {
		before, key := p.b.Gaps(), fmt.Sprint("k", n)
		p.both(t, key, V0)
		p.killSubscriptions(t)
		p.changes(t, p.a, key, V1)
		expect(t, p.a, key, V1)
		awaitChange(t, p.b, key, V1)
		Eventually(t, "two gaps and a live bus", func() bool { return p.b.Gaps() >= before+2 && p.b.Live() && p.a.Live() })
	}
}

func behaviorTwoCaches(t *testing.T, on *topology, m mode) {
	p := newPair(t, on, m, m.converging)
	orders := &Source{Rows: map[string]string{"k": V1}}
	of := func(i *Instance) *Instance {
		c, err := cache.New(i.Client, "orders", orders.Load, i.Policy())
		MustDo(t, err)
		return &Instance{Cache: c, Client: i.Client}
	}
	ordersA, ordersB := of(p.a), of(p.b)
	p.both(t, "k", V0)
	expect(t, ordersA, "k", V1)
	AwaitIdle(t, ordersA.Client)
	expect(t, ordersB, "k", V1)

	orders.Put("k", V3) // not invalidated yet
	p.changes(t, p.a, "k", V2)
	expect(t, p.a, "k", V2)
	awaitChange(t, p.b, "k", V2)
	expect(t, ordersA, "k", V1)
	expect(t, ordersB, "k", V1)
	if received := ordersB.Stats().Received; received != 0 {
		t.Errorf("the other cache received %d keys", received)
	}
	MustDo(t, ordersB.Invalidate(t.Context(), "k"))
	expect(t, ordersB, "k", V3)
	awaitChange(t, ordersA, "k", V3)
	p.loaded(t, 2)
}

func behaviorTwoNamespaces(t *testing.T, on *topology, m mode) {
	p := newPair(t, on, m)
	checkIsolated(t, p, p.open(t, new(dialGate), 0, func(s *Setup) { s.Config.Namespace = strings.TrimSuffix(p.namespace, ":") }))
}

func behaviorTwoDatabases(t *testing.T, on *topology, m mode) {
	p := newPair(t, on, m)
	checkIsolated(t, p, p.open(t, new(dialGate), 1))
}

// checkIsolated checks that an instance and a pair do not receive each other's messages.
func checkIsolated(t *testing.T, p *pair, other *Instance) {
	t.Helper()
	p.both(t, "k", V0)
	expect(t, other, "k", V0)
	AwaitIdle(t, other.Client)
	p.loaded(t, 2)

	p.changes(t, p.a, "k", V1)
	expect(t, p.a, "k", V1)
	if p.bus {
		awaitChange(t, p.b, "k", V1)
		other.AwaitBeats(t, 2) // any message would have arrived by now
	}
	expect(t, other, "k", V0)
	p.changes(t, other, "k", V2)
	expect(t, other, "k", V2)
	if p.bus {
		p.a.AwaitBeats(t, 2)
	}
	expect(t, p.a, "k", V1)
	if s, o := p.a.Stats(), other.Stats(); s.Received != 0 || o.Received != 0 {
		t.Errorf("received %d and %d foreign keys, want none", s.Received, o.Received)
	}
}

func behaviorSuperseded(t *testing.T, on *topology, m mode) {
	for _, change := range []struct {
		name  string
		call  func(context.Context, *Instance) error
		loads int
	}{
		{"Invalidate", func(ctx context.Context, i *Instance) error { return i.Invalidate(ctx, "k") }, 2},
		{"Set", func(ctx context.Context, i *Instance) error { return i.Set(ctx, "k", V1) }, 1},
		{"Update", func(ctx context.Context, i *Instance) error {
			_, err := i.Update(ctx, "k", func(context.Context) (string, error) { return V1, nil })
			return err
		}, 1},
	} {
		t.Run(change.name, func(t *testing.T) {
			p := newPair(t, on, m, m.converging)
			p.Put("k", V0)
			g := p.Hold(t)
			slow := p.a.StartGet(t.Context(), "k")
			g.Await(t, "the slow load")
			p.Put("k", V1)
			gaps := p.a.Gaps()
			MustDo(t, change.call(t.Context(), p.b))
			expect(t, p.b, "k", V1)
			AwaitIdle(t, p.b.Client)
			if p.bus { // a caller after the message must not join the slow load
				Eventually(t, "the message or a gap", func() bool { return p.a.Stats().Received > 0 || p.a.Gaps() > gaps })
				expect(t, p.a, "k", V1)
			}
			g.Open()
			Receive(t, "the slow Get", slow).OneOf(t, V0, V1)
			AwaitIdle(t, p.a.Client)
			if s := p.a.Stats(); s.Fills != 0 {
				t.Errorf("the superseded load has filled Redis: %+v", s)
			}
			expect(t, p.b, "k", V1)
			expect(t, p.a, "k", V1)
			p.awaitNearest(t, p.a, "k", V1)
			p.loaded(t, change.loads)
		})
	}
}

func behaviorOneLoad(t *testing.T, on *topology, m mode) {
	p := newPair(t, on, m)
	p.Put("k", V0)
	g := p.Hold(t)
	first := p.a.StartGet(t.Context(), "k")
	g.Await(t, "the load")
	second := p.b.StartGet(t.Context(), "k")
	Eventually(t, "a wait for the other's load", func() bool { return p.b.Stats().LeaseWaits == 1 })
	g.Open()
	Receive(t, "the Get that loads", first).Must(t, V0)
	Receive(t, "the Get that waits", second).Must(t, V0)
	p.loaded(t, 1)
}

// longLeases makes a test time out if a lease is not released.
func longLeases(s *Setup) { s.Policy.LeaseTTL = time.Minute }

func behaviorHolderFails(t *testing.T, on *topology, m mode) {
	p := newPair(t, on, m, longLeases)
	p.Put("k", V0)
	failure := errors.New("the source is down")
	g := NewGate(t)
	holder := p.open(t, new(dialGate), 0, func(s *Setup) {
		s.Loader = func(ctx context.Context, _ []string) (map[string]string, error) {
			return nil, errors.Join(failure, g.Pass(ctx))
		}
	})
	first := holder.StartGet(t.Context(), "k")
	g.Await(t, "the load that will fail")
	second := p.b.StartGet(t.Context(), "k")
	Eventually(t, "a wait for the other's load", func() bool { return p.b.Stats().LeaseWaits == 1 })
	g.Open()
	if a := Receive(t, "the Get that fails", first); !errors.Is(a.Err, failure) {
		t.Errorf("the Get returned %q, %v; want the loader's error", a.Value, a.Err)
	}
	Receive(t, "the Get that waits", second).Must(t, V0)
	p.tookOver(t)
}

func behaviorHolderCloses(t *testing.T, on *topology, m mode) {
	p := newPair(t, on, m, longLeases)
	p.Put("k", V0)
	g := p.Hold(t)
	first := p.a.StartGet(t.Context(), "k")
	g.Await(t, "the load")
	second := p.b.StartGet(t.Context(), "k")
	Eventually(t, "a wait for the other's load", func() bool { return p.b.Stats().LeaseWaits == 1 })
	MustDo(t, p.a.Client.Close())
	if a := Receive(t, "the Get of the closed client", first); !errors.Is(a.Err, cache.ErrClosed) && !errors.Is(a.Err, context.Canceled) {
		t.Errorf("the Get of the closed client returned %q, %v", a.Value, a.Err)
	}
	Receive(t, "the Get that waits", second).Must(t, V0)
	p.tookOver(t)
}

// tookOver checks that b loaded and filled after the first holder gave up.
func (p *pair) tookOver(t *testing.T) {
	t.Helper()
	AwaitIdle(t, p.b.Client)
	if s := p.b.Stats(); s.LeaseTimeouts != 0 || s.Loads != 1 || s.Fills != 1 {
		t.Errorf("the second instance counts %+v, want a load and a fill", s)
	}
	p.awaitNearest(t, p.b, "k", V0)
}
