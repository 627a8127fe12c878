package cache_test

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// peer is a client without a bus that simulates another process.
type peer struct {
	*cache.Client
	server *redistest.Server
}

// newNamespace returns a unique namespace.
func newNamespace(t testing.TB) string {
	t.Helper()
	return redistest.Shared(t).Prefix(t)
}

// openPeer opens an instance on the shared server. Peers in one namespace share their Redis entries.
func openPeer(t testing.TB, namespace string) *peer {
	t.Helper()
	return openPeerOn(t, redistest.Shared(t), namespace)
}

func openPeerOn(t testing.TB, server *redistest.Server, namespace string) *peer {
	t.Helper()
	in := &peer{server: server}
	rdb := server.Client(t, countedClient)
	var err error
	in.Client, err = cache.Open(rdb, cache.Config{
		Namespace: namespace, ReadBudget: patience, WriteBudget: patience, Heartbeat: cache.Off, Logger: slog.New(slog.DiscardHandler),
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

// sent returns the commands that the server received and the instance's round trips while f ran. The server
// must not be shared.
func (in *peer) sent(t testing.TB, f func()) (commands map[string]int, trips int) {
	t.Helper()
	in.Idle(t)
	before := in.Stats().RoundTrips
	commands = in.server.Commands(t, func() { f(); in.Idle(t) })
	return commands, int(in.Stats().RoundTrips - before)
}

// newCache returns a cache with a small local tier, which is quick to allocate, and leases that outlive any
// pause of the machine.
func newCache[K comparable, V any](
	t testing.TB, in *peer, loader cache.Loader[K, V], policy cache.Policy, hooks ...cache.Hooks[K, V],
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

// record is a row of a records source.
type record struct {
	Key     string
	Version int
}

// records is a fake database of versioned rows. It records its calls, and can block them.
type records struct {
	mu       sync.Mutex
	versions map[string]int
	batches  [][]string
	gate     chan struct{} // nil unless loads are held
}

// newRecords returns a source with some rows of version 1.
func newRecords(keys ...string) *records {
	s := &records{versions: map[string]int{}}
	for _, key := range keys {
		s.versions[key] = 1
	}
	return s
}

// write commits a version of a row; 0 deletes it.
func (s *records) write(key string, version int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.versions[key] = version; version == 0 {
		delete(s.versions, key)
	}
}

// hold makes future loads wait after reading their rows, until open is called.
func (s *records) hold(t testing.TB) (open func()) {
	gate := make(chan struct{})
	s.mu.Lock()
	s.gate = gate
	s.mu.Unlock()
	open = sync.OnceFunc(func() {
		s.mu.Lock()
		s.gate = nil
		s.mu.Unlock()
		close(gate)
	})
	t.Cleanup(open)
	return open
}

// load is the loader of the source.
func (s *records) load(ctx context.Context, keys []string) (map[string]record, error) {
	s.mu.Lock()
	gate, rows := s.gate, make(map[string]record, len(keys))
	for _, key := range keys {
		if version := s.versions[key]; version > 0 {
			rows[key] = record{key, version}
		}
	}
	s.batches = append(s.batches, slices.Clone(keys))
	s.mu.Unlock()
	if gate != nil {
		select {
		case <-gate:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return rows, nil
}

// calls returns the number of loader calls.
func (s *records) calls() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.batches)
}

// asked returns all requested keys, sorted.
func (s *records) asked() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Sorted(slices.Values(slices.Concat(s.batches...)))
}

// existing returns how many of the physical keys exist in Redis.
func existing(t testing.TB, physical ...string) int {
	t.Helper()
	n, err := redistest.Shared(t).Admin().Exists(context.Background(), physical...).Result()
	if err != nil {
		t.Fatal(err)
	}
	return int(n)
}

// pttlOf returns a key's PTTL in milliseconds: -1 if it has no TTL, and -2 if it is missing.
func pttlOf(t testing.TB, physical string) int64 {
	t.Helper()
	ms, err := redistest.Shared(t).Admin().Do(context.Background(), "pttl", physical).Int64()
	if err != nil {
		t.Fatal(err)
	}
	return ms
}
