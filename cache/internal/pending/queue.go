// Package pending delivers invalidations of keys, whole caches and tags to Redis. It retries those
// that Redis did not confirm, and replays those that Redis has lost.
//
// Concurrent calls are combined (group commit). On a cluster, keys are not, because one node would delay the others.
//
// Throughout the package, an empty list of keys means everything in the target.
package pending

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/group"
	"github.com/go-nearside/nearside/internal/servertime"
	"github.com/go-nearside/nearside/internal/transport"
)

// These errors are exported by package cache.
var (
	ErrUnconfirmed = errors.New("cache: Redis did not confirm the invalidation")
	ErrClosed      = errors.New("cache: closed")
)

// Target is a set of keys that can be invalidated: a cache, or the tags of a namespace.
type Target interface {
	// Evict invalidates keys in this process.
	Evict(keys []string)
	// EvictAgain removes what has been read since Evict. It may keep what has been written.
	EvictAgain(keys []string)
	// Send invalidates one batch in Redis, and then evicts the confirmed keys again, because they may have
	// been read in the meantime. cutoffs is nil or has one element per key, or one for everything.
	// It returns either one outcome per key or one for the whole batch.
	Send(ctx context.Context, do store.Sender, keys []string, cutoffs []store.Cutoff) (perKey []store.Outcome, batch store.Outcome)
}

// Redis is the part of transport.Client that the queues use. The interface keeps the client types of go-redis out of
// this package; see "Compile time" in docs/design.md.
type Redis interface {
	Do(context.Context, ...*transport.Command) error
	DoEssential(context.Context, ...*transport.Command) error
	DoIgnoringBreaker(context.Context, ...*transport.Command) error
	Recovered() <-chan struct{}
	Clustered() bool
}

// Runtime is shared by the queues of one client.
type Runtime struct {
	Clock          *servertime.Clock
	Log            *slog.Logger
	Redis          Redis // nil for a client without Redis
	Sends, Retries *group.Group
	Closing        <-chan struct{}
	RetryInterval  time.Duration
	RecoveryDelay  time.Duration // 0 for recoveryDelay

	// NodeClock returns the clock of the node that stores a key. If it is nil, Clock applies to all keys.
	NodeClock func(ctx context.Context, key string) *servertime.Clock

	// Reloadable, if set, returns the queues of the caches that share RecentBytes.
	Reloadable func() []*Queue

	sequence atomic.Uint64 // of the queues of caches
	grown    atomic.Int64  // see noteGrowth

	mu          sync.RWMutex
	retrying    map[string][]*Queue // guarded by mu; by name; the slices are never modified
	anyRetrying atomic.Bool         // written under mu
}

// TimeOn returns the current time on the node of a key. A cutoff needs that, because the nodes of a cluster can have
// different clocks.
func (rt *Runtime) TimeOn(ctx context.Context, key string) servertime.Reading {
	if rt.NodeClock == nil {
		return rt.Clock.Reading()
	}
	return rt.NodeClock(ctx, key).Reading()
}

// Queue delivers the invalidations of one target.
type Queue struct {
	// MaxKeys limits the unconfirmed keys. More are replaced by an invalidation of everything.
	MaxKeys int
	// MaxRecent limits the removals that are remembered for a replay.
	MaxRecent int
	// Peers, if it is set before use, shares the replays of what was heard.
	Peers Peers
	// OfCache is set before use if the target is a cache, which can be closed and opened again; see Queue.namesakes.
	OfCache bool
	// OnlyCopy is set before use if the target's values cannot be reloaded. A retry then spares the values that
	// were written after its call, as a replay always does.
	OnlyCopy bool
	// Authoritative is set before use if a removal must never affect other keys. Those beyond MaxKeys are then not retried.
	Authoritative bool
	// OneNode is set before use if all keys of the target are stored on the same cluster node.
	OneNode bool
	// Disposable is set before use if a lost invalidation is harmless, so that Flush need not deliver or count it.
	Disposable bool
	// Counters of keys whose first attempt failed, of successful retries, and of overflows.
	Failed, Retried, Overflows atomic.Uint64
	// Counters of the keys that were due for a replay, and of the replays for which some had been dropped.
	Replayed, ReplayOverflows atomic.Uint64

	rt        *Runtime
	target    Target
	name      string
	retention time.Duration

	sequence   atomic.Uint64 // unused with OfCache
	nonEmpty   atomic.Bool   // written under mu
	recent     removalLog
	latest     latestChanges
	lostClaims atomic.Int32                         // since the last replay or announcement
	warnedAt   servertime.Atomic[servertime.Client] // of the last overflow that was logged

	groupMu   sync.Mutex
	sending   int         // guarded by groupMu; the weight of the submissions in flight
	lastGroup int         // guarded by groupMu; the number of keys in the latest group
	waiting   *submission // guarded by groupMu; the one that further calls can join

	mu        sync.Mutex
	keys      map[string]record // guarded by mu
	all       record            // guarded by mu
	replayed  int               // guarded by mu; the keys that replays have added since keys was empty
	replaying bool              // guarded by mu; there has been a replay since the queue was empty
}

// New returns a queue that retries an invalidation for at most retention, which must cover the
// lifetime of any entry that it affects.
func New(rt *Runtime, target Target, name string, retention time.Duration) *Queue {
	return &Queue{MaxKeys: maxUnconfirmed, MaxRecent: maxRecent, rt: rt, target: target, name: name, retention: retention}
}

// Worst returns the first unconfirmed result, or else any other error.
func Worst(results []error) (err error) {
	for _, result := range results {
		if result != nil && store.Applied(err) {
			err = result
		}
	}
	return err
}

type unconfirmedError struct{ cause error }

func (e unconfirmedError) Unwrap() []error { return []error{ErrUnconfirmed, e.cause} }
func (e unconfirmedError) Error() string {
	return ErrUnconfirmed.Error() + ": " + strings.TrimPrefix(e.cause.Error(), "cache: ")
}
