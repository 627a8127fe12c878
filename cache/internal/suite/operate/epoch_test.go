package operate

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// A release that does not renew an epoch would lose all values of its cache when that expires.
func TestEpoch_NeverExpires(t *testing.T) {
	for name, kind := range map[string]func(*Setup){"a loader": func(*Setup) {}, "no loader": WithoutLoader, "authoritative": Authoritative} {
		t.Run(name, func(t *testing.T) {
			w := NewWorld(t)
			i := w.Instance(t, kind)
			MustDo(t, i.Set(t.Context(), "k", V1))
			if got := PTTLOf(t, EpochKey(w.Namespace, "users")); got != -1 {
				t.Errorf("a new epoch expires in %d ms", got)
			}
		})
	}
}

// v0.6.0 has stored epochs with a TTL, and relied on their readers to renew it.
func TestEpoch_LosesTheTTLOfAnEarlierRelease(t *testing.T) {
	redistest.Slow(t)
	for name, use := range map[string]func(*testing.T, *Instance){
		"a read":        func(t *testing.T, i *Instance) { i.MustGet(t, "k", V1) },
		"a Set":         func(t *testing.T, i *Instance) { MustDo(t, i.Set(t.Context(), "other", V1)) },
		"InvalidateAll": func(t *testing.T, i *Instance) { MustDo(t, i.InvalidateAll(t.Context())) },
	} {
		t.Run(name, func(t *testing.T) {
			w := NewWorld(t)
			key, first := EpochKey(w.Namespace, "users"), w.Instance(t, WithoutLoader)
			MustDo(t, first.Set(t.Context(), "k", V1))
			MustDo(t, first.Client.Close())
			MustDo(t, w.Server.Admin().Expire(t.Context(), key, time.Hour).Err())

			shortLived := w.Instance(t, WithoutLoader)
			use(t, shortLived)
			MustDo(t, shortLived.Client.Close())
			if got := PTTLOf(t, key); got != -1 {
				t.Errorf("the epoch expires in %d ms", got)
			}
			if name != "InvalidateAll" {
				w.Instance(t, WithoutLoader).MustGet(t, "k", V1)
			}
		})
	}
}

// A restore can bring back such an epoch after a running process has checked another. Redis is full, and does not allow PERSIST.
func TestEpoch_LosesItsTTLAgainAfterItWasRecreated(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	w, ctx := NewWorldOn(t, redistest.Start(t)), t.Context()
	admin, key := w.Server.Admin(), EpochKey(w.Namespace, "users")
	MustDo(t, admin.Do(ctx, "acl", "setuser", "default", "-persist").Err())
	i := w.Instance(t, WithoutLoader, WithHeartbeat(500*time.Millisecond))
	MustDo(t, i.Set(ctx, "k", V1))

	epoch := fmt.Sprint(Must(admin.Get(ctx, key).Int64()) + 1)
	full := admin.TxPipeline()
	full.Set(ctx, key, epoch, time.Hour)
	full.ConfigSet(ctx, "maxmemory", "1")
	Must(full.Exec(ctx))

	Eventually(t, "an epoch without a TTL", func() bool { return admin.PTTL(ctx, key).Val() == -1 })
	if got := admin.Get(ctx, key).Val(); got != epoch {
		t.Errorf("the epoch has changed from %s to %s", epoch, got)
	}
}

func TestEpoch_RefusedRemovalOfItsTTLIsRetried(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	w, ctx := NewWorldOn(t, redistest.Start(t)), t.Context()
	names, expiring := expiringEpochs(t, w, 1)
	rdb, attempts := w.Server.Client(t), new(atomic.Int64)
	rdb.AddHook(Interceptor(func(cmd redis.Cmder) error {
		if removesTTL(cmd) && attempts.Add(1) <= 2 {
			return io.EOF
		}
		return nil
	}))
	client := Open(t, rdb, Patient(cache.Config{Namespace: w.Namespace}))
	_, err := MustNew[string, string](t, client, names[0], nil, longLived).Get(ctx, "k")
	MustBe(t, err, cache.ErrNotCached)

	Eventually(t, "an epoch without a TTL", func() bool { return expiring() == 0 })
	if n := attempts.Load(); n < 3 {
		t.Errorf("the TTL was removed after %d attempts, of which two were to fail", n)
	}
}

// removesTTL recognizes the only script that has a key and no argument.
func removesTTL(cmd redis.Cmder) bool { return cmd.Name() == "evalsha" && len(StringArgs(cmd)) == 3 }

