package reading

import (
	"sync"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/tiers"
	"github.com/go-nearside/nearside/cache/internal/store"
)

const (
	reloadWindow = time.Minute
	// ConstantReloads is how often a key must be reloaded within reloadWindow to be reported. Unlike a count for the
	// whole cache, it is not reached by an InvalidateAll.
	ConstantReloads = 20
	// watchedKeys bounds the keys of one window. Those that are reloaded constantly are likely to be among the first.
	watchedKeys = 256
)

// Waste describes a cache whose entries are invalidated so often that it saves little.
type Waste struct {
	At          time.Time // zero if none was found
	Unchanged   bool      // nearly all reloads of a key returned its previous value
	Hits, Loads uint64    // of the whole cache, within the window
}

// ReloadWatch finds a Waste, if the client has base.Client.WatchesReloads.
type ReloadWatch struct {
	tiers *tiers.Tiers

	mu          sync.Mutex // guards the remaining fields
	began       time.Time  // the window
	hits, loads uint64     // at that time
	keys        map[uint64]*keyReloads
	latest      Waste
}

type keyReloads struct {
	digest             uint64
	reloads, unchanged int
}

// Latest returns the most recent finding.
func (w *ReloadWatch) Latest() Waste {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.latest
}

// observe records a loaded entry that is about to be stored.
func (w *ReloadWatch) observe(f *flight, fill *store.Fill) {
	outlivesWindow := fill.TTL > reloadWindow/4 && fill.Expires == 0 // otherwise expiry explains the reloads
	if !w.tiers.Client.WatchesReloads.Load() || !outlivesWindow || !f.holdsLease() {
		return
	}
	sameObject := w.equalsPrevious(f.Hash, fill.Entry)

	w.mu.Lock()
	defer w.mu.Unlock()
	if time.Since(w.began) > reloadWindow {
		w.began = time.Now()
		w.hits, w.loads = w.counts()
		w.keys = map[uint64]*keyReloads{}
	}
	key := w.keys[f.Hash]
	if key == nil {
		if len(w.keys) < watchedKeys {
			w.keys[f.Hash] = &keyReloads{digest: fill.Entry.Digest}
		}
		return
	}
	key.reloads++
	samePayload := !w.tiers.Kind.LiveObjects && key.digest == fill.Entry.Digest
	if sameObject || samePayload {
		key.unchanged++
	}
	key.digest = fill.Entry.Digest
	if key.reloads == ConstantReloads {
		w.judgeLocked(key)
		delete(w.keys, f.Hash)
	}
}

// equalsPrevious compares a live object with the one that it replaces. The digests of those say nothing about their values.
func (w *ReloadWatch) equalsPrevious(hash uint64, row *base.Row) (equal bool) {
	c := w.tiers.Cache
	if !c.Kind.LiveObjects || c.Values.Equal == nil || row.Negative {
		return false
	}
	previous := w.tiers.Local.Last(hash)
	if previous == nil {
		return false
	}
	c.CallHook("Hooks.Equal panicked", func() error {
		equal = c.Values.Equal(previous, row)
		return nil
	})
	return equal
}

// judgeLocked records a Waste, unless the cache saves most loads despite a key that is reloaded constantly.
func (w *ReloadWatch) judgeLocked(key *keyReloads) {
	hits, loads := w.counts()
	found := Waste{At: time.Now(), Unchanged: key.unchanged >= key.reloads*3/4, Hits: hits - w.hits, Loads: loads - w.loads}
	avoidable := found.Unchanged && found.Hits < 10*found.Loads
	if avoidable || found.Hits < found.Loads {
		w.latest = found
	}
}

func (w *ReloadWatch) counts() (hits, loads uint64) {
	counters := &w.tiers.Counters
	hits = counters.RedisHits.Load() + counters.Joined.Load()
	if w.tiers.Kind.HasLocal {
		hits += w.tiers.Local.Hits()
	}
	return hits, counters.Loads.Load()
}
