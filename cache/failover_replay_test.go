package cache_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// forgotten checks that a value that came back with a new master is soon gone from it, and served to
// nobody who has heard of its end.
func (p *pair) forgotten(t *testing.T, master *redistest.Server, key, old, want string) {
	t.Helper()
	physical := p.a.PhysicalKey(t, key)
	gone := func() bool {
		raw, err := master.Admin().Get(context.Background(), physical).Result()
		return (err == nil || errors.Is(err, redis.Nil)) && !strings.Contains(raw, old)
	}
	if !redistest.Within(5*time.Second, gone) {
		t.Errorf("%s is still in Redis", old)
	}
	for _, i := range []*instance{p.a, p.b} {
		i.client.DropLocal()
		i.comes(t, key, want)
	}
}

// The promoted replica had not received the delete.
func TestReplay_FailoverThatLosesADelete(t *testing.T) {
	redistest.Slow(t)
	for name, invalidate := range map[string]func(*instance) error{
		"Invalidate":    func(i *instance) error { return i.Invalidate(context.Background(), "k") },
		"InvalidateAll": func(i *instance) error { return i.InvalidateAll(context.Background()) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := redistest.StartSentinel(t)
			p := newPair(t, sentinelOf(s, time.Second), mode{local: true, bus: true}, hasty)
			p.both(t, "k", v0)
			replica := s.Replica()
			replica.CatchUp(t)
			mustDo(t, replica.Admin().ReplicaOf(t.Context(), "127.0.0.1", "1").Err()) // it hears of nothing any more
			p.put("k", v1)
			mustDo(t, invalidate(p.a))
			p.a.comes(t, "k", v1)
			p.a.client.Idle(t)
			s.KillMaster(t)
			if s.Master() != replica {
				t.Fatal("the replica was not promoted")
			}
			if name == "InvalidateAll" { // what is void stays in Redis, and is served to nobody
				p.newcomer(t, "k", v1)
				return
			}
			p.forgotten(t, replica, "k", v0, v1)
		})
	}
}

// newcomer checks that a process that has heard of nothing soon gets a value too.
func (p *pair) newcomer(t *testing.T, key, want string) {
	t.Helper()
	late := p.open(t, new(door), 0)
	eventually(t, "a new process answers with "+want, func() bool {
		late.client.DropLocal()
		return late.look(t, key) == want
	})
}

// A node restarts without some confirmed deletes. The entries that it restores are deleted again.
func TestReplay_ClusterNodeRestartsFromASnapshot(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	c := redistest.StartCluster(t, "--cluster-require-full-coverage", "no")
	p := newPair(t, clusterOf(c, time.Second), mode{local: true, bus: true}, hasty)
	key := "k"
	node := c.NodeFor(p.a.PhysicalKey(t, key))
	p.both(t, key, v0)
	old := node.Admin().Dump(t.Context(), p.a.PhysicalKey(t, key)).Val()
	p.changes(t, p.a, key, v1)
	p.a.comes(t, key, v1)
	p.a.client.Idle(t)
	node.Kill(t)
	c.AwaitDead(t, node)
	eventually(t, "its breaker is open", func() bool {
		p.a.client.DropLocal()
		p.a.says(t, key, v1)
		return p.a.client.Stats().OpenBreakers > 0
	})
	node.StartAgain(t)
	c.AwaitOK(t)
	mustDo(t, node.Admin().RestoreReplace(t.Context(), p.a.PhysicalKey(t, key), time.Hour, old).Err())
	eventually(t, "the node is asked again", func() bool {
		p.a.client.DropLocal()
		_, err := p.a.Get(t.Context(), key)
		return err == nil && p.a.client.Stats().OpenBreakers == 0
	})
	p.forgotten(t, node, key, v0, v1)
}
