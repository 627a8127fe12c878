package store

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/internal/servertime"
)

// Memory is the Backend of a single process. Its stores keep decoded entries in the cache's local tier, so that a
// value takes memory only once and a hit needs no call to the store.
//
// Readers' leases are not exclusive, because flights already share the loads of one process. The stamp of the
// loaded entry takes the place of their token.
type Memory struct{ Clock *servertime.Clock }

func (Memory) Shared() bool       { return false }
func (Memory) BusState() BusState { return BusLive } // no invalidation can be missed
func (Memory) Failing() bool      { return false }
func (Memory) Unwritable() bool   { return false }

func (Memory) RefusesWrites(context.Context, string) bool { return false }
func (Memory) Evicted(context.Context) error              { return nil } // see local.Tier.RefuseWhenFull

func (Memory) ReadBatches(ctx context.Context, batches []Batch) {
	for _, b := range batches {
		b.Store.Read(ctx, b.Requests, b.Options)
	}
}

func (m Memory) NewStore(s Settings) Store {
	s.Local.HoldOnlyCopies()
	if s.Authoritative && !s.Grants {
		s.Local.RefuseWhenFull()
	}
	return &memoryStore{Settings: s, clock: m.Clock, leases: map[string]Grant{}, markers: map[string]servertime.Client{}}
}

type memoryStore struct {
	Settings
	clock    *servertime.Clock
	advances atomic.Uint64 // of the epoch

	mu      sync.Mutex                   // may be taken under the lock of the local tier
	leases  map[string]Grant             // guarded by mu; of writes and refreshes
	granted servertime.Server            // guarded by mu; counts leases, and serves as the server's time
	markers map[string]servertime.Client // guarded by mu; when each lag marker expires
	sweepAt int                          // guarded by mu; the number of markers at which expired ones are removed
}

func (m *memoryStore) Read(ctx context.Context, requests []*Request, options ReadOptions) {
	if options.OnEpoch != nil {
		options.OnEpoch(m.epoch())
	}
	for _, r := range requests {
		m.ReadOrLease(ctx, r, false)
	}
}

func (m *memoryStore) ReadOrLease(_ context.Context, r *Request, _ bool) {
	r.Lookup = Lookup{State: StateMiss}
	if entry := fresh(m.Local.Get(r.Hash, r.Key)); entry != nil {
		r.Lookup = Lookup{State: StateFound, Entry: entry}
	}
}

// fresh returns nil in place of an entry that is being served stale.
func fresh(e *local.Entry) *local.Entry {
	if e != nil && e.StaleReason != 0 {
		return nil
	}
	return e
}

// Inspect reports nothing, because the entry is described as part of the local tier.
func (m *memoryStore) Inspect(context.Context, *Request) (Description, error) {
	return Description{}, nil
}

func (m *memoryStore) Lease(_ context.Context, mode LeaseMode, requests []*Request) {
	for _, r := range requests {
		r.Lookup = m.lease(mode, r.Physical)
		if mode == LeaseToWrite {
			m.Local.BeginWrite(r.Hash)
		} else {
			r.Granted.Origin = m.validOrigin(r.Hash)
		}
	}
}

// validOrigin returns the origin of a key's entry, if that is not invalidated and may still be served, or 0.
func (m *memoryStore) validOrigin(hash uint64) uint64 {
	last := m.Local.Last(hash)
	if last == nil || !m.Local.Current(last) || last.End() <= m.clock.Now() {
		return 0
	}
	return last.Origin
}

func (m *memoryStore) lease(mode LeaseMode, key string) Lookup {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch held, ok := m.leases[key]; {
	case mode != LeaseToWrite && held.Token.IsWriter():
		return Lookup{State: StateWriting}
	case mode == LeaseToRefresh && ok:
		return Lookup{State: StateLeased}
	}
	m.granted++
	grant := Grant{Token: mode.newToken(), At: m.granted, key: key}
	if mode != LeaseToRead {
		m.leases[key] = grant
	}
	return Lookup{State: StateGranted, Granted: grant}
}

func (m *memoryStore) ShareLeases(context.Context, []*Request, time.Duration) int { return 0 }

