package suite

import (
	"cmp"
	"errors"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// Open opens a client for the duration of the test, and waits for its first contact with Redis. It has a bus
// only if config sets Heartbeat.
func Open(t *testing.T, rdb redis.UniversalClient, config cache.Config) *cache.Client {
	t.Helper()
	if config.Heartbeat == 0 {
		config.Heartbeat = cache.Off
	}
	client, err := cache.Open(rdb, config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := client.Close(); err != nil && !errors.Is(err, cache.ErrUnconfirmed) { // expected if the test broke Redis
			t.Error(err)
		}
	})
	AwaitIdle(t, client)
	return client
}

// Patient is for tests on a real, healthy Redis. On a busy machine, the default timeouts would inject faults, and
// the value of a Set could expire.
func Patient(config cache.Config) cache.Config {
	config.ReadBudget, config.WriteBudget = Patience, Patience
	config.DegradedTTL = cmp.Or(config.DegradedTTL, time.Minute)
	return config
}

func MustNew[K comparable, V any](t *testing.T, client *cache.Client, name string, loader cache.Loader[K, V], policy cache.Policy, hooks ...cache.Hooks[K, V]) *cache.Cache[K, V] {
	t.Helper()
	policy.LocalEntries = cmp.Or(policy.LocalEntries, testEntries)
	c, err := cache.New(client, name, loader, policy, hooks...)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func OpenLocal(t testing.TB) *cache.Client {
	t.Helper()
	client, err := cache.OpenLocal(cache.Config{})
	MustDo(t, err)
	t.Cleanup(func() { MustDo(t, client.Close()) })
	return client
}

func ACLClient(t *testing.T, server *redistest.Server) *cache.Client {
	t.Helper()
	rdb := server.Client(t, func(o *redis.Options) { o.Username, o.Password = "app", "secret" })
	return Open(t, rdb, cache.Config{Heartbeat: 30 * time.Millisecond, ReadBudget: Patience, WriteBudget: Patience})
}
