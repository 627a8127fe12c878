package tables

import (
	"context"
	"errors"
	"fmt"
)

// Sync makes the writes that have committed so far visible: to later calls in this process, and to later requests that pass
// through [Set.Middleware] or [Set.Read] on any instance. The middleware and [Set.Write] call it when a writer has returned.
// Call it yourself between a commit and its announcement by an event or a queue, whose receiver could otherwise read the old rows.
//
// It waits for the feed for up to a second, and not at all during a known outage. If the feed has not caught up by then, all
// instances call the originals until it has. An error means that Redis could not pass that on, and is retried. With a feed
// other than pgfeed and mysqlfeed, the error wraps errors.ErrUnsupported.
func (s *Set) Sync(ctx context.Context) error {
	t := s.trust.Load()
	if t == nil {
		return nil
	}
	err := t.publishWrites(ctx)
	t.refresh()
	if err != nil {
		return fmt.Errorf("tables: sync: %w", err)
	}
	return nil
}

// cannotWait reports whether a wait for the feed is supported, but known to fail.
func (t *trust) cannotWait() bool { return t.waits && (t.knownOutage() != nil || t.stalled.Load()) }

// publishWrites ensures that a later refresh in any process hides the results that committed writes have changed.
func (t *trust) publishWrites(ctx context.Context) error {
	switch {
	case t.feed == nil: // Changed has waited for Redis
		return nil
	case !t.waits:
		return fmt.Errorf("%w: only pgfeed and mysqlfeed can be waited for", errors.ErrUnsupported)
	}
	if !t.cannotWait() && t.awaitFeed(ctx) == nil {
		return nil
	}

	t.doubt()
	return t.client.InvalidateTags(context.Background(), tokenTag) // ctx may belong to a transaction of package cache
}
