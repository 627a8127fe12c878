package cache_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// restartFromSnapshot restarts a server with the data of its last SAVE.
func restartFromSnapshot(t *testing.T, server *redistest.Server) {
	server.Kill(t)
	server.StartAgain(t)
}

// subscriber returns an instance whose bus is live.
func (w *world) subscriber(t *testing.T, change ...func(*setup)) *instance {
	i := w.instance(t, append(change, withHeartbeat(200*time.Millisecond))...)
	eventually(t, "a live bus", i.live)
	return i
}

// awaitConsistent waits until Redis no longer gives an instance an old value.
func (i *instance) awaitConsistent(t *testing.T, key, want string) {
	t.Helper()
	eventually(t, "the value "+want, func() bool {
		r, err := i.GetResult(cache.Consistent(t.Context()), key)
		return r.Value == want && r.Tier == cache.TierRedis && err == nil
	})
}

func TestRepair_SubscriberRepeatsEveryKindOfInvalidation(t *testing.T) {
	redistest.Slow(t)
	for name, invalidate := range invalidationScopes {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorldOn(t, redistest.Start(t))
			w.put("k", oldRow)
			writer, survivor := w.subscriber(t, tagged), w.subscriber(t, tagged)
			writer.mustGet(t, "k", oldRow)
			writer.client.Idle(t)
			mustDo(t, w.server.Admin().Save(t.Context()).Err())
			w.put("k", newRow)
			mustDo(t, invalidate(t.Context(), writer))
			mustDo(t, writer.client.Close())
			eventually(t, "a record for the replay", survivor.HasRecent)
			restartFromSnapshot(t, w.server)
			w.instance(t, tagged).awaitConsistent(t, "k", newRow)
		})
	}
}

func TestRepair_AfterASentinelFailover(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	s := redistest.StartSentinel(t)
	p := newPair(t, sentinelOf(s, time.Second), mode{local: true, bus: true}, shortBudgets)
	p.both(t, "k", v0)
	replica := s.Replica()
	replica.CatchUp(t)
	mustDo(t, replica.Admin().ReplicaOf(t.Context(), "127.0.0.1", "1").Err()) // stop replication
	p.changes(t, p.a, "k", v1)
	p.b.awaitChange(t, "k", v1)
	mustDo(t, p.a.client.Close())
	s.KillMaster(t)
	p.newcomer(t, "k", v1)
}

// The node carries neither the bus nor any call, so only its run ID reveals the restart.
func TestRepair_AfterAnIdleClusterMasterRestarts(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	c := redistest.StartCluster(t, "--cluster-require-full-coverage", "no")
	p := newPair(t, clusterOf(c, time.Second), mode{local: true, bus: true}, shortBudgets)
	busy := []*redistest.Server{c.NodeFor(p.a.client.Bus().PrepareWake("").Channel), c.NodeFor(cache.EpochKey(p.a.client.Config().Namespace, "users"))}
	key := p.keyOn(t, c, func(s *redistest.Server) bool { return s != busy[0] && s != busy[1] })
	node := c.NodeFor(p.a.PhysicalKey(t, key))
	p.both(t, key, v0)
	mustDo(t, node.Admin().Save(t.Context()).Err())
	p.changes(t, p.a, key, v1)
	p.b.awaitChange(t, key, v1)
	mustDo(t, p.a.client.Close())
	eventually(t, "the node's identity", func() bool { return p.b.client.KnownMasters() == len(c.Nodes()) })
	restartFromSnapshot(t, node)
	c.AwaitOK(t)
	p.newcomer(t, key, v1)
	if p.b.Stats().Replayed == 0 {
		t.Error("the subscriber has replayed nothing")
	}
}

// The in-memory server does not identify itself, so each new subscription counts as a failover.
func (w *world) fakeFailover() {
	w.fake.Mute()
	time.Sleep(2 * time.Second)
	w.fake.Unmute()
	time.Sleep(5 * time.Second)
}

func TestRepair_SubscribersTakeTurns_Long(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		const subscribers, keys = 10, 1200
		writer := w.liveInstance(t)
		var all []*instance
		for n := range subscribers {
			if n == subscribers/2 { // the others have subscribed too late for these
				mustDo(t, writer.Invalidate(t.Context(), bulk("early", keys)...))
			}
			all = append(all, w.liveInstance(t))
		}
		mustDo(t, writer.Invalidate(t.Context(), bulk("late", keys)...))
		mustDo(t, writer.client.Close())
		time.Sleep(time.Second)
		w.fakeFailover()
		var sent uint64
		for _, i := range all {
			s := i.Stats()
			if sent += s.Retried; s.Replayed < keys || s.UnconfirmedKeys != 0 {
				t.Errorf("%d keys were due and %d are left", s.Replayed, s.UnconfirmedKeys)
			}
		}
		if sent < 2*keys || sent > 2*2*keys { // a process that resubscribes late can miss the announcements
			t.Errorf("%d subscribers sent %d deletes for %d keys", subscribers, sent, 2*keys)
		}
	})
}

func TestReplay_RemembersDistinctKeysAndInvalidatesEverythingOnOverflow(t *testing.T) {
	for name, c := range map[string]struct {
		others    []string
		overflows uint64
	}{"one other key": {[]string{"hot"}, 0}, "too many keys": {bulk("other", 100), 1}} {
		t.Run(name, func(t *testing.T) {
			inFakeWorld(t, func(t *testing.T, w *world) {
				w.put("k", v0)
				i := w.liveInstance(t)
				i.RememberRecent(50)
				i.mustGet(t, "k", v0)
				i.client.Idle(t)
				old := w.raw(t, i, "k")
				w.put("k", v1)
				mustDo(t, i.Invalidate(t.Context(), "k"))
				for n := range 100 {
					time.Sleep(time.Millisecond)
					mustDo(t, i.Invalidate(t.Context(), c.others[n%len(c.others)]))
				}
				mustDo(t, i.rdb.Set(t.Context(), i.PhysicalKey(t, "k"), old, time.Hour).Err()) // as the failover would
				w.fakeFailover()
				w.instance(t).mustGet(t, "k", v1)
				if n := i.Stats().ReplayOverflows; n != c.overflows {
					t.Errorf("%d overflows, want %d", n, c.overflows)
				}
			})
		})
	}
}

