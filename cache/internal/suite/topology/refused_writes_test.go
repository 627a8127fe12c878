package topology

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

type serverChange func(*redistest.Server, testing.TB)

func command(args ...any) serverChange {
	return func(s *redistest.Server, t testing.TB) { MustDo(t, s.Admin().Do(t.Context(), args...).Err()) }
}

// A server that answers reads but refuses invalidations has old rows, which a process that only reads must stop serving.
func TestRefusedWrites_AreAnOutage(t *testing.T) {
	for name, refusal := range map[string]struct{ begin, end serverChange }{
		"failed snapshot":    {(*redistest.Server).FailSnapshot, (*redistest.Server).RepairSnapshot},
		"too few replicas":   {command("config", "set", "min-replicas-to-write", "1"), command("config", "set", "min-replicas-to-write", "0")},
		"replica":            {command("replicaof", "127.0.0.1", "1"), command("replicaof", "no", "one")},
		"ACL without writes": {command("acl", "setuser", "default", "-@write"), command("acl", "setuser", "default", "+@all")},
		"ACL with read keys": {command("acl", "setuser", "default", "resetkeys", "%R~*"), command("acl", "setuser", "default", "allkeys")},
		"paused writes":      {command("client", "pause", "60000", "write"), command("client", "unpause")},
	} {
		t.Run(name, func(t *testing.T) {
			redistest.Slow(t)
			t.Parallel()
			w, log := NewWorldOn(t, redistest.Start(t)), new(redistest.Log)
			reader := w.Instance(t, WithHeartbeat(FastHeartbeat), ShortBudgets, func(s *Setup) { s.Config.Logger = slog.New(slog.NewTextHandler(log, nil)) })
			reader.AwaitLive(t)
			strict := MustNew(t, reader.Client, "strict", w.Load, cache.Policy{TTL: time.Hour, Fallback: cache.FallbackError})
			sessions := MustNew[string, string](t, reader.Client, "sessions", nil, cache.Granting(time.Hour))
			Eventually(t, "a login", func() bool { return sessions.Set(t.Context(), "token", V1) == nil })
			w.Put("k", V1)
			reader.AwaitLocal(t, "k", V1)

			refusal.begin(w.Server, t)
			w.Put("k", V2) // no process could invalidate it
			Eventually(t, "the log names the refusal", func() bool { return log.Count("because it refuses writes") == 1 })
			reader.MustGet(t, "k", V2)
			if got, err := reader.Get(cache.Consistent(t.Context()), "k"); got != V2 || err != nil {
				t.Errorf("a consistent read returned %q, %v", got, err)
			}
			if found := findings(t.Context(), reader.Client, "Redis refuses writes"); len(found) != 1 {
				t.Errorf("Check returned %v", reader.Client.Check(t.Context()))
			}
			_, err := strict.Get(t.Context(), "k")
			MustBe(t, err, cache.ErrUnavailable)
			if name != "ACL with read keys" { // which allows no script, so that the server's time is unknown
				Eventually(t, "the session is read", func() bool { got, _ := sessions.Get(t.Context(), "token"); return got == V1 })
			}

			refusal.end(w.Server, t)
			Eventually(t, "the recovery is logged", func() bool { return log.Count("reads use Redis again") > 0 })
			Eventually(t, "Redis is used again", func() bool { got, _ := strict.Get(t.Context(), "k"); return got == V2 })
		})
	}
}

// A server that refuses writes has no lag markers, so their absence does not show that the replica has a row.
func TestRefusedWrites_SendLoadsToThePrimaryDatabase(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	w := NewWorldOn(t, redistest.Start(t))
	client := w.Instance(t, WithHeartbeat(FastHeartbeat)).Client
	isRecent := func(ctx context.Context, _ cache.Mode) (bool, error) { return cache.RecentlyInvalidated(ctx), nil }
	c := MustNew(t, client, "recent", cache.Single(isRecent), cache.Policy{TTL: time.Hour, ReplicaLag: time.Minute})

	w.Server.Config(t, "min-replicas-to-write", "1")
	Eventually(t, "the refusal is noticed", func() bool { return client.Stats().OpenBreakers == 1 })
	for _, mode := range []cache.Mode{cache.ModeOn, cache.ModeShadow, cache.ModeOff} {
		MustDo(t, c.SetMode(mode))
		if recent, err := c.Get(t.Context(), mode); !recent || err != nil {
			t.Errorf("in mode %v, RecentlyInvalidated returned %v, %v", mode, recent, err)
		}
	}
}

// Invalidations still work in these cases, so reads must go on using Redis.
func TestRefusedWrites_OtherRefusalsAreNoOutage(t *testing.T) {
	for name, restrict := range map[string]serverChange{
		"full":                  command("config", "set", "maxmemory", "1"),
		"ACL without the marks": command("acl", "setuser", "default", "resetkeys", "~*:c:[^:]*", "~*:c:::[^m]*", "~*:[sb]:*"),
	} {
		t.Run(name, func(t *testing.T) {
			redistest.Slow(t)
			t.Parallel()
			w := NewWorldOn(t, redistest.Start(t))
			i := w.Instance(t, WithHeartbeat(FastHeartbeat), LocalTTL(cache.Off))
			i.AwaitLive(t)
			WriteThrough(t, i.Cache, "k", V1)

			restrict(w.Server, t)
			for range 6 {
				last := i.Client.Bus().Health().LastBeat
				Eventually(t, "a heartbeat", func() bool { return i.Client.Bus().Health().LastBeat.After(last) })
				i.MustGetFrom(t, "k", V1, cache.TierRedis)
			}
		})
	}
}

