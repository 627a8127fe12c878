package store

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/go-nearside/nearside/cache/internal/frame"
	"github.com/go-nearside/nearside/cache/internal/keys"
	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/cache/internal/lookups"
	"github.com/go-nearside/nearside/internal/servertime"
	"github.com/go-nearside/nearside/internal/transport"
)

// Backend provides the stores of one client.
type Backend interface {
	// NewStore returns the store of a cache.
	NewStore(Settings) Store
	// NewTagSet returns the set of invalidated tags at a key, which remembers the latest keep tags.
	NewTagSet(key string, keep int) TagSet
	// ReadBatches is Store.Read for several of its stores, in as few round trips as possible.
	ReadBatches(ctx context.Context, batches []Batch)
	// Shared reports whether other processes use the backend, so that the local tiers hold copies of its entries.
	// Otherwise each store keeps its entries in Settings.Local.
	Shared() bool
	// BusState reports whether this process receives all invalidations.
	BusState() BusState
	// Failing reports whether a circuit breaker is open, or a server refuses writes.
	Failing() bool
	// Unwritable reports whether invalidations cannot reach some server.
	Unwritable() bool
	// RefusesWrites reports whether that of a key is one of them, although it answers reads.
	RefusesWrites(ctx context.Context, key string) bool
	// Evicted returns an error if keys that have not expired may be missing, because a server evicts them.
	Evicted(ctx context.Context) error
}

// BusState describes whether this process receives the invalidations of others.
type BusState uint8

const (
	BusDisabled BusState = iota
	BusDown
	BusLive
)

// Store holds the entries of one cache. Its methods are safe for concurrent use.
type Store interface {
	// Read sets the Lookup of each request. It takes no leases.
	Read(ctx context.Context, requests []*Request, options ReadOptions)
	// ReadOrLease is Read for a new request whose epoch is known. It may also grant the lease of an absent key, which
	// saves a round trip. likelyAbsent is a hint that this is worth trying.
	ReadOrLease(ctx context.Context, request *Request, likelyAbsent bool)
	// Inspect describes a key without counting or changing anything. If it holds a usable entry, even an expired
	// one, the request's state becomes StateFound.
	Inspect(ctx context.Context, request *Request) (Description, error)

	// Lease requests leases, and replaces the Lookup of each request with the result.
	Lease(ctx context.Context, mode LeaseMode, requests []*Request)
	// ShareLeases tries to join the holders of leases that a read has found, and returns how often that succeeded.
	ShareLeases(ctx context.Context, requests []*Request, ttl time.Duration) (granted int)
	// KeepRenewed renews leases until the result is stopped.
	KeepRenewed(ctx context.Context, held []HeldLease) *Renewal
	// Release releases leases, and returns those for which that is not confirmed.
	Release(ctx context.Context, held []HeldLease) (left []HeldLease)
	// Abandon is like Release, but does not wait and retries until the leases expire.
	Abandon(ctx context.Context, held []HeldLease)

	// Fill stores values whose leases have the same mode, and calls done as their results arrive. Other processes
	// are notified of writes, and of loads for which they are waiting.
	Fill(ctx context.Context, fills []*Fill, done func(from, to int))
	// Swap changes keys without leases, each only if it is still as the Read of its request found it.
	Swap(ctx context.Context, swaps []*Swap)
	// HandOff gives the results of revoked leases to the requests of other processes that have found those leases.
	HandOff(ctx context.Context, fills []*Fill)
	// Delete removes one batch of keys with their leases, and notifies other processes. cutoffs is nil or has one
	// element per key. It returns an outcome per key, or an error for all.
	Delete(ctx context.Context, send Sender, physical []string, cutoffs []Cutoff) ([]Outcome, error)
	// AcceptsDeletes reports whether a Delete of the keys would be applied now. It changes nothing.
	AcceptsDeletes(ctx context.Context, physical []string) bool
	// AwaitDurability waits until what the keys hold meets Settings.Durability. It returns one result per key.
	AwaitDurability(ctx context.Context, physical []string) []error
	// ClaimRepair reports false if another process has claimed the repair of the cache within ttl.
	ClaimRepair(ctx context.Context, send Sender, ttl time.Duration) bool
	// AnnounceRepair publishes replayed deletes under RepairName, and renews the claim.
	AnnounceRepair(ctx context.Context, send Sender, repairs []Repair, ttl time.Duration)
	// ReceiveDiscard applies the text of a message under DiscardName, and reports whether it was news.
	ReceiveDiscard(text string) (changed bool)
	// DiscardedBefore returns the server's time at the latest discard that this process knows of, or 0; see redis_discard.go.
	DiscardedBefore() servertime.Server
	// RepeatUpkeep queues the writes for Redis.SendUpkeep again, because Redis may have lost them.
	RepeatUpkeep()
	// LagEnds returns when Settings.ReplicaLag ends after the last write or invalidation of each key, or 0
	// if it has ended. An unknown time counts as just now.
	LagEnds(ctx context.Context, physical []string) []servertime.Client

	// Epoch reads the cache's epoch, and repairs it if it was lost. Unless tags is nil, it must succeed too.
	Epoch(ctx context.Context, tags CatchUp) (epoch uint64, ok bool)
	// AdvanceEpoch invalidates all entries and returns the new epoch, or 0 if the store is too full to record it.
	// With restore, it only raises the epoch to the highest one seen, which leaves later entries valid.
	AdvanceEpoch(ctx context.Context, send Sender, restore bool) (epoch uint64, err error)
}

