package local

import (
	"sync"
	"sync/atomic"
	"unsafe"

	"github.com/go-nearside/nearside/internal/servertime"
)

// Entry is the cached state of a key. Its exported fields are immutable once it is stored.
type Entry[K comparable, V any] struct {
	Expires     int64       // on the client's clock
	Stamp       Stamp       // from before Redis was read
	StaleTicks  uint32      // how long it may be served stale after Expires
	Negative    bool        // the row does not exist
	StaleReason uint8       // not 0 if it is being served stale; defined by package cache
	Refresh     uint16      // the fraction of its local life, in 65 536ths, after which to refresh it; 0 for never
	invalidated atomic.Bool // by its key
	Tags        Tags        // nil if it has none
	Key         K
	Value       V
	Loaded      int64  // when its load began, on the client's clock; 0 if unknown
	Origin      uint64 // see store.Frame.Origin
}

func (e *Entry[K, V]) tagsValid() bool { return e.Tags == nil || e.Tags.Valid() }

// End is when an entry may no longer be served stale.
func (e *Entry[K, V]) End() int64 { return e.Expires + int64(e.StaleTicks)*int64(servertime.Tick) }

// Tier holds the entries of one cache. An entry is readable as soon as Put returns, and replaces the
// previous one. All methods, including Close, may run concurrently. Get takes no lock.
type Tier[K comparable, V any] struct {
	store  atomic.Pointer[store[K, V]] // nil until the first Put, so that an unused tier is small
	stamps Stamps
	clock  *servertime.Clock

	entries, maxCost, minCost int64
	onlyCopies                bool

	closed  atomic.Bool
	_       [64]byte
	readers [1 << readerBits]reader
	mu      sync.Mutex // held by writers
}

const readerBits = 6

// reader has the counters of a group of goroutines, on its own cache line.
type reader struct {
	hits      atomic.Uint64
	recording sync.Mutex // held while calling ristretto, which must not run concurrently with its Close
	_         [64 - 16]byte
}

// New returns a tier that is bounded in entries and bytes.
func New[K comparable, V any](entries, bytes int64, clock *servertime.Clock, s Stamps) *Tier[K, V] {
	minCost := bytes/(entries+1) + 1 // the lowest cost at which one more entry does not fit
	return &Tier[K, V]{stamps: s, clock: clock, entries: entries, maxCost: bytes, minCost: minCost}
}

// HoldOnlyCopies must be called before use if there is no Redis. The tier then removes all dead entries before
// it evicts a live one, and rounds its limit of entries up instead of down.
func (l *Tier[K, V]) HoldOnlyCopies() {
	l.onlyCopies, l.minCost = true, max(1, l.maxCost/l.entries)
}

// reader selects counters by the address of the goroutine's stack, so that goroutines reading the same
// key do not contend.
func (l *Tier[K, V]) reader() *reader {
	var here byte
	stack := uint64(uintptr(unsafe.Pointer(&here)) >> 11) // the smallest stack has 2 KB
	return &l.readers[stack*goldenRatio>>(64-readerBits)]
}

// Get returns the entry of a key if it may be served.
func (l *Tier[K, V]) Get(hash uint64, key K) *Entry[K, V] {
	e := l.GetAt(hash, key, l.clock.Checked())
	if e != nil {
		l.CountHits(1)
	}
	return e
}

// GetAt is Get for a batch, which calls Clock.Checked and CountHits once. Clock.Checked must come first,
// because detecting a pause changes the stamps.
func (l *Tier[K, V]) GetAt(hash uint64, key K, now int64) *Entry[K, V] {
	s := l.store.Load()
	if s == nil {
		return nil
	}
	n, e := s.find(hash)
	if e == nil || e.Expires <= now || !l.Current(e) || e.Key != key || !e.tagsValid() {
		return nil
	}
	if n != nil && n.touch(&s.recency) {
		l.record(s, hash)
	}
	return e
}

// record reports an access to ristretto. Each entry does so at most once per period.
func (l *Tier[K, V]) record(s *store[K, V], hash uint64) {
	if r := l.reader(); r.recording.TryLock() {
		defer r.recording.Unlock()
		if !l.closed.Load() {
			s.main.Get(hash)
		}
	}
}

