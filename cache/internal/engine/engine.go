package engine

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/cache/internal/pending"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/cache/internal/validity"
	"github.com/go-nearside/nearside/internal/codec"
	"github.com/go-nearside/nearside/internal/telemetry"
)

// Engine runs one cache. It is safe for concurrent use.
type Engine struct {
	Name     string
	Validity *validity.Scope
	Pending  *pending.Queue
	Local    *local.Tier // nil if it is off

	auditBelow uint64 // see Sampled
	rollout    rolloutState

	rt     *Runtime
	policy Policy
	keys   Keys
	values Values
	loader Loader // nil if values cannot be reloaded
	store  store.Store
	// copies is Local if that holds copies of a shared store's entries. It is nil if the store itself keeps its
	// entries there, and then decides alone when they are replaced or removed.
	copies *local.Tier
	// placeholders is set if the store has those in place of the values; see local_only.go.
	placeholders bool

	ops       sync.Pool // of *Op
	flights   *flightTable
	waiters   waiters
	refreshes *refreshes // nil if they are off
	auditor   auditor
	loads     loadHistory
	churn     tagChurn
	sizes     *local.Sizes
	closed    atomic.Bool
	stopped   chan struct{} // closed by Stop
	tickets   atomic.Uint64 // see Answer.ticket
	recursive atomic.Bool   // a load of this cache has read this cache; see nested.go
	fetched   atomic.Bool   // the cache has no loader, but a read has brought one
	epochDue  atomic.Int32  // the messages that rememberEpoch has yet to handle

	Counters     Counters
	Losses       codec.LossDetector
	CodecFailure atomic.Pointer[CodecFailure] // the most recent

	log                 *slog.Logger
	loadTimer, ageTimer telemetry.Timer
	warnedHookAt        atomic.Int64
	warnedTx            atomic.Bool
	warnedNoRows        atomic.Bool
	warnedCost          atomic.Bool
	warnedBatch         atomic.Bool
}

// Counters are the counters of cache.Stats that no other component keeps.
type Counters struct {
	store.Counters
	Audits                                      AuditCounters
	RedisHits, Misses, Joined                   atomic.Uint64
	LoaderCalls, Loads, LoadErrors, ForeignRows atomic.Uint64
	Awaited                                     atomic.Uint64 // keys that were loaded because they were not cached
	Loaded                                      atomic.Uint64 // keys that the loader answered, including "not found"
	AuditLoads                                  atomic.Uint64
	LeaseWaits, LeaseTimeouts                   atomic.Uint64
	Degraded, Unavailable, Refreshes            atomic.Uint64
	DecodeErrors, EncodeErrors, TooLarge        atomic.Uint64
	Outdated, Untrackable                       atomic.Uint64
	Invalidated, InvalidatedAll, Received       atomic.Uint64
	Stale                                       [len(StaleReasons)]atomic.Uint64
}

// New returns the engine of a cache. loader may be nil.
func New(rt *Runtime, name string, p Policy, keys Keys, values Values, loader Loader) *Engine {
	e := &Engine{
		Name: name, rt: rt, policy: p, keys: keys, values: values, loader: loader, flights: new(flightTable), sizes: local.NewSizes(values.RowSize), stopped: make(chan struct{}),
		log: rt.Log.With("cache", name), loadTimer: rt.Telemetry.Timer(telemetry.LoadTime), ageTimer: rt.Telemetry.Timer(telemetry.Age),
	}
	rt.observeLocalTTL(p.LocalTTL)
	e.Losses.Ignored = values.Transient
	var tags *validity.Tags
	if values.Tags != nil {
		tags = rt.Tags
		tags.Use()
	}
	e.Validity = validity.NewScope(rt.Backend, rt.Clock, rt.Generations, tags, max(0, p.LocalTTL)/10)
	if p.LocalTTL != Off {
		entries := p.LocalEntries
		if values.Cost == nil { // tables for more entries than can fit would waste memory
			entries = min(entries, max(1, p.LocalBytes/local.MinEntryBytes))
		}
		e.Local = local.New(entries, p.LocalBytes, rt.Clock, e.Validity.Stamps, local.Rows{KeyOf: keys.Of, SameKey: keys.Equal, Version: e.version})
		e.Local.Share(p.Budget)
	}
	if rt.Backend.Shared() {
		e.copies = e.Local
	}
	e.store = rt.Backend.NewStore(store.Settings{
		Name: name, Layout: keys.Layout, Epochs: &e.Validity.Epochs, Counters: &e.Counters.Counters, Local: e.Local, Hash: keys.Hash,
		ShapeName: values.ShapeName, Schema: p.Schema, Tagged: tags != nil, OnlyCopies: loader == nil, Waits: p.LeaseWait != Off,
		LeaseTTL: p.LeaseTTL, RefreshAfter: p.RefreshAfter, ReplicaLag: p.ReplicaLag, CompressAbove: p.CompressAbove, MaxValueBytes: p.MaxValueBytes,
	})
	if e.placeholders = p.LocalOnly && rt.Backend.Shared(); e.placeholders {
		e.store = store.WithPlaceholders(e.store, max(p.TTL, p.NegativeTTL)+p.LoadTimeout, func() uint64 { return e.Validity.TagStamp().Number })
	}
	e.Validity.Epochs.Store = e.store
	longestLife := max(p.TTL, p.NegativeTTL) + max(0, p.StaleTTL) + p.LoadTimeout + rt.WriteBudget
	e.Pending = pending.New(rt.Delivery, keyTarget{e}, name, longestLife)
	e.Pending.OnlyCopy, e.Pending.Peers = loader == nil, e.store
	e.Pending.MayHaveOnlyCopies.Store(true) // until noteReloadable
	if p.RefreshAfter != Off {
		e.refreshes = new(refreshes)
	}
	e.auditBelow, e.auditor.active = auditThreshold(p.AuditRate), map[uint64]bool{}
	e.SetRollout(RolloutOn)
	return e
}

// Stop makes further calls fail with ErrClosed. That includes local hits, because invalidations no longer arrive.
func (e *Engine) Stop() {
	if !e.closed.Swap(true) {
		close(e.stopped)
	}
	e.Validity.Epochs.MarkUnverified()
}

// Stopped reports whether Stop has been called.
func (e *Engine) Stopped() bool { return e.closed.Load() }

func (e *Engine) ended() bool { return e.closed.Load() || e.rt.Closed.Load() }

// sleep waits for a duration. It reports false if the cache or its client is closed first.
func (e *Engine) sleep(d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-e.stopped:
	case <-e.rt.Closing:
	}
	return false
}

// usable returns an error if a call that needs more than the local tier must not continue.
func (e *Engine) usable(ctx context.Context) error {
	if e.ended() {
		return ErrClosed
	}
	return ctx.Err()
}

// enter is like usable, and on success makes Close wait until rt.Work.Leave is called.
func (e *Engine) enter(ctx context.Context) error {
	err := e.usable(ctx)
	if err == nil && !e.rt.Work.Enter() {
		return ErrClosed
	}
	return err
}

// warnHook logs a failure of the codec or a hook, at most once a minute. The counters record all of them.
func (e *Engine) warnHook(message string, err error) {
	now, last := e.rt.Clock.Now(), e.warnedHookAt.Load()
	if (last == 0 || now-last > int64(time.Minute)) && e.warnedHookAt.CompareAndSwap(last, now) {
		e.log.Warn("nearside: "+message, "error", err)
	}
}
