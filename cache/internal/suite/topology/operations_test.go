package topology

import (
	"maps"
	"testing"
	"time"

	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// The tests of this file do not call redistest.Slow, so that make test covers a cluster and both kinds of Sentinel failover.

func TestBatch_SpansClusterSlots(t *testing.T) {
	p := newPair(t, cluster(t), mode{local: true})
	keys, nodes, want := BatchNames(1, 600), map[*redistest.Server]bool{}, map[string]string{}
	for _, key := range keys {
		p.Put(key, "value of "+key)
		want[key] = "value of " + key
		nodes[p.nodeFor(p.a.PhysicalKey(t, key))] = true
	}
	if len(nodes) != 3 {
		t.Errorf("the keys are on %d nodes", len(nodes))
	}
	for _, i := range []*Instance{p.a, p.b, p.a} {
		got, err := i.GetMany(t.Context(), keys)
		if err != nil || !maps.Equal(got, want) {
			t.Errorf("%d rows, %v", len(got), err)
		}
		AwaitIdle(t, i.Client)
	}
	p.loaded(t, 1)
	if n := p.b.Stats().RedisHits; n != 600 {
		t.Errorf("%d keys came from Redis", n)
	}
	MustDo(t, p.a.Invalidate(t.Context(), keys...))
	MustDo(t, p.a.SetMany(t.Context(), want))
	MustDo(t, p.a.Invalidate(t.Context(), keys...))
	for _, node := range p.nodes() {
		for _, key := range keys {
			if p.nodeFor(p.a.PhysicalKey(t, key)) == node && node.Admin().Exists(t.Context(), p.a.PhysicalKey(t, key)).Val() != 0 {
				t.Fatalf("%s was not deleted", key)
			}
		}
	}
	for _, i := range []*Instance{p.a, p.b} {
		if n := i.RedisErrors(); n != 0 {
			t.Errorf("Redis errors: %v", i.Client.Stats().RedisErrors)
		}
	}
}

// The replay on the new primary must remove only what was taken.
func TestConditional_SurvivesASentinelFailover(t *testing.T) {
	t.Parallel()
	s, ctx := redistest.StartSentinel(t), t.Context()
	p := newPair(t, sentinelOf(s, time.Second), mode{bus: true}, Authoritative)
	for _, key := range []string{"added", "replaced", "taken"} {
		Outcome(t, true)(p.a.Add(ctx, key, V1))
	}
	Outcome(t, true)(p.a.Replace(ctx, "replaced", V2))
	replica := s.Replica()
	replica.CatchUp(t)
	MustDo(t, replica.Admin().ReplicaOf(ctx, "127.0.0.1", "1").Err()) // the Take is not replicated
	_, err := p.a.Take(ctx, "taken")
	MustDo(t, err)
	s.KillMaster(t)
	Eventually(t, "the replay", func() bool { return p.a.Stats().Retried > 0 && p.a.Stats().UnconfirmedKeys == 0 })
	late := p.open(t, new(dialGate), 0)
	late.MustMiss(t, "taken")
	late.MustGet(t, "replaced", V2)
	Outcome(t, false)(late.Add(ctx, "added", V3))
	if v, err := late.Take(ctx, "added"); v != V1 || err != nil {
		t.Errorf("Take = %q, %v", v, err)
	}
}

func TestReplay_CleanSentinelFailoverKeepsValues(t *testing.T) {
	t.Parallel()
	s := redistest.StartSentinel(t)
	p := newPair(t, sentinelOf(s, time.Second), mode{local: true, bus: true}, WithoutLoader)
	keys := Bulk("k", 100)
	for _, key := range keys {
		MustDo(t, p.a.Set(t.Context(), key, V1))
	}
	s.Replica().CatchUp(t)
	s.Failover(t)
	awaitReplay(t, p.a.Client)
	awaitReplay(t, p.b.Client)
	if values, err := p.open(t, new(dialGate), 0).GetMany(t.Context(), keys); len(values) != 100 || err != nil {
		t.Errorf("%d of 100 values remain: %v", len(values), err)
	}
}