// HandOff does nothing, because readers never wait for a lease.
func (m *memoryStore) HandOff(context.Context, []*Fill) {}

// KeepRenewed does nothing, because the holder of a lease cannot die without the store.
func (m *memoryStore) KeepRenewed(context.Context, []HeldLease) *Renewal { return nil }

func (m *memoryStore) Abandon(ctx context.Context, held []HeldLease) { m.Release(ctx, held) }

// Release ignores HeldLease.Clear, because the caller has removed the value from the local tier.
func (m *memoryStore) Release(_ context.Context, held []HeldLease) []HeldLease {
	for _, h := range held {
		m.removeLease(h.key, func(g Grant) bool { return g.Token == h.token })
	}
	return nil
}

// removeLease removes the lease of a key, if there is one and it matches.
func (m *memoryStore) removeLease(key string, matches func(Grant) bool) (removed bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	g, ok := m.leases[key]
	if !ok || !matches(g) {
		return false
	}
	delete(m.leases, key)
	return true
}

var putErrors = [...]error{
	local.Outdated: ErrLeaseLost,
	local.Older:    ErrOlder,
	local.Rejected: errors.New("the local tier has no room for it; raise Policy.LocalEntries and LocalBytes"),
}

func (m *memoryStore) Fill(_ context.Context, fills []*Fill, done func(from, to int)) {
	for _, f := range fills {
		f.Err = m.fill(f)
	}
	done(0, len(fills))
}

func (m *memoryStore) fill(f *Fill) error {
	r := f.Request
	now := m.clock.Now()
	refreshBy := now.Add(f.TTL) // before the limit, because a refresh could not extend an entry beyond Fill.Expires
	f.limitTTL(now)
	if f.Entry.Lagging { // as with a copy from Redis
		refreshBy = now.Add(f.TTL)
	}
	f.Entry.SetLifetime(now.Add(f.TTL), f.StaleEnd(now))
	f.Entry.ScheduleRefresh(m.RefreshAfter, refreshBy)

	release := func() bool {
		return m.removeLease(r.Physical, func(g Grant) bool { return g.Token == r.Granted.Token })
	}
	if !r.Granted.Token.IsWriter() {
		defer release()
		return putErrors[m.Local.Put(r.Hash, f.Entry, f.Cost)]
	}

	m.writeMarkers(r.Physical)
	claim := func() bool {
		held := release()
		return held || f.Overlap > 0 // writes of one process cannot arrive late, so overlapping ones need no lease
	}
	return putErrors[m.Local.PutWritten(r.Hash, f.Entry, f.Cost, claim)]
}

func (m *memoryStore) Swap(_ context.Context, swaps []*Swap) {
	for _, w := range swaps {
		w.Err = m.swap(w)
	}
}

func (m *memoryStore) swap(w *Swap) error {
	r := w.Request
	now := m.Local.Now()
	var refused error
	claim := func() bool {
		refused = m.claimSwap(w, now)
		return refused == nil
	}
	if w.Entry == nil {
		m.Local.InvalidateIf(r.Hash, claim)
		return refused
	}
	if !m.Local.Fits(w.Cost) { // a Put would remove the previous value
		return putErrors[local.Rejected]
	}

	w.limitTTL(now)
	if w.KeepExpiry {
		w.Entry.SetLifetime(r.Entry.Expires, r.Entry.End())
	} else {
		w.Entry.SetLifetime(now.Add(w.TTL), w.StaleEnd(now))
	}
	switch {
	case w.continues():
		w.Entry.Loaded = r.Entry.Loaded
	case !w.Loaded:
		m.Local.BeginWrite(r.Hash) // the version of an expired value does not count
	}
	w.Entry.ScheduleRefresh(m.RefreshAfter, w.Entry.Expires)

	err := putErrors[m.Local.PutWritten(r.Hash, w.Entry, w.Cost, claim)]
	overtaken := err == ErrOlder && m.changedSince(r, now) // the tier compares versions before it calls claim
	if err == ErrLeaseLost || overtaken {
		err = ErrChanged
	}
	return cmp.Or(refused, err)
}

