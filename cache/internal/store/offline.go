package store

import (
	"maps"
	"slices"
	"sync"
	"time"
)

// Offline replaces Redis in a single process. It stores no values, and tracks only the leases of writes and
// refreshes, because flights already share loads and generations already reject outdated results.
type Offline struct {
	mu     sync.Mutex
	leases map[string]Token // guarded by mu; by key

	markers map[string]int64 // guarded by mu; when each lag marker expires, on the client's clock
	sweepAt int              // guarded by mu; the number of markers at which the expired ones are removed

	tags  map[uint64]offlineTag // guarded by mu; the latest invalidation by hash
	last  uint64                // guarded by mu; the highest tag number
	floor offlineTag            // guarded by mu
}

type offlineTag struct {
	number uint64
	at     int64 // on the client's clock
}

// NewOffline returns an empty Offline.
func NewOffline() *Offline {
	return &Offline{leases: map[string]Token{}, markers: map[string]int64{}, tags: map[uint64]offlineTag{}}
}

func (o *Offline) lease(mode LeaseMode, wanted []WantedLease) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, w := range wanted {
		switch held, ok := o.leases[w.Key]; {
		case mode != LeaseToWrite && held.writers():
			*w.Reading = Lookup{State: StateWriting}
		case mode == LeaseToRefresh && ok:
			*w.Reading = Lookup{State: StateLeased}
		default:
			if *w.Reading = (Lookup{State: StateGranted, Lease: newToken(mode)}); mode != LeaseToRead {
				o.leases[w.Key] = w.Reading.Lease
			}
		}
	}
}

// Holds reports whether the lease of a write has been neither replaced nor deleted.
func (o *Offline) Holds(h HeldLease) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.leases[h.Key] == h.Lease
}

func (o *Offline) release(held ...HeldLease) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, h := range held {
		if o.leases[h.Key] == h.Lease {
			delete(o.leases, h.Key)
		}
	}
}

func (o *Offline) remove(keys []string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, key := range keys {
		delete(o.leases, key)
	}
}

func (o *Offline) mark(keys []string, now int64, lag time.Duration) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, key := range keys {
		o.markers[key] = now + int64(lag)
	}
	if len(o.markers) >= o.sweepAt {
		maps.DeleteFunc(o.markers, func(_ string, until int64) bool { return until <= now })
		o.sweepAt = max(1024, 2*len(o.markers))
	}
}

// markedUntil returns when the marker of a key expires, or 0 if it has none.
func (o *Offline) markedUntil(key string, now int64) int64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	if until := o.markers[key]; until > now {
		return until
	}
	return 0
}

// invalidateTags follows lua/tags.lua: beyond kept distinct tags, the oldest give way to a higher floor.
func (o *Offline) invalidateTags(members []string, kept int, now int64) TagChanges {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.last++
	out, latest := TagChanges{Number: o.last, Tags: make(map[uint64]uint64, len(members))}, offlineTag{o.last, now}
	for _, member := range members {
		o.tags[TagHash(member)], out.Tags[TagHash(member)] = latest, o.last
	}
	if len(members) == 0 {
		o.floor = latest
		clear(o.tags)
	} else if over := len(o.tags) - kept; over > 0 {
		oldest := slices.SortedFunc(maps.Values(o.tags), func(a, b offlineTag) int { return int(a.number - b.number) })
		o.floor = oldest[over-1+kept/16]
		maps.DeleteFunc(o.tags, func(_ uint64, tag offlineTag) bool { return tag.number <= o.floor.number })
	}
	out.Floor = o.floor.number
	return out
}

// tagsMarkedUntil implements Tags.MarkedUntil.
func (o *Offline) tagsMarkedUntil(hashes []uint64, lag time.Duration, began int64) (byTag map[uint64]int64, all int64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	until := func(tag offlineTag) int64 {
		if tag.at != 0 && tag.at+int64(lag) > began {
			return tag.at + int64(lag)
		}
		return 0
	}
	byTag = make(map[uint64]int64, len(hashes))
	for _, hash := range hashes {
		byTag[hash] = until(o.tags[hash])
	}
	return byTag, until(o.floor)
}