// Only the keys of the refusing node are affected, and all tagged ones if it has the tags.
func TestRefusedWrites_OneNodeOfACluster(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	cluster, db := redistest.StartCluster(t), &Source{Rows: map[string]string{}}
	client := Open(t, cluster.Client(t), Patient(cache.Config{Heartbeat: FastHeartbeat}))
	var withTags Setup
	Tagged(&withTags)
	policy := cache.Policy{TTL: time.Hour, LocalTTL: cache.Off}
	rows, lists := MustNew(t, client, "rows", db.Load, policy), MustNew(t, client, "lists", db.Load, policy, withTags.Hooks)
	refusing := cluster.NodeFor(TagsKey(client))
	store := func(c *cache.Cache[string, string], onRefusing bool) (key string) {
		for key = "k"; (cluster.NodeFor(PhysicalKey(t, c, key)) == refusing) != onRefusing; {
			key += "k"
		}
		db.Put(key, OldRow)
		Eventually(t, "a hit", func() bool { r, _ := c.GetResult(t.Context(), key); return r.Tier == cache.TierRedis })
		return key
	}
	affected, healthy, tagged := store(rows, true), store(rows, false), store(lists, false)

	refusing.Config(t, "min-replicas-to-write", "1")
	Eventually(t, "the refusal is noticed", func() bool { return client.Stats().OpenBreakers == 1 })
	(&Instance{Cache: rows}).MustGetFrom(t, affected, OldRow, cache.TierLoader)
	(&Instance{Cache: rows}).MustGetFrom(t, healthy, OldRow, cache.TierRedis)
	(&Instance{Cache: lists}).MustGetFrom(t, tagged, OldRow, cache.TierLoader)
}

// The invalidations of a dead node's keys are not published, although the bus works on another node.
func TestDeadNode_EndsTheLocalCopiesOfItsKeys(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	cluster, db := redistest.StartCluster(t, "--cluster-require-full-coverage", "no"), &Source{Rows: map[string]string{}}
	rdb := cluster.Client(t, func(o *redis.ClusterOptions) { o.DialerRetries = 1 })
	client := Open(t, rdb, cache.Config{Heartbeat: FastHeartbeat, ReadBudget: time.Second, WriteBudget: time.Second})
	rows := &Instance{Cache: MustNew(t, client, "rows", db.Load, cache.Policy{TTL: time.Hour, LocalTTL: time.Hour}), Client: client}
	rows.AwaitLive(t)
	hasSubscriber := func(node *redistest.Server) bool { return len(node.Admin().PubSubChannels(t.Context(), "*").Val()) > 0 }
	key := "k"
	for hasSubscriber(cluster.NodeFor(rows.PhysicalKey(t, key))) {
		key += "k"
	}
	db.Put(key, V1)
	rows.AwaitLocal(t, key, V1)

	cluster.NodeFor(rows.PhysicalKey(t, key)).Kill(t)
	db.Put(key, V2)
	Eventually(t, "the new row", func() bool { got, _ := rows.Get(t.Context(), key); return got == V2 })
}

func TestOpen_RefusesAClientThatReadsFromReplicas(t *testing.T) {
	cluster := redistest.SharedCluster(t)
	for name, rdb := range map[string]redis.UniversalClient{
		"ReadOnly":       cluster.Client(t, func(o *redis.ClusterOptions) { o.ReadOnly = true }),
		"RouteByLatency": cluster.Client(t, func(o *redis.ClusterOptions) { o.RouteByLatency = true }),
		"RouteRandomly":  cluster.Client(t, func(o *redis.ClusterOptions) { o.RouteRandomly = true }),
		"wrapped":        struct{ *redis.ClusterClient }{cluster.Client(t, func(o *redis.ClusterOptions) { o.ReadOnly = true })},
		"Sentinel":       sentinelCluster(t, redis.FailoverOptions{RouteRandomly: true}),
		"only replicas":  sentinelCluster(t, redis.FailoverOptions{ReplicaOnly: true}),
	} {
		t.Run(name, func(t *testing.T) {
			_, err := cache.Open(rdb, cache.Config{})
			MustRefuse(t, err)
		})
	}
}

// sentinelCluster returns a client that is never used, so its address need not be that of a Sentinel.
func sentinelCluster(t *testing.T, options redis.FailoverOptions) *redis.ClusterClient {
	options.MasterName = "main"
	options.SentinelAddrs = []string{redistest.Shared(t).Addr()}
	rdb := redis.NewFailoverClusterClient(&options)
	t.Cleanup(func() { _ = rdb.Close() })
	return rdb
}