// CountHits counts entries that GetAt has served.
func (l *Tier[K, V]) CountHits(n int) { l.reader().hits.Add(uint64(n)) }

// Prefetch loads the memory that GetAt will read for a batch. Its loops have independent iterations, so
// the CPU overlaps their cache misses.
func (l *Tier[K, V]) Prefetch(hashes []uint64) {
	s := l.store.Load()
	if s == nil {
		return
	}
	for _, hash := range hashes {
		s.index.bucket(hash).Load()
	}
	for _, hash := range hashes {
		if n := s.index.bucket(hash).Load(); n != nil {
			n.used.Load()
		}
	}
	for _, hash := range hashes {
		if n := s.index.find(hash); n != nil {
			if e := n.entry.Load(); e != nil {
				atomic.LoadUint32(&e.StaleTicks) // the compiler would remove a plain load
			}
		}
	}
}

// find returns the entry that may belong to a hash, and its node unless it is a small negative entry.
func (s *store[K, V]) find(hash uint64) (*node[K, V], *Entry[K, V]) {
	if n := s.index.find(hash); n != nil {
		return n, n.entry.Load()
	}
	if n := s.negatives.index.find(hash); n != nil {
		return nil, n.entry.Load()
	}
	return nil, nil
}

// Current reports whether neither an entry's key nor its cache has been invalidated, and no invalidation can
// have been missed.
func (l *Tier[K, V]) Current(e *Entry[K, V]) bool {
	return !e.invalidated.Load() && e.Stamp.Local == l.stamps.All.Now()
}

// void reports whether an entry's key or cache is known to have been invalidated.
func (l *Tier[K, V]) void(e *Entry[K, V]) bool {
	return e.invalidated.Load() || l.stamps.All.Void(e.Stamp.Local)
}

// Invalidate invalidates the entry with a hash, stops the work in flight for it, and returns its new
// generation. The entry keeps its place, because the key will probably be stored again.
func (l *Tier[K, V]) Invalidate(hash uint64) (generation uint32) {
	l.mu.Lock() // a concurrent Put either sees the generation or has stored its entry
	defer l.mu.Unlock()
	return l.invalidateLocked(hash)
}

// InvalidateIf is Invalidate for a failed write, unless a later one has taken its lease. leased runs under the
// tier's lock.
func (l *Tier[K, V]) InvalidateIf(hash uint64, leased func() bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if leased() {
		l.invalidateLocked(hash)
	}
}

func (l *Tier[K, V]) invalidateLocked(hash uint64) uint32 {
	if e := l.peek(hash); e != nil {
		e.invalidated.Store(true)
	}
	return l.stamps.Keys.Bump(hash)
}

// GetAfterWrites is like Get, but waits for a concurrent Put.
func (l *Tier[K, V]) GetAfterWrites(hash uint64, key K) *Entry[K, V] {
	now := l.clock.Checked()
	l.mu.Lock()
	defer l.mu.Unlock()
	e := l.GetAt(hash, key, now)
	if e != nil {
		l.CountHits(1)
	}
	return e
}

// Stale returns a value that may be served stale. With unverified, that includes one whose invalidation
// may have been missed.
func (l *Tier[K, V]) Stale(hash uint64, key K, unverified bool) *Entry[K, V] {
	switch e := l.Last(hash); {
	case e == nil || e.Key != key || !e.tagsValid():
	case unverified && l.void(e), !unverified && !l.Current(e):
	case e.End() > l.clock.Now():
		return e
	}
	return nil
}

// dead reports whether an entry can never be served again.
func (l *Tier[K, V]) dead(e *Entry[K, V]) bool {
	return e.End() <= l.clock.Coarse.Load() || !e.tagsValid() || !l.Current(e) && (e.StaleTicks == 0 || l.void(e))
}

// Put stores an entry. It reports false if the entry is too large or already invalid, or the tier is closed.
func (l *Tier[K, V]) Put(hash uint64, e *Entry[K, V], cost int64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.putLocked(hash, e, cost)
}

