package local

import (
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"github.com/go-nearside/nearside/internal/servertime"
)

// Tier holds the entries of one cache. An entry is readable as soon as Put returns, and replaces the
// previous one. All methods, including Close, may run concurrently. Find takes no lock.
type Tier struct {
	store  atomic.Pointer[store] // nil before the first Put and after the last entry has expired
	maxAge atomic.Int64          // see LimitAge
	stamps Stamps
	clock  *servertime.Clock
	rows   Rows

	entries, maxCost, minCost   int64
	onlyCopies, refusesWhenFull bool
	budget                      *Budget // may be nil

	closed, reportChanges, inBudget atomic.Bool

	_       [64]byte
	readers [1 << readerBits]reader
	mu      sync.Mutex // held by writers
	expiry  expiry

	// Counters of the entries that were stored, not admitted, and refused in favor of newer information.
	Stored, Rejected, Overtaken atomic.Uint64
	// Lost counts the valid values that were evicted after HoldOnlyCopies.
	Lost atomic.Uint64
}

const readerBits = 6

// reader has the counters of a group of goroutines, on its own cache line.
type reader struct {
	hits      atomic.Uint64
	recording sync.Mutex // held while calling ristretto, which must not run concurrently with its Close
	_         [64 - 16]byte
}

// New returns a tier that is bounded in entries and bytes.
func New(entries, bytes int64, clock *servertime.Clock, s Stamps, rows Rows) *Tier {
	minCost := bytes/(entries+1) + 1 // the lowest cost at which one more entry does not fit
	return &Tier{stamps: s, clock: clock, rows: rows, entries: entries, maxCost: bytes, minCost: minCost, expiry: expiry{earliest: never}}
}

// HoldOnlyCopies must be called before use if there is no Redis. The tier then removes all dead entries before
// it evicts a live one, and rounds its limit of entries up instead of down.
func (l *Tier) HoldOnlyCopies() {
	l.onlyCopies = true
	l.minCost = max(1, l.maxCost/l.entries)
}

// RefuseWhenFull may follow HoldOnlyCopies. The tier then rejects an entry for which it would have to evict a live one.
func (l *Tier) RefuseWhenFull() { l.refusesWhenFull = true }

// reader selects counters by the address of the goroutine's stack, so that goroutines reading the same
// key do not contend.
func (l *Tier) reader() *reader {
	var here byte
	stack := uint64(uintptr(unsafe.Pointer(&here)) >> 11) // the smallest stack has 2 KB
	return &l.readers[stack*goldenRatio>>(64-readerBits)]
}

// Now returns the time to pass to Find. It first handles a pause of the process, which changes the stamps.
func (l *Tier) Now() servertime.Client { return l.clock.Checked() }

// Find returns the entry with a hash if it may be served. The caller compares the key and counts the hit.
func (l *Tier) Find(hash uint64, now servertime.Client) *Entry {
	s := l.store.Load()
	if s == nil {
		return nil
	}
	n, e := s.find(hash)
	if e == nil || e.Expires <= now {
		return nil
	}
	if !l.Current(e) || !e.tagsValid() || e.hasFlag(flagHidden) || l.tooOld(e, now) {
		return nil
	}
	if n != nil && n.touch(&s.recency) {
		l.record(s, hash)
	}
	return e
}

// LimitAge makes the entries count as expired from a time after their load, unless that is 0. They can still be served stale.
func (l *Tier) LimitAge(limit time.Duration) { l.maxAge.Store(int64(limit)) }

func (l *Tier) tooOld(e *Entry, now servertime.Client) bool {
	limit := time.Duration(l.maxAge.Load())
	return limit != 0 && e.StaleReason == 0 && now.Sub(e.Loaded) >= limit
}

// record reports an access to ristretto. Each entry does so at most once per period.
func (l *Tier) record(s *store, hash uint64) {
	if r := l.reader(); r.recording.TryLock() {
		defer r.recording.Unlock()
		if l.store.Load() == s {
			s.main.Load().Get(hash)
		}
	}
}

// CountHits counts entries that were served. For sampling, it returns a serial number, which starts at a different value
// for each counter so that the first hits are sampled as often as later ones.
func (l *Tier) CountHits(n int) (serial uint64) {
	r := l.reader()
	return r.hits.Add(uint64(n)) + uint64(uintptr(unsafe.Pointer(r)))<<16
}

