package store

import (
	"context"

	"github.com/go-nearside/nearside/internal/transport"
)

// An epoch has no TTL, because its expiry would invalidate values that may be the only copies. v0.6.0 creates epochs and
// their copies with one, also during a rolling deployment, but never adds it to a key that has none. So each epoch that
// this process has not written is checked once. lua/epoch_copy.lua does the same for the copies.

// noteEpoch queues the check of an epoch that was just read.
func (s *redisStore) noteEpoch(epoch uint64) {
	previous := s.notedEpoch.Swap(epoch)
	if previous != epoch {
		s.redis.uncheckedEpochs.Store(s.EpochKey, struct{}{})
	}
}

// PersistEpochs removes the TTLs of the epochs that were noted since the last call. It leaves failures to the next one.
func (r *Redis) PersistEpochs(ctx context.Context) {
	var keys []string
	for key := range r.uncheckedEpochs.Range {
		r.uncheckedEpochs.Delete(key)
		keys = append(keys, key.(string))
	}

	transport.InBatches(len(keys), func(from, to int) error {
		commands := make([]*transport.Command, to-from)
		for i, key := range keys[from:to] {
			commands[i] = persistScript.Command(ctx, key)
		}
		if err := r.Write.Do(ctx, commands...); err != nil {
			r.checkAgain(keys[from:]...)
			return err
		}
		for _, c := range commands {
			mayWorkLater := c.Err() != nil && transport.Classify(c.Err()) != transport.Denied
			if mayWorkLater {
				r.checkAgain(c.Key())
			}
		}
		return nil
	})
}

func (r *Redis) checkAgain(keys ...string) {
	for _, key := range keys {
		r.uncheckedEpochs.Store(key, struct{}{})
	}
}
