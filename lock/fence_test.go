package lock_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/lock"
)

// TestFence_IncreasesAfterDataLoss checks that fencing tokens never decrease or restart when Redis loses data,
// because they increase with the server's time.
func TestFence_IncreasesAfterDataLoss(t *testing.T) {
	server := redistest.Start(t)
	l := newLocker(t, server.Client(t), lock.Options{TTL: time.Minute})
	lockKey, fenceKey, _ := l.Keys("job")
	last := uint64(0)
	take := func(t *testing.T) {
		t.Helper()
		lease := mustAcquire(t, l, "job")
		if lease.Fence() <= last {
			t.Errorf("the fence went from %d to %d", last, lease.Fence())
		}
		last = lease.Fence()
		mustRelease(t, lease)
	}
	for range 5 {
		take(t)
	}
	for _, loss := range []struct {
		name string
		lose func()
	}{
		{"the fence", func() { server.Admin().Del(t.Context(), fenceKey) }},
		{"everything", func() { server.Admin().FlushAll(t.Context()) }},
		{"in a restart", func() {
			server.Kill(t)
			server.RestartEmpty(t)
			l = newLocker(t, server.Client(t), l.Options()) // the earlier one would wait for the holders
		}},
		{"clock set back", func() { last += 1e9; server.Admin().Set(t.Context(), fenceKey, fmt.Sprint(last, " 00"), time.Hour) }},
	} {
		t.Run(loss.name, func(t *testing.T) {
			loss.lose()
			take(t)
		})
	}
	if ttl := server.Admin().PTTL(t.Context(), fenceKey).Val(); ttl <= 0 || ttl > time.Hour+time.Minute {
		t.Errorf("the fence is remembered for %v", ttl)
	}
	if n := server.Admin().Exists(t.Context(), lockKey).Val(); n != 0 {
		t.Error("the lock is left")
	}
}

// A lock without a TTL would block every caller forever.
func TestAcquire_RestoresMissingTTL(t *testing.T) {
	server := redistest.Shared(t)
	l := newLocker(t, server.Client(t), lock.Options{TTL: 300 * time.Millisecond, RenewEvery: lock.Off})
	for name, corrupt := range map[string]func(key string){
		"persisted":                      func(key string) { server.Admin().Persist(t.Context(), key) },
		"the server's clock is set back": func(key string) { server.Admin().PExpire(t.Context(), key, time.Hour) },
	} {
		t.Run(name, func(t *testing.T) {
			mustAcquire(t, l, "job") // its holder dies
			key, _, _ := l.Keys("job")
			corrupt(key)
			next, err := l.Acquire(withTimeout(t, 5*time.Second), "job")
			if err != nil {
				t.Fatal(err)
			}
			mustRelease(t, next)
		})
	}
}

func TestFence_SourceSuppliesTokens(t *testing.T) {
	server := redistest.Shared(t)
	number, failure := uint64(0), error(nil)
	l := newLocker(t, server.Client(t), lock.Options{FenceSource: func(_ context.Context, name string) (uint64, error) {
		if name != "job" {
			t.Errorf("the name is %q", name)
		}
		number++
		return number, failure
	}})
	for want := range uint64(3) {
		lease := mustAcquire(t, l, "job")
		if lease.Fence() != want+1 {
			t.Errorf("the fence is %d, want %d", lease.Fence(), want+1)
		}
		mustRelease(t, lease)
	}
	failure = errors.New("no database")
	_, err := l.TryAcquire(t.Context(), "job")
	is(t, err, failure)
	failure = nil
	redistest.Eventually(t, "the lock is free again", func() bool {
		lease, err := l.TryAcquire(t.Context(), "job")
		return err == nil && lease.Release(t.Context()) == nil
	})
}

// strangeNames must neither collide nor break a script on a cluster.
var strangeNames = []string{
	"a", "{a}", "x{}y", "{", "}", "}{", "a{b}c{d}", "{}{z}", `{"id": 7, "tags": ["x"]}`, strings.Repeat("n", 1024), "a:b", "a%3Ab", "\x00\xff", "ä ö",
	"a:fence", "{a}:fence",
}

// TestAcquire_AnyNameWorksOnCluster checks that the keys of a lock share a slot even if its name contains
// braces, and that no two locks share a key.
func TestAcquire_AnyNameWorksOnCluster(t *testing.T) {
	redistest.Slow(t)
	cluster := redistest.SharedCluster(t)
	rdb := cluster.Client(t)
	l := newLocker(t, rdb, lock.Options{})
	seen := map[string]string{}
	for _, name := range strangeNames {
		lockKey, fenceKey, _ := l.Keys(name)
		if a, b := rdb.ClusterKeySlot(t.Context(), lockKey).Val(), rdb.ClusterKeySlot(t.Context(), fenceKey).Val(); a != b {
			t.Errorf("%q: the slots are %d and %d", name, a, b)
		}
		for _, key := range []string{lockKey, fenceKey} {
			if other, taken := seen[key]; taken {
				t.Errorf("%q and %q share a key", name, other)
			}
			seen[key] = name
		}
		lease, err := l.TryAcquire(t.Context(), name)
		if err != nil {
			t.Errorf("%q: %v", name, err)
			continue
		}
		defer mustRelease(t, lease) // all are held concurrently
	}
}

// TestLease_OwnerIsComparedInFull checks that an owner token is not mistaken for another of which it is a
// prefix.
func TestLease_OwnerIsComparedInFull(t *testing.T) {
	server := redistest.Shared(t)
	l := newLocker(t, server.Client(t), noticesLossSoon)
	lease := mustAcquire(t, l, "job")
	key, _, _ := l.Keys("job")
	stored := server.Admin().Get(t.Context(), key).Val()
	owner, rest, _ := strings.Cut(stored, " ")
	server.Admin().Set(t.Context(), key, owner+"0 "+rest, time.Minute)
	awaitEnd(t, lease)
	lostBy(t, lease.Err(), lock.ReasonTaken)
	lostBy(t, lease.Release(t.Context()), lock.ReasonTaken)
	if server.Admin().Exists(t.Context(), key).Val() != 1 {
		t.Error("another owner's lock was deleted")
	}
}

// TestLease_EndsWhenFailoverLosesLock checks that the holder learns at its next renewal that a failover lost
// its lock. Two processes may hold the lock until then, so the next fence must be higher.
func TestLease_EndsWhenFailoverLosesLock(t *testing.T) {
	master := redistest.Start(t)
	replica := master.Replica(t)
	options := lock.Options{Namespace: "c87", TTL: 900 * time.Millisecond}
	var address atomic.Value
	address.Store(master.Addr())
	a := newLocker(t, master.Client(t, func(o *redis.Options) { o.Dialer = dialTo(&address) }), options)
	before := mustAcquire(t, a, "job")
	mustRelease(t, before)
	replica.CatchUp(t)
	replica.CutReplication(t)
	old := mustAcquire(t, a, "job")
	replica.Admin().Do(t.Context(), "replicaof", "no", "one")
	address.Store(replica.Addr())
	master.Kill(t)
	next := mustAcquire(t, newLocker(t, replica.Client(t), options), "job")
	if next.Fence() <= old.Fence() {
		t.Errorf("the fence went from %d to %d", old.Fence(), next.Fence())
	}
	select {
	case <-old.Context().Done():
	case <-time.After(options.TTL):
		t.Error("the first holder was not notified")
	}
	lostBy(t, old.Err(), lock.ReasonTaken, lock.ReasonExpired)
	mustRelease(t, next)
}