// Replace is like Put, unless the result of Last has changed.
//
// A write of the only copy passes leased, which replaces the check of the key's generation so that a
// collision cannot lose the value. It runs under the tier's lock. Storing the entry then stops all loads of
// the key that are in flight.
func (l *Tier[K, V]) Replace(hash uint64, last, e *Entry[K, V], cost int64, leased func() bool) (kept, changed bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.Last(hash) != last {
		return false, true
	}
	if leased != nil {
		if !leased() {
			return false, false
		}
		e.Stamp.Key = l.stamps.Keys.Bump(hash)
		return l.storeLocked(hash, e, cost), false
	}
	return l.putLocked(hash, e, cost), false
}

// Last returns the stored value of a hash, whether or not it may be served.
func (l *Tier[K, V]) Last(hash uint64) *Entry[K, V] {
	if e := l.peek(hash); e != nil && !e.Negative {
		return e
	}
	return nil
}

func (l *Tier[K, V]) peek(hash uint64) (e *Entry[K, V]) {
	if s := l.store.Load(); s != nil {
		_, e = s.find(hash)
	}
	return e
}

func (l *Tier[K, V]) putLocked(hash uint64, e *Entry[K, V], cost int64) bool {
	// An entry that was invalidated on its way here must not replace its successor.
	return l.stamps.Fresh(e.Stamp, hash) && l.storeLocked(hash, e, cost)
}

func (l *Tier[K, V]) storeLocked(hash uint64, e *Entry[K, V], cost int64) bool {
	s := l.store.Load()
	if l.closed.Load() {
		return false
	} else if s == nil {
		var err error
		if s, err = newStore(l.entries, l.maxCost, l.dead); err != nil { // only for limits that Policy rejects
			return false
		}
		l.store.Store(s)
	}
	if l.onlyCopies {
		s.purgeIfFull(e.Negative, min(max(cost, l.minCost), l.maxCost), l.clock.Coarse.Load())
	}
	switch {
	case e.Negative && cost <= 2*MinEntryBytes:
		s.negatives.put(hash, e)
		s.delete(s.index.find(hash))
	case cost > l.maxCost:
		s.drop(hash)
		return false
	default:
		s.put(hash, e, cost, max(cost, l.minCost))
		s.negatives.delete(s.negatives.index.find(hash))
	}
	return true
}

// Drop removes the entry with a hash.
func (l *Tier[K, V]) Drop(hash uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if s := l.store.Load(); s != nil {
		s.drop(hash)
	}
}

// DropStale removes the entry with a hash if it could only be served stale.
func (l *Tier[K, V]) DropStale(hash uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if e := l.peek(hash); e != nil && (e.StaleReason != 0 || e.Expires <= l.clock.Now()) {
		l.store.Load().drop(hash)
	}
}

// Cost returns the cost with which the value of a hash was stored, or 0 if there is none.
func (l *Tier[K, V]) Cost(hash uint64) int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	if s := l.store.Load(); s != nil {
		if n := s.index.find(hash); n != nil {
			return n.bytes
		}
	}
	return 0
}

// Close drops all entries and joins ristretto's goroutines.
func (l *Tier[K, V]) Close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closed.Store(true)
	for i := range l.readers {
		l.readers[i].recording.Lock()
		defer l.readers[i].recording.Unlock()
	}
	if s := l.store.Swap(nil); s != nil {
		s.main.Close()
	}
}

// Hits returns the number of entries served.
func (l *Tier[K, V]) Hits() (n uint64) {
	for i := range l.readers {
		n += l.readers[i].hits.Load()
	}
	return n
}

// Look returns the entry of a hash for inspection, and whether it has been invalidated.
func (l *Tier[K, V]) Look(hash uint64) (e *Entry[K, V], void bool) {
	e = l.peek(hash)
	return e, e != nil && !(l.Current(e) && e.tagsValid())
}

// Bytes returns the total cost of the entries.
func (l *Tier[K, V]) Bytes() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	if s := l.store.Load(); s != nil {
		return s.bytes
	}
	return 0
}
