package feed

import (
	"context"
	"errors"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/cacheerr"
	"github.com/go-nearside/nearside/internal/hook"
	"github.com/go-nearside/nearside/internal/transport"
)

// checkpointStore holds the checkpoints of one client. A missing checkpoint invalidates whole caches, so a Redis
// outage must neither remove one nor make it look absent.
type checkpointStore struct {
	cache *cache.Cache[string, map[string]string]
}

const checkpointTTL = 365 * 24 * time.Hour

// openCheckpoints creates the checkpoint stores on first use.
func (f *Feed) openCheckpoints() error {
	f.opening.Lock()
	defer f.opening.Unlock()
	policy := cache.Policy{TTL: checkpointTTL, LocalTTL: cache.Off, Fallback: cache.FallbackError}
	hooks := cache.Hooks[string, map[string]string]{
		TTLFor: func(string, map[string]string) time.Duration { return checkpointTTL }, // makes Replace renew the TTL
	}
	for client := range f.clients {
		if f.checkpoints[client] != nil {
			continue
		}
		c, err := cache.New(client, "feed "+f.config.Name, nil, policy, hooks)
		if err != nil {
			return err
		}
		hook.Of(c).Hide()
		f.checkpoints[client] = &checkpointStore{c}
	}
	return nil
}

func (f *Feed) closeCheckpoints() {
	for client, s := range f.checkpoints {
		_ = s.cache.Close() // Follow has already returned the error of an unconfirmed delete
		delete(f.checkpoints, client)
	}
}

// read returns nil for a missing checkpoint, and an error if Redis is unavailable.
func (s *checkpointStore) read(ctx context.Context, key string) (map[string]string, error) {
	entry, err := s.cache.Get(ctx, key)
	if errors.Is(err, cache.ErrNotCached) || errors.Is(err, cache.ErrNotFound) {
		return nil, nil
	}
	if errors.Is(err, cache.ErrUnavailable) && s.lacksEpoch(ctx, key) {
		return nil, nil
	}
	return entry, err
}

// lacksEpoch reports whether Redis answers, but is too full to store the cache's epoch, without which no entry is valid.
func (s *checkpointStore) lacksEpoch(ctx context.Context, key string) bool {
	for range 2 { // an outage that ends between the two reads of one Look gives the same error
		if !errors.Is(s.cache.Look(ctx, key).Error, cacheerr.ErrNoEpoch) {
			return false
		}
	}
	return true
}

// write stores a checkpoint. It avoids Set, which deletes the key after a failure. That delete is retried until Redis
// is reachable again, and would remove whichever checkpoint is stored by then.
func (s *checkpointStore) write(ctx context.Context, key string, checkpoint map[string]string) error {
	replaced, err := s.cache.Replace(ctx, key, checkpoint)
	if !replaced && err == nil {
		_, err = s.cache.Add(ctx, key, checkpoint) // losing a race is the same as being overwritten
	}
	if errors.Is(err, cache.ErrNotKept) { // an entry of a newer release would block every later write
		return errors.Join(err, s.delete(ctx, key))
	}
	return ignoreUnpublished(err)
}

// writeOrDelete is write, but deletes the previous checkpoint if a retry would fail too, as when Redis is full.
func (s *checkpointStore) writeOrDelete(ctx context.Context, key string, checkpoint map[string]string) error {
	err := s.write(ctx, key, checkpoint)
	if err == nil || errors.Is(err, cache.ErrUnknown) || ctx.Err() != nil {
		return err
	}
	if errors.Is(err, cache.ErrUnavailable) && transport.Classify(err) != transport.OOM && !s.lacksEpoch(ctx, key) {
		return err
	}
	return s.delete(ctx, key)
}

func (s *checkpointStore) delete(ctx context.Context, key string) error {
	return ignoreUnpublished(s.cache.Invalidate(ctx, key))
}

// ignoreUnpublished drops an error that does not affect checkpoints, because they have no local copies.
func ignoreUnpublished(err error) error {
	if errors.Is(err, cache.ErrUnpublished) {
		return nil
	}
	return err
}
