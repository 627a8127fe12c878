// Package validity decides whether a cached value has been invalidated. It combines three mechanisms
// with different scopes: generations (a key, in this process), epochs (a cache, in all processes)
// and tag numbers (a namespace, in all processes).
package validity

import (
	"context"
	"time"

	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/transport"
)

// Snapshot is the invalidation state at the start of a read or write. It is taken before anything
// else is examined, and accompanies the work to its end.
type Snapshot struct {
	Stamp      local.Stamp
	Epoch      uint64 // 0 until it has been read
	Tags       TagStamp
	TagsSynced bool // the result of Tags.Sync before the last read from Redis
}

// Scope is the invalidation state of one cache.
type Scope struct {
	local.Stamps
	Epochs Epochs
	tags   *Tags
}

// NewScope returns the state of a cache. tags is nil if it has none. Without a bus, the epoch is
// cached for trust.
func NewScope(link *store.Link, keys *local.Generations, tags *Tags, trust time.Duration) *Scope {
	s := &Scope{Epochs: Epochs{link: link, trust: trust}, tags: tags}
	s.Stamps = local.Stamps{Keys: keys, All: &s.Epochs.Local}
	return s
}

// Snapshot returns the current state for a key.
func (s *Scope) Snapshot(hash uint64) (now Snapshot) {
	now.Stamp.Key = s.Keys.Current(hash)
	now.Stamp.Local, now.Epoch = s.Epochs.Current()
	now.Tags = s.TagStamp()
	return now
}

// Fetch returns the current state apart from a key's generation, reading the epoch and tags from
// Redis if necessary. It reports false if the epoch is unavailable.
func (s *Scope) Fetch(ctx context.Context) (now Snapshot, ok bool) {
	now.Stamp.Local, now.Epoch, ok = s.Epochs.Fetch(ctx)
	now.TagsSynced = ok && s.SyncTags(ctx)
	now.Tags = s.TagStamp()
	return now, ok
}

// FetchLatest is like Fetch, but always asks Redis. The state then includes every confirmed invalidation, even
// if its message has not arrived. It reports false if the epoch or the tags are unavailable.
func (s *Scope) FetchLatest(ctx context.Context) (now Snapshot, ok bool) {
	link := s.Epochs.link
	if link.Offline != nil {
		return s.Fetch(ctx)
	}
	since, _ := s.Epochs.Current()
	at, get := link.Clock.Now(), transport.NewCommand(ctx, "get", s.Epochs.Redis.EpochKey)
	var reply transport.Read
	caughtUp := s.tags != nil && s.tags.CatchUp(ctx, get) == nil
	if caughtUp {
		reply.Value, reply.Err = get.Text()
	} else {
		reply.Value, reply.Err = link.Read.Get(ctx, s.Epochs.Redis.EpochKey)
	}
	now.Stamp.Local, now.Epoch, ok = s.Epochs.FromReply(ctx, &reply, at, since)
	ok = ok && (s.tags == nil || caughtUp || s.tags.CatchUp(ctx) == nil)
	now.TagsSynced = ok && s.SyncTags(ctx)
	now.Tags = s.TagStamp()
	return now, ok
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
