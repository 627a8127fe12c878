// Package validity decides whether a cached value has been invalidated. It combines three mechanisms
// with different scopes: generations (a key, in this process), epochs (a cache, in all processes)
// and tag numbers (a namespace, in all processes).
package validity

import (
	"context"
	"time"

	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/servertime"
)

// Snapshot is the invalidation state at the start of a read or write. It is taken before anything
// else is examined, and accompanies the work to its end.
type Snapshot struct {
	Stamp      local.Stamp
	Tags       TagStamp
	TagsSynced bool // the result of Tags.Sync before the last read from Redis
}

// Scope is the invalidation state of one cache.
type Scope struct {
	local.Stamps
	Epochs  Epochs
	CatchUp store.CatchUp // nil if the cache has no tags
	tags    *Tags
}

// NewScope returns the state of a cache. tags is nil if it has none. Without a bus, the epoch is cached for trust.
func NewScope(backend store.Backend, clock *servertime.Clock, keys *local.Generations, tags *Tags, trust time.Duration) *Scope {
	s := &Scope{Epochs: Epochs{backend: backend, clock: clock, noBus: backend.BusState() == store.BusDisabled, trust: trust}, tags: tags}
	s.Stamps = local.Stamps{Keys: keys, All: &s.Epochs.Local}
	if tags != nil {
		s.CatchUp = tags.CatchUp
	}
	return s
}

// Snapshot returns the current state for a key, and the epoch, which is 0 if it must be read.
func (s *Scope) Snapshot(hash uint64) (now Snapshot, epoch uint64) {
	now.Stamp.Key = s.Keys.Current(hash)
	now.Stamp.Cache, epoch = s.Epochs.Current()
	now.Tags = s.TagStamp()
	return now, epoch
}

// Fetch is like Snapshot without a key's generation, but reads the epoch and tags if necessary. The epoch is 0 if that
// fails. With latest, it always reads them, and so reflects every confirmed invalidation, even if its message has
// not arrived.
func (s *Scope) Fetch(ctx context.Context, latest bool) (now Snapshot, epoch uint64) {
	now.Stamp.Cache, epoch = s.Epochs.Current()
	switch {
	case latest:
		now.Stamp.Cache, epoch = s.Epochs.Fetch(ctx, s.CatchUp)
	case epoch == 0:
		now.Stamp.Cache, epoch = s.Epochs.Fetch(ctx, nil)
	}
	if epoch != 0 {
		now.TagsSynced = s.SyncTags(ctx)
	}
	now.Tags = s.TagStamp()
	return now, epoch
}

// SyncTags calls Tags.Sync if the cache has tags.
func (s *Scope) SyncTags(ctx context.Context) bool { return s.tags == nil || s.tags.Sync(ctx) }

// TagStamp returns the stamp for a load that starts now.
func (s *Scope) TagStamp() TagStamp {
	if s.tags == nil {
		return TagStamp{}
	}
	return s.tags.stamp()
}

// Verdict is the result of checking an entry.
type Verdict uint8

const (
	Valid Verdict = iota
	Invalid
	Unknown // Redis could not be asked about the entry's tags
)
