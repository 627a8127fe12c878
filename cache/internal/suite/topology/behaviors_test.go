package topology

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"testing"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// behaviors lists the subtests of TestTopology_SameBehaviorEverywhere_Long. Each opens a new pair.
var behaviors = []struct {
	name           string
	test           func(*testing.T, *topology, mode)
	bus, databases bool // requires a bus, or several databases
}{
	{name: "tiers", test: behaviorTiers},
	{name: "absent", test: behaviorAbsent},
	{name: "many", test: behaviorMany},
	{name: "invalidate", test: behaviorInvalidate},
	{name: "update", test: behaviorUpdate},
	{name: "set", test: behaviorSet},
	{name: "superseded load", test: behaviorSuperseded},
	{name: "one load", test: behaviorOneLoad},
	{name: "holder fails", test: behaviorHolderFails},
	{name: "holder closes", test: behaviorHolderCloses},
	{name: "own message", test: behaviorOwnMessage, bus: true},
	{name: "many invalidated", test: behaviorManyInvalidated},
	{name: "gap", test: behaviorGap, bus: true},
	{name: "gap in a load", test: behaviorGapInLoad, bus: true},
	{name: "reconnection", test: behaviorReconnection, bus: true},
	{name: "scripts lost", test: behaviorScriptsLost},
	{name: "two caches", test: behaviorTwoCaches},
	{name: "two namespaces", test: behaviorTwoNamespaces},
	{name: "two databases", test: behaviorTwoDatabases, databases: true},
	{name: "closed", test: behaviorClosed},
}

func behaviorTiers(t *testing.T, on *topology, m mode) {
	p := newPair(t, on, m)
	p.Put("k", V0)
	p.a.MustGetFrom(t, "k", V0, cache.TierLoader)
	AwaitIdle(t, p.a.Client)
	p.b.MustGetFrom(t, "k", V0, cache.TierRedis)
	p.awaitNearest(t, p.a, "k", V0)
	p.awaitNearest(t, p.b, "k", V0)
	p.loaded(t, 1)
	if s := p.a.Stats(); s.Misses != 1 || s.Fills != 1 || s.Loads != 1 || s.LoaderCalls != 1 {
		t.Errorf("the loading instance counts %+v", s)
	}
	if s := p.b.Stats(); s.Misses != 0 || s.Fills != 0 || s.Loads != 0 || s.RedisHits == 0 {
		t.Errorf("the reading instance counts %+v", s)
	}
}

func behaviorAbsent(t *testing.T, on *topology, m mode) {
	p := newPair(t, on, m, m.converging)
	expect(t, p.a, "k", nothing)
	AwaitIdle(t, p.a.Client)
	expect(t, p.a, "k", nothing)
	expect(t, p.b, "k", nothing)
	expect(t, p.b, "k", nothing)
	p.loaded(t, 1)
	p.changes(t, p.a, "k", V1)
	expect(t, p.a, "k", V1)
	awaitChange(t, p.b, "k", V1)
}

func behaviorMany(t *testing.T, on *topology, m mode) {
	p := newPair(t, on, m)
	var all []string
	want := map[string]string{}
	nodes := map[*redistest.Server]bool{}
	for n := range 90 {
		key := fmt.Sprintf("key-%d", n)
		all = append(all, key)
		if n%3 > 0 {
			want[key] = "value of " + key
			p.Put(key, want[key])
		}
		if on.nodeFor != nil {
			nodes[on.nodeFor(p.a.PhysicalKey(t, key))] = true
		}
	}
	if on.nodeFor != nil && len(nodes) != len(on.nodes()) {
		t.Errorf("the keys are on %d nodes, want all %d", len(nodes), len(on.nodes()))
	}
	get := func(i *Instance, keys []string) map[string]string {
		t.Helper()
		values, err := i.GetMany(t.Context(), keys)
		if err != nil {
			t.Error(err)
		}
		AwaitIdle(t, i.Client)
		return values
	}
	if got := get(p.a, all[:30]); len(got) != 20 {
		t.Errorf("of the first 30 keys, %d have a value, want 20", len(got))
	}
	p.loaded(t, 1)
	for range 2 { // from Redis and the loader; then from the nearest tier
		if got := get(p.b, append(all, all[:10]...)); !maps.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
		p.loaded(t, 2)
	}
	if s := p.b.Stats(); s.Loads != 60 || s.LoaderCalls != 1 || s.Fills != 60 || s.RedisHits < 30 {
		t.Errorf("counted %+v, want 60 keys in one call of the loader, and 30 keys found in Redis", s)
	}
}

func behaviorInvalidate(t *testing.T, on *topology, m mode) {
	p := newPair(t, on, m, m.converging)
	p.both(t, "k", V0)
	p.changes(t, p.a, "k", V1)
	expect(t, p.a, "k", V1)
	awaitChange(t, p.b, "k", V1)
	p.changes(t, p.b, "k", V2)
	expect(t, p.b, "k", V2)
	awaitChange(t, p.a, "k", V2)
}