func TestRepair_WithoutALoaderDeletesOnlyFetchedValues(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		writer, survivor := w.liveInstance(t, withoutLoader), w.liveInstance(t, withoutLoader)
		survivor.RememberRecent(50)
		mustDo(t, writer.InvalidateAll(t.Context()))
		time.Sleep(time.Millisecond)
		_, err := survivor.Fetch(t.Context(), "fetched", func(context.Context) (string, error) { return v0, nil })
		survivor.client.Idle(t)
		old, keys := w.raw(t, survivor, "fetched"), bulk("set", 100)
		for _, key := range keys {
			time.Sleep(time.Millisecond)
			mustDo(t, writer.Set(t.Context(), key, v1))
		}
		mustDo(t, errors.Join(err, writer.Invalidate(t.Context(), "fetched"), writer.client.Close()))
		mustDo(t, survivor.rdb.Set(t.Context(), survivor.PhysicalKey(t, "fetched"), old, time.Hour).Err())
		w.fakeFailover()
		values, err := w.instance(t, withoutLoader).GetMany(t.Context(), append(keys, "fetched"))
		if _, restored := values["fetched"]; len(values) != len(keys) || restored || err != nil {
			t.Errorf("%d values, including the restored one: %v, %v", len(values), restored, err)
		}
		if n := survivor.Stats().ReplayOverflows; n != 1 {
			t.Errorf("%d overflows, want 1", n)
		}
	})
}

func TestRepair_DeletesValuesThatWereSetIfTheLoaderWorks(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		w.put("other", v0)
		writer, loading := w.liveInstance(t), w.liveInstance(t)
		for range 5 { // their repairs spare the value, and must not cancel that of the other subscriber
			w.liveInstance(t)
		}
		loading.mustGet(t, "other", v0)
		mustDo(t, writer.Set(t.Context(), "k", v0))
		old := w.raw(t, writer, "k")
		w.put("k", v1)
		mustDo(t, errors.Join(writer.Invalidate(t.Context(), "k"), writer.client.Close()))
		mustDo(t, loading.rdb.Set(t.Context(), loading.PhysicalKey(t, "k"), old, time.Hour).Err())
		w.fakeFailover()
		w.instance(t).mustGet(t, "k", v1)
	})
}

func TestReplay_OverflowOfTagsInvalidatesReloadableValues(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		w.put("k", oldRow)
		i := w.liveInstance(t, tagged)
		i.client.RememberRecentTags(50)
		i.mustGet(t, "k", oldRow)
		for _, tag := range bulk("tag", 100) {
			time.Sleep(time.Millisecond)
			mustDo(t, i.client.InvalidateTags(t.Context(), tag))
		}
		w.fakeFailover()
		w.instance(t, tagged).mustGetFrom(t, "k", oldRow, cache.TierLoader)
	})
}

func TestRepair_OfAWholeCacheIsNotRepeatedAtEveryReconnection(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		w.put("k", v0)
		writer, a, b := w.liveInstance(t), w.liveInstance(t), w.liveInstance(t)
		w.liveInstance(t) // it has loaded nothing, so it restores the epoch instead
		a.mustGet(t, "k", v0)
		w.put("other", v0)
		b.mustGet(t, "other", v0)
		mustDo(t, errors.Join(writer.InvalidateAll(t.Context()), writer.client.Close()))
		time.Sleep(time.Second)
		w.fakeFailover()
		a.mustGetFrom(t, "k", v0, cache.TierLoader)
		for range 5 {
			w.fakeFailover()
			a.mustGetFrom(t, "k", v0, cache.TierRedis)
		}
	})
}

func TestRepair_PendingAtCloseIsLeftToOtherProcesses(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		writer, reader := w.liveInstance(t), w.liveInstance(t)
		mustDo(t, writer.Invalidate(t.Context(), "k"))
		synctest.Wait()
		w.fake.Mute()
		time.Sleep(2 * time.Second)
		w.fake.Unmute()
		eventually(t, "a pending repair", func() bool { return reader.Stats().UnconfirmedKeys > 0 })
		w.fake.Down()
		if err := reader.client.Close(); errors.Is(err, cache.ErrUnconfirmed) {
			t.Errorf("a process that never wrote got %v", err)
		}
		w.fake.Up()
	})
}

func TestRepair_WhenOnlyTheNewServerDeniesINFO(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	w := newWorldOn(t, redistest.Start(t))
	proxy := redistest.NewProxy(t, w.server.Addr())
	w.put("k", v0)
	writer, survivor := w.subscriber(t), w.subscriber(t, through(proxy))
	writer.mustGet(t, "k", v0)
	writer.client.Idle(t)
	mustDo(t, w.server.Admin().Save(t.Context()).Err())
	w.change(t, writer, "k", v1)
	mustDo(t, writer.client.Close())
	eventually(t, "a record for the replay", survivor.HasRecent)
	proxy.Refuse(true)
	restartFromSnapshot(t, w.server)
	mustDo(t, w.server.Admin().Do(t.Context(), "acl", "setuser", "default", "-info").Err())
	proxy.Refuse(false)
	w.instance(t).awaitConsistent(t, "k", v1)
}
