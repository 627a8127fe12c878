package validity

import (
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/detach"
	"github.com/go-nearside/nearside/internal/transport"
)

const (
	// syncTrust is how long a sync remains valid while the bus is not live.
	syncTrust = 100 * time.Millisecond
	// Without a bus, a longer interval between two syncs counts as a gap.
	routineSync = 2 * time.Second
	// syncPage is the number of changes read per command. It exceeds the 1000 tags that can share a
	// number, so paging always makes progress.
	syncPage = 2000
	// lookupPage is the number of tags looked up per command.
	lookupPage = 2000
)

// NoteGap records that messages may have been lost.
func (t *Tags) NoteGap() { t.gaps.Add(1) }

func (t *Tags) following() bool {
	return t.backend.BusState() == store.BusLive && t.syncedGaps.Load() == t.gaps.Load()+1
}

// Sync catches up on missed invalidations if there may be any. If it reports false, tagged entries
// from Redis cannot be verified.
func (t *Tags) Sync(ctx context.Context) bool {
	if t.upToDate() {
		return true
	}
	return t.Poll(ctx)
}

// upToDate reports whether the last sync still counts.
func (t *Tags) upToDate() bool {
	if t.backend.BusState() == store.BusLive {
		return t.following()
	}
	at := t.syncedAt.Load()
	return at != 0 && t.clock.Now().Sub(at) < syncTrust
}

// Poll reads new invalidations from Redis and reports whether it succeeded. It also runs
// periodically, because a process without a bus or the permission to publish sends no messages.
func (t *Tags) Poll(ctx context.Context) bool {
	if !t.used.Load() {
		return true
	}
	gaps := t.gaps.Load()
	background := detach.Trace(ctx)
	// A request that was sent before a gap must not be shared after it.
	done := t.syncs.DoChan(strconv.FormatUint(gaps, 10), func() (any, error) {
		at := t.clock.Now()
		if err := t.CatchUp(background); err != nil {
			return nil, err
		}
		t.syncedAt.Store(at)
		t.syncedGaps.Store(gaps + 1)
		return nil, nil
	})
	select {
	case result := <-done:
		return result.Err == nil
	case <-ctx.Done():
		return false
	}
}

// CatchUp reads the invalidations since the last sync. At startup and after a gap, reads are
// waiting for it, so it sends one command and moves the horizon past any remaining backlog. The
// given commands share its first round trip.
func (t *Tags) CatchUp(ctx context.Context, along ...*transport.Command) error {
	t.mu.RLock()
	synced, seen := t.synced, t.number
	t.mu.RUnlock()

	from, limit := synced+1, syncPage
	if synced == 0 { // a new process has no entries that the earlier invalidations concern
		limit = 0
	}
	polling := t.backend.BusState() == store.BusDisabled && t.clock.Now().Sub(t.syncedAt.Load()) < routineSync
	readsAll := limit > 0 && (t.following() || polling)

	for {
		changes, next, err := t.Set.Since(ctx, from, seen, limit, along)
		if err != nil {
			return err
		}
		t.apply(&changes)
		if next == 0 || !readsAll {
			t.recordSynced(changes.Number, next != 0)
			return nil
		}
		from = next
		along = nil
	}
}

// Peek is a cheaper CatchUp for a process that follows the bus. Unless the result is settled, it has no effect.
func (t *Tags) Peek(ctx context.Context) (settled bool, err error) {
	if !t.following() {
		return false, nil
	}
	t.mu.RLock()
	synced, seen := t.synced, t.number
	t.mu.RUnlock()
	limit := syncPage
	if seen == synced { // no message has announced a change, and many tags can share the newest number
		limit = 1
	}

	changes, settled, err := t.Set.Peek(ctx, synced, seen, limit)
	if settled {
		t.apply(&changes)
		t.recordSynced(changes.Number, false)
	}
	return settled, err
}

func (t *Tags) recordSynced(number uint64, skipped bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.synced = max(t.synced, number)
	if skipped && number > t.horizon {
		t.horizon = number
		clear(t.lookedUp)
		t.generation.Add(1)
		t.Pending.Next()
	}
}

// NeedsLookup reports whether an entry with the given number must pass through Resolve.
func (t *Tags) NeedsLookup(number uint64) bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.floor <= number && number < t.horizon
}

// OldEntry is an entry from before the horizon.
type OldEntry struct {
	Hashes []uint64
	Number *uint64
}

// Resolve looks up the tags of old entries, and raises the number of each valid one to the horizon
// so that Tagged.Check accepts it. If Redis fails, the verdict remains Unknown.
func (t *Tags) Resolve(ctx context.Context, entries []OldEntry) {
	var missing []uint64
	t.mu.RLock()
	horizon, seen := t.horizon, t.number
	for _, e := range entries {
		for _, hash := range e.Hashes {
			if !t.lookedUp[hash] {
				missing = append(missing, hash)
			}
		}
	}
	t.mu.RUnlock()
	slices.Sort(missing)
	for page := range slices.Chunk(slices.Compact(missing), lookupPage) {
		found, err := t.Set.Lookup(ctx, seen, page)
		if err != nil {
			return
		}
		t.apply(&found)
		t.recordLookedUp(horizon, page)
	}
	t.mu.RLock()
	defer t.mu.RUnlock()
	for _, e := range entries {
		if !t.invalidatedLocked(e.Hashes, *e.Number) {
			*e.Number = horizon
		}
	}
}

func (t *Tags) recordLookedUp(horizon uint64, hashes []uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.horizon != horizon { // the reply may predate invalidations that were skipped since
		return
	}
	if len(t.lookedUp) >= RetainedTags {
		clear(t.lookedUp)
	}
	for _, hash := range hashes {
		t.lookedUp[hash] = true
	}
}