// expiringEpochs creates caches whose epochs have a TTL, and returns their names and a count of those that still have one.
func expiringEpochs(t *testing.T, w *World, n int) (names []string, expiring func() int) {
	names, admin := Bulk("tenant", n), w.Server.Admin()
	pipe := admin.Pipeline()
	for _, name := range names {
		pipe.Set(t.Context(), EpochKey(w.Namespace, name), time.Now().UnixMicro(), time.Hour)
	}
	Must(pipe.Exec(t.Context()))
	return names, func() (n int) {
		for _, name := range names {
			if admin.PTTL(t.Context(), EpochKey(w.Namespace, name)).Val() != -1 {
				n++
			}
		}
		return n
	}
}

// The attempts before Close fail.
func TestEpoch_ManyCachesLoseTheirTTLsAtClose(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	w := NewWorldOn(t, redistest.Start(t))
	names, expiring := expiringEpochs(t, w, 1000)
	rdb, refusing := w.Server.Client(t), new(atomic.Bool)
	rdb.AddHook(Interceptor(func(cmd redis.Cmder) error {
		if removesTTL(cmd) && refusing.Load() {
			return io.EOF
		}
		return nil
	}))
	client := Open(t, rdb, Patient(cache.Config{Namespace: w.Namespace}))
	refusing.Store(true)
	for _, name := range names {
		_, err := MustNew[string, string](t, client, name, nil, longLived).Get(t.Context(), "k")
		MustBe(t, err, cache.ErrNotCached)
	}
	if n := expiring(); n != len(names) {
		t.Fatalf("only %d epochs have a TTL while its removal is refused", n)
	}

	refusing.Store(false)
	MustDo(t, client.Close())
	if n := expiring(); n != 0 {
		t.Errorf("%d epochs still expire", n)
	}
}

func TestEpoch_CopiesLoseTheTTLOfAnEarlierRelease(t *testing.T) {
	redistest.Slow(t)
	cluster, ctx := redistest.SharedCluster(t), t.Context()
	namespace := fmt.Sprint("copies", time.Now().UnixNano())
	open := func() *cache.Cache[string, string] {
		return MustNew[string, string](t, Open(t, cluster.Client(t), Patient(cache.Config{Namespace: namespace})), "tenant", nil, longLived)
	}
	first := open()
	MustDo(t, first.InvalidateAll(ctx))
	MustDo(t, first.Client().Close())
	var keys []string
	for _, node := range cluster.Nodes() {
		keys = append(keys, node.Admin().Keys(ctx, namespace+"*tenant*").Val()...)
	}
	keys = slices.DeleteFunc(keys, func(key string) bool { return strings.Contains(key, ":checked:") })
	if len(keys) != 17 {
		t.Fatalf("the keys are %q, want the epoch and 16 copies", keys)
	}
	for _, key := range keys {
		MustDo(t, cluster.NodeFor(key).Admin().Expire(ctx, key, time.Hour).Err())
	}

	MustDo(t, open().Set(ctx, "k", V1))
	expires := func(key string) bool { return cluster.NodeFor(key).Admin().PTTL(ctx, key).Val() != -1 }
	Eventually(t, "no key has a TTL", func() bool { return !slices.ContainsFunc(keys, expires) })
}

// The circuit breaker of one node does not concern the epochs on the others.
func TestEpoch_LosesItsTTLWhileAnotherNodeIsDown(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	cluster, ctx := redistest.StartCluster(t, "--cluster-require-full-coverage", "no"), t.Context()
	key := EpochKey("down", "values")
	admin := cluster.NodeFor(key).Admin()
	MustDo(t, admin.Set(ctx, key, time.Now().UnixMicro(), time.Hour).Err())
	client := Open(t, cluster.Client(t), Patient(cache.Config{Namespace: "down"}))
	AwaitMarks(t, client)
	other := slices.IndexFunc(cluster.Nodes(), func(node *redistest.Server) bool { return node != cluster.NodeFor(key) })
	for _, node := range cluster.Nodes() { // a node that the cluster has declared failed may get no more calls to open its breaker
		node.Config(t, "cluster-node-timeout", "600000")
	}
	cluster.Nodes()[other].Kill(t)
	rows := MustNew(t, client, "rows", new(Source).Load, longLived)
	Eventually(t, "an open circuit breaker", func() bool {
		_, _ = rows.GetMany(cache.Consistent(ctx), Bulk("k", 20))
		return client.Stats().OpenBreakers > 0
	})

	_, _ = MustNew[string, string](t, client, "values", nil, longLived).Get(ctx, "k")
	Eventually(t, "an epoch without a TTL", func() bool { return admin.PTTL(ctx, key).Val() == -1 })
}
