package topology

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// awaitPurged checks that a value restored by a failover is soon deleted, and is not served by an instance
// that knows of its invalidation.
func (p *pair) awaitPurged(t *testing.T, master *redistest.Server, key, old, want string) {
	t.Helper()
	physical := p.a.PhysicalKey(t, key)
	gone := func() bool {
		raw, err := master.Admin().Get(context.Background(), physical).Result()
		return (err == nil || errors.Is(err, redis.Nil)) && !strings.Contains(raw, old)
	}
	if !redistest.Within(5*time.Second, gone) {
		t.Errorf("%s is still in Redis", old)
	}
	for _, i := range []*Instance{p.a, p.b} {
		DropLocal(i.Client)
		awaitChange(t, i, key, want)
	}
}

// The promoted replica had not received the delete.
func TestReplay_FailoverThatLosesADelete(t *testing.T) {
	redistest.Slow(t)
	for name, invalidate := range map[string]func(*Instance) error{
		"Invalidate":    func(i *Instance) error { return i.Invalidate(context.Background(), "k") },
		"InvalidateAll": func(i *Instance) error { return i.InvalidateAll(context.Background()) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := redistest.StartSentinel(t)
			p := newPair(t, sentinelOf(s, time.Second), mode{local: true, bus: true}, ShortBudgets)
			p.both(t, "k", V0)
			replica := s.Replica()
			replica.CatchUp(t)
			MustDo(t, replica.Admin().ReplicaOf(t.Context(), "127.0.0.1", "1").Err()) // stop replication
			p.Put("k", V1)
			MustDo(t, invalidate(p.a))
			awaitChange(t, p.a, "k", V1)
			AwaitIdle(t, p.a.Client)
			s.KillMaster(t)
			if s.Master() != replica {
				t.Fatal("the replica was not promoted")
			}
			if name == "InvalidateAll" { // the entry stays in Redis but is never served
				p.newcomer(t, "k", V1)
				return
			}
			p.awaitPurged(t, replica, "k", V0, V1)
		})
	}
}

// newcomer checks that a new process soon gets the value too.
func (p *pair) newcomer(t *testing.T, key, want string) {
	t.Helper()
	late := p.open(t, new(dialGate), 0)
	Eventually(t, "a new process answers with "+want, func() bool {
		DropLocal(late.Client)
		return look(t, late, key) == want
	})
}

// A node restarts without some confirmed deletes. The entries that it restores are deleted again.
func TestReplay_ClusterNodeRestartsFromASnapshot(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	c := redistest.StartCluster(t, "--cluster-require-full-coverage", "no")
	p := newPair(t, clusterOf(c, time.Second), mode{local: true, bus: true}, ShortBudgets)
	key := "k"
	node := c.NodeFor(p.a.PhysicalKey(t, key))
	p.both(t, key, V0)
	MustDo(t, node.Admin().Save(t.Context()).Err())
	p.changes(t, p.a, key, V1)
	awaitChange(t, p.a, key, V1)
	AwaitIdle(t, p.a.Client)
	node.Kill(t)
	c.AwaitDead(t, node)
	Eventually(t, "its breaker is open", func() bool {
		DropLocal(p.a.Client)
		expect(t, p.a, key, V1)
		return p.a.Client.Stats().OpenBreakers > 0
	})
	node.StartAgain(t)
	c.AwaitOK(t)
	Eventually(t, "the node is asked again", func() bool {
		DropLocal(p.a.Client)
		_, err := p.a.Get(t.Context(), key)
		return err == nil && p.a.Client.Stats().OpenBreakers == 0
	})
	p.awaitPurged(t, node, key, V0, V1)
}
