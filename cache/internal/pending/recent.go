package pending

import (
	"maps"
	"math"
	"sync"

	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/servertime"
)

// maxRecent is the default of Queue.MaxRecent.
const maxRecent = 100_000

// removalLog holds the latest removals of a target, which Redis undoes if it goes back in time. Each is kept until what
// it removed has expired, or until the log is full. The zero value is ready to use.
type removalLog struct {
	mu             sync.Mutex
	oldest, newest *logEntry            // guarded by mu
	latest         map[string]*logEntry // guarded by mu; the newest entry of each key, if it can be merged
	peak           int                  // guarded by mu; the most keys that latest has had
	length         int                  // guarded by mu
	bytes          int64                // guarded by mu
	dropped        servertime.Client    // guarded by mu; Redis had applied the removals for which there was no room by this time
}

// removal is a write or invalidation of one key.
type removal struct {
	store.Removal
	key     string
	known   servertime.Client // when its reply or message arrived
	applied servertime.Client // by when Redis last applied it, or replaying
	own     servertime.Client // the same for the last time that this process has made it, or 0
}

type logEntry struct {
	removal
	older, newer *logEntry
}

// entryBytes is the size of a logEntry and its share of removalLog.latest.
const entryBytes = 80 + 80

func (r *removal) size() int64 { return entryBytes + int64(len(r.key)) }

// keeps reports whether a removal only records a call of Queue.Keep.
func (r *removal) keeps() bool { return r.Removal == store.Removal{} && r.key != everything }

// covers reports whether the replay of a removal includes that of the previous one of its key.
func (r *removal) covers(previous *removal) bool {
	onlyCutoffs := r.ID == 0 && previous.ID == 0 && !r.keeps() && !previous.keeps()
	return onlyCutoffs && r.Extent.Includes(previous.Extent)
}

// replaying is the time at which a removal is applied while its replay is pending.
const replaying = math.MaxInt64

// add appends a removal, and returns by how many bytes the log has grown. With merge, a later removal of its key can
// take its place. That needs an index, which is wasted on the keys of an authoritative cache.
func (l *removalLog) add(r removal, limit int, merge bool) (grown int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	before := l.bytes
	entry := l.latest[r.key]
	switch {
	case entry != nil && r.covers(&entry.removal):
		r.key = entry.key // which the map refers to
		r.applied = max(r.applied, entry.applied)
		r.own = max(r.own, entry.own)
		l.unlinkLocked(entry)
	case l.length >= limit:
		entry = l.oldest
		l.dropOldestLocked(r.known)
	default:
		entry = new(logEntry)
	}

	entry.removal = r
	l.appendLocked(entry)
	if merge {
		l.indexLocked(entry)
	}
	return l.bytes - before
}

func (l *removalLog) appendLocked(entry *logEntry) {
	entry.older = l.newest
	entry.newer = nil
	if l.newest == nil {
		l.oldest = entry
	} else {
		l.newest.newer = entry
	}
	l.newest = entry
	l.length++
	l.bytes += entry.size()
}

func (l *removalLog) unlinkLocked(entry *logEntry) {
	if entry.older == nil {
		l.oldest = entry.newer
	} else {
		entry.older.newer = entry.newer
	}
	if entry.newer == nil {
		l.newest = entry.older
	} else {
		entry.newer.older = entry.older
	}
	l.length--
	l.bytes -= entry.size()
}

func (l *removalLog) indexLocked(entry *logEntry) {
	if l.latest == nil {
		l.latest = map[string]*logEntry{}
	}
	l.latest[entry.key] = entry
	l.peak = max(l.peak, len(l.latest))
}

func (l *removalLog) removeOldestLocked() {
	entry := l.oldest
	l.unlinkLocked(entry)
	if l.latest[entry.key] == entry {
		delete(l.latest, entry.key)
	}
}

// dropOldestLocked removes a removal that may still be needed.
func (l *removalLog) dropOldestLocked(now servertime.Client) {
	l.dropped = max(l.dropped, min(l.oldest.applied, now))
	l.removeOldestLocked()
}

// compactLocked frees the room of the removed keys, which a map keeps.
func (l *removalLog) compactLocked() {
	if len(l.latest) >= l.peak*2/3 {
		return
	}
	smaller := make(map[string]*logEntry, len(l.latest))
	maps.Copy(smaller, l.latest)
	l.latest = smaller
	l.peak = len(smaller)
}

// expire drops the removals that were known before a time.
func (l *removalLog) expire(before servertime.Client) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for l.oldest != nil && l.oldest.known < before {
		l.removeOldestLocked()
	}
	l.compactLocked()
}

// shorten drops the oldest removals until the rest fit into a size.
func (l *removalLog) shorten(bytes int64, now servertime.Client) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for l.bytes > bytes {
		l.dropOldestLocked(now)
	}
	l.compactLocked()
}

// lostRemoval is a removal that must be replayed.
type lostRemoval struct {
	removal
	previous store.Removal // the one of its key that precedes it in the log, or zero
}

// beginReplay returns the removals that the data from a time may lack, and reports whether more were dropped. Those that
// this process has not made since then are returned without own.
func (l *removalLog) beginReplay(from servertime.Client) (lost []lostRemoval, overflowed bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	latest := map[string]store.Removal{}
	for entry := l.oldest; entry != nil; entry = entry.newer {
		previous := latest[entry.key]
		latest[entry.key] = entry.Removal
		if entry.applied < from {
			continue
		}
		entry.applied = replaying
		r := lostRemoval{entry.removal, previous}
		if entry.own != 0 && entry.own >= from {
			entry.own = replaying
		} else {
			r.own = 0
		}
		lost = append(lost, r)
	}
	return lost, l.dropped != 0 && l.dropped >= from
}

// endReplay records that the pending replays have been applied, so that only data from before now lacks them.
func (l *removalLog) endReplay(now servertime.Client) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for entry := l.oldest; entry != nil; entry = entry.newer {
		entry.applied = min(entry.applied, now)
		entry.own = min(entry.own, now)
	}
}

// completeSince returns the time from which no removal has been dropped.
func (l *removalLog) completeSince() servertime.Client {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.dropped == 0 {
		return 0
	}
	return l.dropped + 1
}

func (l *removalLog) size() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.bytes
}