// changedSince reports whether a key has another entry than a read has found.
func (m *memoryStore) changedSince(r *Request, now servertime.Client) bool {
	return fresh(m.Local.Find(r.Hash, now)) != r.Entry
}

// claimSwap compares the entry of a swap and revokes its lease. It runs under the lock of the local tier.
func (m *memoryStore) claimSwap(w *Swap, now servertime.Client) (refusal error) {
	r := w.Request
	if m.changedSince(r, now) {
		return ErrChanged
	}
	if !m.revokeLease(r.Physical, w.yieldsToWriter()) {
		return ErrWriting
	}
	if !w.Loaded {
		m.writeMarkers(r.Physical)
	}
	return nil
}

// revokeLease removes the lease of a key. With yield, it reports false instead if that is a writer's.
func (m *memoryStore) revokeLease(key string, yield bool) (revoked bool) {
	revoked = true
	m.removeLease(key, func(g Grant) bool {
		revoked = !yield || !g.Token.IsWriter()
		return revoked
	})
	return revoked
}

// Delete supports the cutoff of a write that has failed: the key is deleted unless a later write has taken its lease.
func (m *memoryStore) Delete(_ context.Context, _ Sender, physical []string, cutoffs []Cutoff) ([]Outcome, error) {
	m.writeMarkers(physical...)
	for i, key := range physical {
		conditional := cutoffs != nil && cutoffs[i].Exact()
		m.Local.InvalidateIf(m.Hash(key[len(m.Prefix):]), func() bool {
			removed := m.removeLease(key, func(g Grant) bool { return !conditional || g.At <= cutoffs[i].Extent.Time() })
			return removed || !conditional
		})
	}
	return make([]Outcome, len(physical)), nil
}

func (m *memoryStore) AcceptsDeletes(context.Context, []string) bool { return true }

func (m *memoryStore) AwaitDurability(_ context.Context, physical []string) []error {
	return make([]error, len(physical))
}

// These have nothing to do, because this store never goes back to older data.
func (m *memoryStore) ReceiveDiscard(string) bool         { return false }
func (m *memoryStore) DiscardedBefore() servertime.Server { return 0 }
func (m *memoryStore) RepeatUpkeep()                      {}

// ClaimRepair and AnnounceRepair do nothing, because there are no other processes.
func (m *memoryStore) ClaimRepair(context.Context, Sender, time.Duration) bool { return true }

func (m *memoryStore) AnnounceRepair(context.Context, Sender, []Repair, time.Duration) {}

func (m *memoryStore) writeMarkers(keys ...string) {
	if m.ReplicaLag <= 0 {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	now := m.clock.Now()
	for _, key := range keys {
		m.markers[key] = now.Add(m.ReplicaLag)
	}
	if len(m.markers) >= m.sweepAt {
		maps.DeleteFunc(m.markers, func(_ string, until servertime.Client) bool { return until <= now })
		m.sweepAt = max(1024, 2*len(m.markers))
	}
}

func (m *memoryStore) LagEnds(_ context.Context, physical []string) []servertime.Client {
	m.mu.Lock()
	defer m.mu.Unlock()
	until := make([]servertime.Client, len(physical))
	now := m.clock.Now()
	for i, key := range physical {
		if end := max(m.markers[key], m.markers[m.EpochKey]); end > now {
			until[i] = end
		}
	}
	return until
}

func (m *memoryStore) epoch() uint64 { return 1 + m.advances.Load() }

// Epoch ignores tags, because this process has made all their invalidations itself.
func (m *memoryStore) Epoch(context.Context, CatchUp) (uint64, bool) { return m.epoch(), true }

// AdvanceEpoch invalidates the entries by reporting the epoch, which invalidates the local tier.
func (m *memoryStore) AdvanceEpoch(_ context.Context, _ Sender, restore bool) (uint64, error) {
	if restore {
		return m.epoch(), nil
	}
	m.writeMarkers(m.EpochKey)
	epoch := 1 + m.advances.Add(1)
	m.Epochs.Observe(epoch)
	return epoch, nil
}
