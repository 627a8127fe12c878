package operate

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// Check reports each problem, and nothing for a healthy client.
func TestCheck_ReportsOnlyRealProblems(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	config := cache.Config{Heartbeat: 500 * time.Millisecond, ReadBudget: time.Second, WriteBudget: time.Second}
	mustFind := func(t *testing.T, c *cache.Client, wanted ...string) {
		t.Helper()
		found := c.Check(t.Context())
		for _, want := range wanted {
			if text := texts(found); !strings.Contains(text, want) {
				t.Errorf("want %q among: %s", want, text)
			}
		}
		if len(found) != len(wanted) {
			t.Errorf("%d findings, want %d: %s", len(found), len(wanted), texts(found))
		}
	}
	t.Run("healthy", func(t *testing.T) {
		c := Open(t, redistest.Shared(t).Client(t), config)
		mustFind(t, c)
		if n := c.Stats().RedisErrors; len(n) > 0 {
			t.Errorf("errors: %v", n)
		}
	})
	t.Run("expired deadline", func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if found := Open(t, redistest.Shared(t).Client(t), config).Check(ctx); len(found) != 1 || !strings.Contains(found[0].What, "interrupted") {
			t.Errorf("%s", texts(found))
		}
	})
	t.Run("a cluster", func(t *testing.T) {
		cluster := redistest.StartCluster(t)
		mustFind(t, Open(t, cluster.Client(t), config))
		mustFind(t, Open(t, cluster.Client(t, func(o *redis.ClusterOptions) { o.ReadTimeout = time.Hour }), config), "ReadTimeout")
	})
	t.Run("high latency", func(t *testing.T) {
		server := redistest.Shared(t)
		proxy := redistest.NewProxy(t, server.Addr())
		proxy.Delay(redistest.ToClient, 150*time.Millisecond)
		log := new(redistest.Log)
		c := Open(t, server.Client(t, func(o *redis.Options) { o.Addr = proxy.Addr() }), cache.Config{Logger: slog.New(slog.NewTextHandler(log, nil))})
		rows := MustNew(t, c, "row", LoadText[int], cache.Policy{TTL: time.Hour})
		logged := func() int { return log.Count("Config.ReadBudget is 100ms") }
		Eventually(t, "a warning", func() bool {
			_, err := rows.Get(t.Context(), 1)
			MustDo(t, err)
			DropLocal(c)
			return logged() > 0
		})
		for n := range 5 {
			_, err := rows.Get(t.Context(), n)
			MustDo(t, err)
		}
		if n := logged(); n != 1 {
			t.Errorf("%d warnings", n)
		}
		if text := texts(c.Check(t.Context())); !strings.Contains(text, "set Config.ReadBudget to") {
			t.Errorf("no finding among: %s", text)
		}
	})
	t.Run("settings of Redis", func(t *testing.T) {
		server := redistest.Start(t, "--maxmemory", "100mb")
		c := Open(t, server.Client(t), config)
		mustFind(t, c)
		server.Config(t, "maxmemory", "1")
		mustFind(t, c, "not storing values")
	})
	t.Run("missing permission", func(t *testing.T) {
		server := redistest.Start(t)
		MustDo(t, server.Admin().Do(t.Context(), "acl", "setuser", "app", "on", ">secret", "~*", "&*", "+@all", "-unlink", "-subscribe").Err())
		rdb := server.Client(t, func(o *redis.Options) { o.Username, o.Password = "app", "secret" })
		mustFind(t, Open(t, rdb, config), "Permissions", "not receiving")
	})
	t.Run("missing permission for tags", func(t *testing.T) {
		server := redistest.Start(t)
		MustDo(t, server.Admin().Do(t.Context(), "acl", "setuser", "app", "on", ">secret", "~*", "&*", "+@all", "-zadd").Err())
		MustDo(t, server.Admin().Do(t.Context(), "config", "set", "maxmemory", "100mb", "maxmemory-policy", "allkeys-lru").Err())
		c := Open(t, server.Client(t, func(o *redis.Options) { o.Username, o.Password = "app", "secret" }), config)
		MustNew(t, c, "rows", LoadText[int], cache.Policy{TTL: time.Minute}, cache.Hooks[int, string]{Tags: func(int, string) []string { return nil }})
		MustNew[int, string](t, c, "codes", nil, cache.Authoritative(time.Minute)) // a second finding must not hide the first
		mustFind(t, c, "tag invalidations", "noeviction")
	})
	t.Run("no bus", func(t *testing.T) {
		c := Open(t, redistest.Shared(t).Client(t), cache.Config{Heartbeat: cache.Off, ReadBudget: time.Second, WriteBudget: time.Second})
		MustNew(t, c, "rows", LoadText[int], cache.Policy{TTL: time.Hour})
		mustFind(t, c, `"rows"`)
	})
	t.Run("no Redis", func(t *testing.T) {
		server := redistest.Start(t)
		c := Open(t, server.Client(t, func(o *redis.Options) { o.DialerRetries = 1 }), config)
		server.Kill(t)
		Eventually(t, "the bus notices", func() bool { return !c.Bus().Live() })
		mustFind(t, c, "Redis is running", "not receiving")
		MustDo(t, c.Close())
		mustFind(t, c, "closed")
	})
}

func texts(found []cache.Finding) string {
	var all []string
	for _, f := range found {
		all = append(all, f.String())
	}
	return strings.Join(all, "\n")
}

// The finding includes the measured figures.
func TestCheck_ReportsASaturatedDatabase(t *testing.T) {
	w := NewWorld(t)
	a := w.Instance(t, func(s *Setup) { s.Config.MaxLoads = 1 })
	w.Put("k", V1)
	w.Put("l", V1)
	load, first := w.StartHeld(t, a, "k")
	second := a.StartGet(t.Context(), "l")
	Eventually(t, "one waits", func() bool { return a.Client.Stats().LoadsWaiting == 1 })
	if found := texts(a.Client.Check(t.Context())); !strings.Contains(found, "1 loads are running and 1 are waiting") {
		t.Error(found)
	}
	load.Open()
	for _, one := range []<-chan Answer[string]{first, second} {
		Receive(t, "a caller", one).Must(t, V1)
	}
}

func TestCheck_RunsAddedChecks(t *testing.T) {
	c := Open(t, redistest.Shared(t).Client(t), cache.Config{ReadBudget: time.Second, WriteBudget: time.Second})
	remove := c.AddCheck(func(context.Context) []cache.Finding { return []cache.Finding{{What: "mine"}} })
	removePanic := c.AddCheck(func(context.Context) []cache.Finding { panic("boom") })
	if found := texts(c.Check(t.Context())); !strings.Contains(found, "mine") || !strings.Contains(found, "boom") {
		t.Errorf("found %s", found)
	}
	remove()
	removePanic()
	if found := c.Check(t.Context()); len(found) > 0 {
		t.Errorf("found %s", texts(found))
	}
}