// TagSet records the invalidations of a namespace's tags. seen is always the highest number that the caller knows.
type TagSet interface {
	// Invalidate invalidates the given members, or all tags if there are none, and notifies other processes. The
	// result is also valid with ErrUnpublished.
	Invalidate(ctx context.Context, send Sender, seen uint64, members []string) (TagChanges, error)
	// Since returns the invalidations from a number on. It may stop after limit of them, and then returns the
	// number to continue from; otherwise next is 0. The commands in along share its round trip.
	Since(ctx context.Context, from, seen uint64, limit int, along []*transport.Command) (changes TagChanges, next uint64, err error)
	// Peek is a cheaper Since for the invalidations after synced, of which it reads at most limit. Its result is not
	// settled if there may be more, or if the set needs the repairs of Since. An error means that Redis did not answer.
	Peek(ctx context.Context, synced, seen uint64, limit int) (changes TagChanges, settled bool, err error)
	// Lookup returns the latest invalidations of the given tags.
	Lookup(ctx context.Context, seen uint64, hashes []uint64) (TagChanges, error)
	// LagEnds is like Store.LagEnds, for a load that began at a time. It also returns
	// the result that applies to all tags.
	LagEnds(ctx context.Context, seen uint64, hashes []uint64, lag time.Duration, began servertime.Client) (byTag map[uint64]servertime.Client, all servertime.Client)
}

// Sender sends commands to Redis, either respecting or ignoring the circuit breaker.
type Sender func(context.Context, ...*transport.Command) error

// CatchUp reads the latest tag invalidations, and passes its commands to TagSet.Since.
type CatchUp func(ctx context.Context, along ...*transport.Command) error

// run reads the invalidations, unless c is nil.
func (c CatchUp) run(ctx context.Context) error {
	if c == nil {
		return nil
	}
	return c(ctx)
}

// Settings configure the store of one cache.
type Settings struct {
	Name string
	keys.Layout
	Epochs   Epochs
	Counters *Counters
	MaxAge   *atomic.Int64               // unless it is 0, the time.Duration after its load at which an entry counts as expired
	Local    *local.Tier                 // nil if the cache has no local tier
	Hash     func(encoded string) uint64 // of a key, for Local

	ShapeName     string
	ShapeAlias    string // another name of the same type, or ""
	Structure     uint32 // see frame.Frame.Structure
	Schema        uint16
	Tagged        bool // the values may have tags
	OnlyCopies    bool // the values cannot be reloaded
	Authoritative bool // only an invalidation or Redis itself may remove a value
	Grants        bool // no value is safer than one that was removed
	Denies        bool // any value is safer than none, so an overwritten one is not removed again
	Durability    Durability
	Waits         bool          // readers wait for the leases of other processes
	ReplicaLag    time.Duration // 0 or less if there are no markers
	LeaseTTL      time.Duration
	RefreshAfter  float64 // the fraction of its TTL after which a value is refreshed
	CompressAbove int64
}

// Durability is what a write waits for after the primary has applied it.
type Durability = transport.Durability

// Epochs tracks the highest epoch of a cache. Every kind of lookup can reveal a higher one, so the store reports
// them here instead of in each result.
type Epochs interface {
	Observe(epoch uint64)
	Seen() uint64
}

// Counters count keys, except for Unpublished, which counts messages. Memory leaves them at zero.
type Counters struct {
	Fills, FillsRefused, FillErrors, OldVersions                                  atomic.Uint64
	BadFrames, ForeignFrames, WrongTypes, NewerSchema, OtherShapes, InvalidFrames atomic.Uint64
	Unpublished                                                                   atomic.Uint64
}

// ReadOptions modify Store.Read.
type ReadOptions struct {
	// OnEpoch, if set, receives the epoch, which is read in the same round trip. It sets the Epoch of the requests
	// before their entries are validated. A request without an epoch gets StateUnknown.
	OnEpoch func(epoch uint64)
	// Tags, if set, must succeed for any entry to be found.
	Tags CatchUp
	// Final means that no lease request follows, so the store must be able to tell whether an entry has expired.
	Final bool
}

// Batch holds the arguments of Store.Read.
type Batch struct {
	Store    Store
	Requests []*Request
	Options  ReadOptions
}

// LeaseMode is the purpose of a lease.
type LeaseMode string

const (
	LeaseToRead    LeaseMode = "read"    // after a miss; returns the value instead if there is one by now
	LeaseToRefresh LeaseMode = "refresh" // of a fresh value; returns a newer one instead if there is one
	LeaseToWrite   LeaseMode = "write"   // before the source is changed; revokes every other lease
)

