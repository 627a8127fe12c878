package transport

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
)

// Topology describes the server behind a go-redis client. If the client is a wrapper that hides its
// type, neither Clustered nor SingleAddress is set.
type Topology struct {
	// Clustered is set for a *redis.ClusterClient.
	Clustered bool
	// SingleAddress is set for a *redis.Client. The address may still lead to a proxy or a cluster node.
	SingleAddress bool
	// NoDeadlines is set if the client's connections do not support deadlines, as in an SSH tunnel. Users
	// declare that with a ReadTimeout or WriteTimeout of -2.
	NoDeadlines bool
	// Database is the number of the client's database. Unless KnowsDatabase is set, the client does not expose it, and it is 0.
	Database      int
	KnowsDatabase bool
	// MultiKey tracks whether one command may access keys of different slots.
	MultiKey MultiKey

	// client is a redis.UniversalClient. Neither a field nor a method may have that type; see [Calls].
	client any
}

// TopologyOf returns a new description of a client's server, without contacting it.
func TopologyOf(rdb redis.UniversalClient) *Topology {
	t := &Topology{client: rdb}
	_, t.SingleAddress = rdb.(*redis.Client)
	_, t.Clustered = rdb.(*redis.ClusterClient)
	switch c := rdb.(type) {
	case interface{ Options() *redis.Options }:
		t.Database = c.Options().DB
		t.KnowsDatabase = true
		t.NoDeadlines = min(c.Options().ReadTimeout, c.Options().WriteTimeout) < 0
	case interface{ Options() *redis.ClusterOptions }:
		t.NoDeadlines = min(c.Options().ReadTimeout, c.Options().WriteTimeout) < 0
	}
	return t
}

// SocketTimeout returns the value to pass to go-redis for a read or write timeout of d.
func (t *Topology) SocketTimeout(d time.Duration) time.Duration {
	if t.NoDeadlines {
		return -1
	}
	return d
}

// ClientOf returns the client that a topology describes.
func ClientOf(t *Topology) redis.UniversalClient { return t.client.(redis.UniversalClient) }

// SingleOf returns the client if SingleAddress is set, and otherwise nil.
func SingleOf(t *Topology) *redis.Client {
	single, _ := t.client.(*redis.Client)
	return single
}

// ClusterOf returns the client if Clustered is set, and otherwise nil.
func ClusterOf(t *Topology) *redis.ClusterClient {
	cluster, _ := t.client.(*redis.ClusterClient)
	return cluster
}

// MultiKey decides whether a script may access unrelated keys. A sharding proxy would run it on the
// shard of its first key and report success. The zero value is ready to use.
type MultiKey struct {
	last     atomic.Pointer[verdict]
	rejected atomic.Bool
}

type verdict struct {
	safe bool
	at   time.Time
}

// Safe reports whether all keys are known to be on one server. It surveys again after a minute, because
// shards can be added. The error is that of the round trip.
func (m *MultiKey) Safe(ctx context.Context, do Sender, prefix string) (bool, error) {
	if safe, known := m.Known(); known {
		return safe, nil
	}
	report, err := Survey(ctx, do, prefix, "")
	if err == nil {
		m.last.Store(&verdict{len(report.RunIDs) == 1, time.Now()})
	}
	return len(report.RunIDs) == 1, err
}

// Known returns the result of Safe if that needs no survey.
func (m *MultiKey) Known() (safe, known bool) {
	if m.rejected.Load() {
		return false, true
	}
	if last := m.last.Load(); last != nil && time.Since(last.at) < time.Minute {
		return last.safe, true
	}
	return false, false
}

// Observe records the error of a multi-key command.
func (m *MultiKey) Observe(err error) {
	if IsCrossSlot(err) {
		m.rejected.Store(true)
	}
}

// CrossSlot reports whether the server has rejected a command because its keys were in different slots.
func (m *MultiKey) CrossSlot() bool { return m.rejected.Load() }
