package operate

import (
	"log/slog"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/transport"
)

// TestCheck_AcceptsEveryEvictionPolicyForRows checks that Check advises no policy for a server whose other contents it
// cannot see, such as locks.
func TestCheck_AcceptsEveryEvictionPolicyForRows(t *testing.T) {
	w := NewWorldOn(t, redistest.Start(t, "--maxmemory", "100mb"))
	i := w.Instance(t, LocalTTL(time.Second))
	for _, policy := range []string{"noeviction", "allkeys-lru", "volatile-lru"} {
		w.Server.Config(t, "maxmemory-policy", policy)
		if found := i.Client.Check(t.Context()); len(found) > 0 {
			t.Errorf("%s: %v", policy, found)
		}
	}
}

func TestCheck_AsksEveryPrimaryForItsEvictionPolicy(t *testing.T) {
	redistest.Slow(t)
	cluster := redistest.StartCluster(t)
	client := Open(t, cluster.Client(t), Patient(cache.Config{}))
	MustNew[int, string](t, client, "codes", nil, cache.Authoritative(time.Minute))
	for n, node := range cluster.Nodes() {
		node.Config(t, "maxmemory", "100mb")
		node.Config(t, "maxmemory-policy", "volatile-ttl")
		for range 3 { // a command without a key goes to any node
			if found := texts(client.Check(t.Context())); !strings.Contains(found, "maxmemory-policy is volatile-ttl") {
				t.Errorf("node %d: %s", n, found)
			}
		}
		node.Config(t, "maxmemory-policy", "noeviction")
	}
}

// A service may create its sessions long after Open, for example once its feed has started.
func TestAuthoritative_RiskyServerIsLoggedOnceWhenTheCacheIsCreated(t *testing.T) {
	var log redistest.Log
	server := redistest.Start(t, "--maxmemory", "100mb", "--maxmemory-policy", "allkeys-lru", "--save", "3600 1")
	client := Open(t, server.Client(t), Patient(cache.Config{Logger: slog.New(slog.NewTextHandler(&log, nil))}))
	create := func(name string, policy cache.Policy, warnings int) {
		t.Helper()
		MustNew[int, string](t, client, name, nil, policy)
		AwaitIdle(t, client)
		if log.Count("maxmemory-policy is allkeys-lru") != warnings || log.Count("no append-only file") != warnings {
			t.Errorf("after creating %s, want %d of each warning:\n%s", name, warnings, log.String())
		}
	}
	create("rows", cache.Policy{TTL: time.Minute}, 0)
	create("sessions", cache.Granting(time.Minute), 1)
	create("revoked", cache.Denying(time.Minute), 1)
}

// A service may start before its Redis does.
func TestAuthoritative_RiskyServerIsLoggedOnceItReplies(t *testing.T) {
	t.Parallel()
	var log redistest.Log
	server := redistest.Start(t, "--maxmemory", "100mb", "--maxmemory-policy", "allkeys-lru", "--save", "3600 1")
	rdb := server.Client(t)
	server.Kill(t)
	client := Open(t, rdb, Patient(cache.Config{Logger: slog.New(slog.NewTextHandler(&log, nil))}))
	MustNew[int, string](t, client, "sessions", nil, cache.Granting(time.Minute))
	AwaitIdle(t, client)

	server.StartAgain(t)
	Eventually(t, "both warnings are logged", func() bool {
		return log.Count("maxmemory-policy is allkeys-lru") == 1 && log.Count("no append-only file") == 1
	})
}

func TestAuthoritative_RiskyClusterNodeIsLogged(t *testing.T) {
	redistest.Slow(t)
	var log redistest.Log
	cluster := redistest.StartCluster(t)
	node := cluster.Nodes()[1]
	node.Config(t, "maxmemory", "100mb")
	node.Config(t, "maxmemory-policy", "volatile-ttl")
	client := Open(t, cluster.Client(t), Patient(cache.Config{Logger: slog.New(slog.NewTextHandler(&log, nil))}))
	MustNew[int, string](t, client, "sessions", nil, cache.Granting(time.Minute))
	Eventually(t, "the warning is logged", func() bool { return log.Count("maxmemory-policy is volatile-ttl") == 1 })
}

func TestFullRedis_AdviceProtectsAuthoritativeCaches(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	var log redistest.Log
	w := NewWorldOn(t, redistest.Start(t))
	i := w.Instance(t, Authoritative, func(s *Setup) { s.Config.Logger = slog.New(slog.NewTextHandler(&log, nil)) })
	w.Server.Config(t, "maxmemory", "1")
	Eventually(t, "the advice is logged", func() bool {
		return i.Set(t.Context(), "k", V1) != nil && log.Count("keep maxmemory-policy noeviction") == 1
	})
	if advice := log.String() + texts(i.Client.Check(t.Context())); strings.Contains(advice, "allkeys-lru") {
		t.Errorf("eviction is advised: %s", advice)
	}
}

func TestFullRedis_AlertStatesTheEvictionRule(t *testing.T) {
	if alerts := Must(os.ReadFile("../../../../metrics/alerts.yml")); !strings.Contains(string(alerts), transport.EvictionRule) {
		t.Errorf("metrics/alerts.yml lacks %q", transport.EvictionRule)
	}
}