func (m LeaseMode) newToken() frame.Token { return frame.NewToken(m == LeaseToWrite) }

// HeldLease is a lease that this process holds or may hold.
type HeldLease struct {
	// Clear makes the release also remove the value under the lease, because a load has shown it to be outdated.
	Clear bool
	// Cleared, if set, is called once a shared store has removed that value.
	Cleared func()

	key    string
	token  frame.Token
	asked  servertime.Client // when it was requested
	shared bool              // it came from ShareLeases
	// inTransit means that the caller stopped waiting for the request, which may still arrive after the release.
	inTransit bool
}

// Fill is a value to store under a lease, and the result.
type Fill struct {
	Request *Request // holds the lease
	// Entry is the decoded value, with all fields set except its lifetime. Cost is its size in a local tier.
	Entry *local.Entry
	Cost  int64
	// Payload is the encoded value, and Nil tells a nil []byte from an empty one.
	Payload []byte
	Nil     bool
	// Dependencies is a list from package depend, or "". An entry with one has the compact format.
	Dependencies string
	// Lookups has the keys of Entry.Lookups. An entry with any has that format too.
	Lookups lookups.Signature
	// LocalOnly means that the codec does not preserve the value, so that a shared store gets a placeholder for it.
	LocalOnly bool
	// Placeholder, unless it is 0, is the origin of a new placeholder; see placeholder.go.
	Placeholder uint64

	Version   uint64 // a stored value with a higher one is not replaced; 0 replaces any
	Replaces  uint64 // the version of a stored value that is invalid, and so does not protect itself
	TagNumber uint64 // the latest tag invalidation that was known before the load

	TTL     time.Duration
	Stale   time.Duration     // how long after its TTL it may be served stale
	Expires servertime.Client // limits the TTL, unless it is 0
	// Overlap lets concurrent writes succeed. For this long after its own lease, the value is also stored under the
	// lease of a later writer, which keeps that lease and replaces the value. A value that arrives late therefore
	// never replaces a later one.
	Overlap time.Duration

	// Err means that the fill failed or may have failed, unless it wraps ErrUnpublished.
	Err error
	// Removal is what a write has replaced.
	Removal Removal
}

// Digest returns local.Entry.Digest for a value or its absence.
func (f *Fill) Digest(negative bool) uint64 {
	return digest(negative, f.Nil, f.Payload, f.Dependencies, f.Lookups)
}

// limitTTL applies Expires at a time.
func (f *Fill) limitTTL(now servertime.Client) {
	if f.Expires != 0 {
		f.TTL = max(time.Microsecond, min(f.TTL, f.Expires.Sub(now)))
	}
}

// StaleEnd returns until when a value that is stored at now may be served stale, or 0 if it may not.
func (f *Fill) StaleEnd(now servertime.Client) servertime.Client {
	if f.Stale == 0 {
		return 0
	}
	return now.Add(f.TTL + f.Stale)
}

// The reasons for which a fill is refused.
var (
	ErrLeaseLost  = errors.New("the lease is no longer valid")
	ErrOlder      = errors.New("a higher version is stored") // the lease must still be released
	ErrSuperseded = errors.New("a later write is stored")    // only with Fill.Overlap
)

// ErrUnpublished means that a change was applied, but other processes were not notified.
var ErrUnpublished = errors.New("cache: failed to publish invalidation")

// ErrUnknown is exported by package cache.
var ErrUnknown = errors.New("cache: Redis did not reply, so the change may or may not have been applied")

// shortfallError means that the primary has applied a change, but may not keep it.
type shortfallError struct{ cause error }

// Shortfall returns the ErrUnknown for such a change.
func Shortfall(cause error) error { return shortfallError{cause} }

func (e shortfallError) Unwrap() []error { return []error{ErrUnknown, e.cause} }
func (e shortfallError) Error() string {
	return "cache: the change was applied, but Redis may lose it: " + e.cause.Error()
}

// FellShort reports whether a change that returned err has been applied, but may not be durable.
func FellShort(err error) bool {
	_, ok := err.(shortfallError)
	return ok
}

// ShortfallCause returns why the durability of such a change is not confirmed.
func ShortfallCause(err error) error {
	shortfall, _ := err.(shortfallError)
	return shortfall.cause
}

// Applied reports whether a change that returned err has been applied.
func Applied(err error) bool { return err == nil || errors.Is(err, ErrUnpublished) || FellShort(err) }

// Description is the state of a key, for operators.
type Description struct {
	What                    string        // empty if nothing is stored
	Bytes                   int           // including the header
	Timed                   bool          // the server's clock is known, and so are the durations
	Age, FreshFor, StaleFor time.Duration // of a usable entry; negative once they have passed
	Loading, Writing        bool          // some process holds the lease

	// DiscardedVersion is the version of an entry that a discard covers, or 0.
	DiscardedVersion uint64
}