// Prefetch loads the memory that Find will read for a batch. Its loops have independent iterations, so
// the CPU overlaps their cache misses.
func (l *Tier) Prefetch(hashes []uint64) {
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
func (s *store) find(hash uint64) (*node, *Entry) {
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
func (l *Tier) Current(e *Entry) bool {
	return !e.hasFlag(flagInvalidated) && e.Stamp.Cache == l.stamps.All.Now()
}

// invalid reports whether an entry's key or cache is known to have been invalidated.
func (l *Tier) invalid(e *Entry) bool {
	return e.hasFlag(flagInvalidated) || l.stamps.All.InvalidatedSince(e.Stamp.Cache)
}

// Invalidate invalidates the entry with a hash, stops the work in flight for it, and returns its new
// generation. The entry keeps its place, because the key will probably be stored again.
func (l *Tier) Invalidate(hash uint64) (generation uint32) {
	l.mu.Lock() // a concurrent Put either sees the generation or has stored its entry
	defer l.mu.Unlock()
	return l.invalidateLocked(hash)
}

// InvalidateUnlessOriginal is like Invalidate, but keeps an entry that is an Original.
func (l *Tier) InvalidateUnlessOriginal(hash uint64) (generation uint32) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if e := l.peek(hash); e != nil && !e.Original {
		e.flags.Or(flagInvalidated)
	}
	return l.stamps.Keys.Bump(hash)
}

// InvalidateIf is Invalidate for a failed write, unless a later one has taken its lease. leased runs under the
// tier's lock.
func (l *Tier) InvalidateIf(hash uint64, leased func() bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if leased() {
		l.invalidateLocked(hash)
	}
}

func (l *Tier) invalidateLocked(hash uint64) uint32 {
	if e := l.peek(hash); e != nil {
		e.flags.Or(flagInvalidated)
		if l.refusesWhenFull { // another key can have its room at once
			l.store.Load().drop(hash)
		}
	}
	return l.stamps.Keys.Bump(hash)
}

// Get is like Find, but compares the key and waits for a concurrent Put.
func (l *Tier) Get(hash uint64, key Key) *Entry {
	now := l.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	if e := l.Find(hash, now); e != nil && l.hasKey(e, key) {
		return e
	}
	return nil
}

func (l *Tier) hasKey(e *Entry, key Key) bool { return l.rows.SameKey(l.rows.KeyOf(e), key) }

// Stale returns a value that may be served stale. With unverified, that includes one whose invalidation
// may have been missed.
func (l *Tier) Stale(hash uint64, key Key, unverified bool) *Entry {
	switch e := l.Last(hash); {
	case e == nil || !l.hasKey(e, key) || !e.tagsValid():
	case unverified && l.invalid(e), !unverified && !l.Current(e):
	case e.End() > l.clock.Now():
		return e
	}
	return nil
}

// dead reports whether an entry can never be served again.
func (l *Tier) dead(e *Entry) bool {
	if e.End() <= l.clock.Coarse.Load() || !e.tagsValid() {
		return true
	}
	if l.Current(e) {
		return false
	}
	return e.StaleTicks == 0 || l.invalid(e) // an unverified entry may still be served stale
}

// Last returns the stored value of a hash, whether or not it may be served.
func (l *Tier) Last(hash uint64) *Entry {
	if e := l.peek(hash); e != nil && !e.Negative {
		return e
	}
	return nil
}

// Peek returns the entry with a hash if it is Current. It checks neither its expiry nor its tags, and takes no lock.
func (l *Tier) Peek(hash uint64) *Entry {
	if e := l.peek(hash); e != nil && l.Current(e) {
		return e
	}
	return nil
}

func (l *Tier) peek(hash uint64) (e *Entry) {
	if s := l.store.Load(); s != nil {
		_, e = s.find(hash)
	}
	return e
}

// Drop removes the entry with a hash, unless the key was invalidated or written since a stamp. The entry may then
// be newer than the caller's information.
func (l *Tier) Drop(hash uint64, since Stamp) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if s := l.store.Load(); s != nil && !l.stamps.Invalidated(since, hash) {
		s.drop(hash)
	}
}

// BeginWrite stops the work in flight for a hash, and removes its entry if that could only be served stale. A fresh
// entry stays readable until it is replaced.
func (l *Tier) BeginWrite(hash uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stamps.Keys.Bump(hash)
	if e := l.peek(hash); e != nil && (e.StaleReason != 0 || e.Expires <= l.clock.Now()) {
		l.store.Load().drop(hash)
	}
}

// Cost returns the cost with which the value of a hash was stored, or 0 if there is none.
func (l *Tier) Cost(hash uint64) int64 {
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
func (l *Tier) Close() {
	if l.budget != nil {
		defer l.budget.remove(l)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closed.Store(true)
	if l.expiry.timer != nil {
		l.expiry.timer.Stop()
	}
	l.freeLocked()
}

func (l *Tier) freeLocked() {
	l.withoutRecording(func() {
		if s := l.store.Swap(nil); s != nil {
			l.budget.add(-s.bytes - s.negatives.bytes())
			s.main.Load().Close()
		}
	})
}

// withoutRecording keeps readers from calling ristretto while f runs.
func (l *Tier) withoutRecording(f func()) {
	for i := range l.readers {
		l.readers[i].recording.Lock()
		defer l.readers[i].recording.Unlock()
	}
	f()
}

// Hits returns the number of entries served.
func (l *Tier) Hits() (n uint64) {
	for i := range l.readers {
		n += l.readers[i].hits.Load()
	}
	return n
}

// Look returns the entry of a hash for inspection, and whether it has been invalidated.
func (l *Tier) Look(hash uint64) (e *Entry, invalidated bool) {
	e = l.peek(hash)
	if e == nil {
		return nil, false
	}
	return e, !l.Current(e) || !e.tagsValid() || e.hasFlag(flagHidden)
}

// Entries returns all entries, whether or not they may be served.
func (l *Tier) Entries() (all []*Entry) {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := l.store.Load()
	if s == nil {
		return nil
	}
	for _, table := range []*index{&s.index, &s.negatives.index} {
		for i := range table.buckets() {
			for n := table.bucket(i).Load(); n != nil; n = n.chain.Load() {
				all = append(all, n.entry.Load())
			}
		}
	}
	return all
}

// Len returns the number of entries, whether or not they may be served.
func (l *Tier) Len() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	if s := l.store.Load(); s != nil {
		return s.index.count + s.negatives.index.count
	}
	return 0
}

// Bytes returns the total cost of the entries.
func (l *Tier) Bytes() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	if s := l.store.Load(); s != nil {
		return s.bytes
	}
	return 0
}
