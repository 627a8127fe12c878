package suite

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// Peer is a client without a bus that simulates another process.
type Peer struct {
	*cache.Client
	server *redistest.Server
}

// NewNamespace returns a unique namespace.
func NewNamespace(t testing.TB) string {
	t.Helper()
	return redistest.Shared(t).Prefix(t)
}

// OpenPeer opens an instance on the shared server. Peers in one namespace share their Redis entries.
func OpenPeer(t testing.TB, namespace string) *Peer {
	t.Helper()
	return OpenPeerOn(t, redistest.Shared(t), namespace)
}

func OpenPeerOn(t testing.TB, server *redistest.Server, namespace string) *Peer {
	t.Helper()
	in := &Peer{server: server}
	rdb := server.Client(t, CountedClient)
	var err error
	in.Client, err = cache.Open(rdb, cache.Config{
		Namespace: namespace, ReadBudget: Patience, WriteBudget: Patience, Heartbeat: cache.Off, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := in.Close(); err != nil {
			t.Error(err)
		}
	})
	return in
}

// Sent returns the commands that the server received and the instance's round trips while f ran. The server
// must not be shared.
func (in *Peer) Sent(t testing.TB, f func()) (commands map[string]int, trips int) {
	t.Helper()
	AwaitIdle(t, in.Client)
	before := in.Stats().RoundTrips
	commands = in.server.Commands(t, func() { f(); AwaitIdle(t, in.Client) })
	return commands, int(in.Stats().RoundTrips - before)
}

// NewCache returns a cache with a small local tier, which is quick to allocate, and leases that outlive any
// pause of the machine.
func NewCache[K comparable, V any](
	t testing.TB, in *Peer, loader cache.Loader[K, V], policy cache.Policy, hooks ...cache.Hooks[K, V],
) *cache.Cache[K, V] {
	t.Helper()
	if policy.LocalEntries == 0 {
		policy.LocalEntries = 1000
	}
	if policy.LeaseTTL == 0 {
		policy.LeaseTTL = 30 * time.Second
	}
	c, err := cache.New(in.Client, "case", loader, policy, hooks...)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// Existing returns how many of the physical keys exist in Redis.
func Existing(t testing.TB, physical ...string) int {
	t.Helper()
	n, err := redistest.Shared(t).Admin().Exists(context.Background(), physical...).Result()
	if err != nil {
		t.Fatal(err)
	}
	return int(n)
}

// PTTLOf returns a key's PTTL in milliseconds: -1 if it has no TTL, and -2 if it is missing.
func PTTLOf(t testing.TB, physical string) int64 {
	t.Helper()
	ms, err := redistest.Shared(t).Admin().Do(context.Background(), "pttl", physical).Int64()
	if err != nil {
		t.Fatal(err)
	}
	return ms
}