func behaviorUpdate(t *testing.T, on *topology, m mode) {
	p := newPair(t, on, m, m.converging)
	p.both(t, "k", V0)
	v, err := p.a.Update(t.Context(), "k", func(context.Context) (string, error) {
		p.Put("k", V1)
		return V1, nil
	})
	Answer[string]{Value: v, Err: err}.Must(t, V1)
	expect(t, p.a, "k", V1)
	awaitChange(t, p.b, "k", V1)
	p.loaded(t, 1) // only the first read, since Update fills

	refused := errors.New("refused")
	if _, err := p.a.Update(t.Context(), "k", func(context.Context) (string, error) {
		p.Put("k", V2) // the write may have committed regardless
		return "", refused
	}); !errors.Is(err, refused) {
		t.Errorf("Update returned %v, want the writer's error", err)
	}
	expect(t, p.a, "k", V2)
	awaitChange(t, p.b, "k", V2)
}

func behaviorSet(t *testing.T, on *topology, m mode) {
	p := newPair(t, on, m, m.converging)
	p.both(t, "k", V0)
	MustDo(t, p.a.Set(t.Context(), "k", V1))
	expect(t, p.a, "k", V1)
	awaitChange(t, p.b, "k", V1)
	p.loaded(t, 1)
}

func behaviorManyInvalidated(t *testing.T, on *topology, m mode) {
	const n = 1500
	p := newPair(t, on, m, m.converging)
	keys := make([]string, n)
	all := func(value string) {
		for i := range keys {
			keys[i] = fmt.Sprintf("key-%d", i)
			p.Put(keys[i], value)
		}
	}
	have := func(i *Instance, value string) bool {
		t.Helper()
		values, err := i.GetMany(t.Context(), keys)
		if err != nil {
			t.Fatal(err)
		}
		for _, v := range values {
			if v != value {
				return false
			}
		}
		AwaitIdle(t, i.Client)
		return len(values) == n
	}
	all(V0)
	if !have(p.a, V0) || !have(p.b, V0) {
		t.Error("not all keys have their first value")
	}
	all(V1)
	MustDo(t, p.a.Invalidate(t.Context(), keys...))
	if !have(p.a, V1) {
		t.Error("the invalidating instance serves old values")
	}
	Eventually(t, "new values everywhere", func() bool { return have(p.b, V1) })
	if s := p.a.Stats(); s.Invalidated != n || s.Unconfirmed != 0 || s.Unpublished != 0 {
		t.Errorf("counted %+v", s)
	}
}

func behaviorScriptsLost(t *testing.T, on *topology, m mode) {
	p := newPair(t, on, m, m.converging)
	flush := func() {
		for _, node := range on.nodes() {
			MustDo(t, node.Admin().ScriptFlush(t.Context()).Err())
		}
	}
	p.both(t, "k", V0)
	flush()
	p.changes(t, p.a, "k", V1)
	flush()
	expect(t, p.a, "k", V1)
	awaitChange(t, p.b, "k", V1)
	AwaitIdle(t, p.a.Client)
	flush()
	MustDo(t, p.a.Set(t.Context(), "k", V2))
	awaitChange(t, p.b, "k", V2)
	g := p.Hold(t)
	p.Put("slow", V3)
	slow := p.a.StartGet(t.Context(), "slow")
	g.Await(t, "a load")
	flush()
	g.Open()
	Receive(t, "the slow Get", slow).Must(t, V3)
	AwaitIdle(t, p.a.Client)
	p.b.MustGetFrom(t, "slow", V3, cache.TierRedis)
}

func behaviorClosed(t *testing.T, on *topology, m mode) {
	p := newPair(t, on, m, m.converging)
	p.both(t, "k", V0)
	bus := p.a.Client.Bus()
	MustDo(t, p.a.Client.Close())
	MustDo(t, p.a.Client.Close())
	ctx := t.Context()
	closed := func(call string, err error) {
		t.Helper()
		if !errors.Is(err, cache.ErrClosed) {
			t.Errorf("%s returned %v, want ErrClosed", call, err)
		}
	}
	_, err := p.a.Get(ctx, "k")
	closed("Get", err)
	_, err = p.a.GetMany(ctx, []string{"k", "other"})
	closed("GetMany", err)
	closed("Set", p.a.Set(ctx, "k", V1))
	closed("Invalidate", p.a.Invalidate(ctx, "k"))
	_, err = p.a.Update(ctx, "k", func(context.Context) (string, error) {
		t.Error("the writer ran")
		return V1, nil
	})
	closed("Update", err)
	_, err = cache.New(p.a.Client, "late", p.Load, p.a.Policy())
	closed("New", err)
	if bus != nil && bus.Live() {
		t.Error("the bus of a closed client is live")
	}
	expect(t, p.b, "k", V0)
	p.changes(t, p.b, "k", V1)
	expect(t, p.b, "k", V1)
}
