package store

import (
	"context"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache/internal/keys"
	"github.com/go-nearside/nearside/internal/transport"
)

// Upkeep consists of writes that no call waits for, and that a process needs about once per cache. They are queued and
// sent later, so that they take no connection from the first reads.

// upkeepCommand returns the command that is queued for a key.
type upkeepCommand func(ctx context.Context, key string) *transport.Command

// PersistEpoch queues the removal of an epoch's TTL, whose expiry would invalidate values that may be the only copies.
// v0.6.0 creates epochs with one, also during a rolling deployment, but never adds it to a key that has none.
// lua/epoch_copy.lua does the same for the copies.
func (r *Redis) PersistEpoch(layout keys.Layout) {
	r.queueUpkeep(layout.EpochKey, func(ctx context.Context, key string) *transport.Command { return persistScript.Command(ctx, key) })
}

// noteEpoch calls PersistEpoch for an epoch that was just read, unless that is the previous one.
func (s *redisStore) noteEpoch(epoch uint64) {
	previous := s.notedEpoch.Swap(epoch)
	if previous != epoch {
		s.redis.PersistEpoch(s.Layout)
	}
}

// sourceTTL removes the record of an abandoned cache. Each process that loads a row renews it.
const sourceTTL = 365 * 24 * time.Hour

// RecordSource queues a record that the loader of a cache has returned data, for the processes that only get hits.
func (r *Redis) RecordSource(layout keys.Layout) {
	r.queueUpkeep(layout.SourceKey(), func(ctx context.Context, key string) *transport.Command {
		return transport.NewCommand(ctx, "set", key, "", "px", transport.Millis(sourceTTL))
	})
}

// HasSource reports whether Redis has the record of RecordSource.
func (r *Redis) HasSource(ctx context.Context, layout keys.Layout) (bool, error) {
	err := r.Write.DoAside(ctx, r.Write.Budget(), transport.NewCommand(ctx, "get", layout.SourceKey()))
	if err == redis.Nil {
		return false, nil
	}
	return err == nil, err
}

func (r *Redis) queueUpkeep(key string, command upkeepCommand) { r.upkeep.Store(key, command) }

// upkeepTime is how long one call of SendUpkeep starts further commands.
const upkeepTime = 500 * time.Millisecond

// SendUpkeep sends queued commands one at a time. It leaves those that fail to the next call, unless the ACL denies them.
func (r *Redis) SendUpkeep(ctx context.Context) {
	began := time.Now()
	for key, queued := range r.upkeep.Range {
		if r.Failing() || time.Since(began) > upkeepTime {
			return
		}
		r.upkeep.Delete(key) // first, because the key may be queued again meanwhile
		err := r.Write.DoAside(ctx, r.Write.Budget(), queued.(upkeepCommand)(ctx, key.(string)))
		if err == nil || transport.Classify(err) == transport.Denied {
			continue
		}
		r.upkeep.Store(key, queued)
		if transport.Unknown(err) { // the others would probably wait for their budgets too
			return
		}
	}
}
