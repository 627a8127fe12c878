package cache

import (
	"errors"
	"strings"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/internal/option"
)

// Off disables an option whose documentation allows it. Zero selects the default instead.
const Off = -1

const (
	minTTL = base.MinTTL
	maxTTL = 10 * 365 * 24 * time.Hour
)

// Policy configures a cache's expiry, size and failure behavior. Only TTL is required: zero selects the
// default, and [Off] disables a field that allows it. Policies are comparable and can be shared. [Cache.Policy]
// returns one with its defaults filled in.
type Policy struct {
	// Lifetimes. Most caches need only these.

	// TTL is the lifetime of a value in Redis. It also bounds staleness if an invalidation is lost.
	//
	// Required. Range: 1ms to 10 years.
	TTL time.Duration

	// LocalTTL is the lifetime of a value in the local tier, capped by its Redis expiry. It bounds
	// staleness when the bus is disabled.
	//
	// Default: TTL, at most 1 minute. Off: no local tier.
	LocalTTL time.Duration

	// NegativeTTL is how long "not found" is cached, and also a nil pointer from a loader, unless that has
	// a deadline or the cache has [Hooks].TTLFor. Invalidate after an INSERT too, or the new row can appear
	// missing for this long.
	//
	// Default: TTL, at most 30 seconds. Off: no negative caching.
	NegativeTTL time.Duration

	// Jitter shortens each TTL by a random fraction up to this value, so that entries loaded together do
	// not expire together.
	//
	// Default: 0.1. Range: up to 0.5. Off: no jitter.
	Jitter float64

	// The kind of cache. The comment of Cache lists the methods that each kind supports.

	// Authoritative declares that the cache holds the only copy of its values, such as login sessions; see
	// the functions [Granting], [Denying] and [Authoritative]. Values live for their whole TTL, a failed read is
	// ErrUnavailable, and there is no local tier unless LocalTTL is set. Calls take effect immediately inside
	// [InTx], and [Client.Check] warns if Redis may evict the values or has only snapshots. It rules out a
	// loader, Fetch, tags, Update, Jitter, StaleTTL, RefreshAfter, TrackDependencies and LocalOnly.
	//
	// Default: false.
	Authoritative bool

	// Access declares what the values of an authoritative cache mean, and so which way the cache fails: see
	// [GrantsAccess] and [DeniesAccess]. The functions [Granting] and [Denying] set it.
	//
	// Default: neither. The cache keeps its values, even if removed ones may be back.
	Access Access

	// WaitReplicas makes the writes and invalidations of an authoritative cache wait until this many replicas
	// have them, with WAIT. If that takes more than half of [Config].WriteBudget, the call returns
	// ErrUnknown. It has no effect under [OpenLocal].
	//
	// Default: 0. Range: up to 100.
	WaitReplicas int64

	// WaitAOF is like WaitReplicas, but waits until the primary, and those replicas, have synced the change to their
	// append-only files. It needs WAITAOF from Redis 7.2, and appendfsync always or a WriteBudget of three seconds.
	// Together with WaitReplicas, it needs both.
	//
	// Default: false.
	WaitAOF bool

	// LocalOnly keeps values in the process that loaded them, without a codec, as is needed for compiled
	// templates or parsed keys. Invalidations still reach every instance. Each instance loads a key itself.
	// LocalTTL defaults to TTL unless the bus is disabled, and a value counts as 4 KiB unless [Hooks].Cost
	// is set.
	//
	// Default: false.
	LocalOnly bool

	// TrackDependencies records the loader's reads of the client's caches, and keeps each entry valid
	// only while those entries are cached and unchanged. Writers then invalidate only the inner caches.
	// The loader gets one key per call, and Set and Update invalidate instead of storing their values.
	// Reads must use the loader's context, and an inner cache whose loader reads caches needs the option
	// too. The expiry of an inner entry also rebuilds the outer one. See [Untracked] and [MaxDependencies].
	//
	// Default: false.
	TrackDependencies bool

	// Slow and failing sources.

	// LoadTimeout is the timeout for a loader call, including the wait for a load slot
	// ([Config].MaxLoads).
	//
	// Default: 10 seconds.
	LoadTimeout time.Duration

	// StaleTTL enables stale-if-error: for this long after its TTL, a value is served if the loader fails,
	// times out or is shed. [Result].Stale marks such values. Invalidated values and "not found" are never
	// served stale, except as described at [FallbackStale].
	//
	// Default: Off.
	StaleTTL time.Duration

	// SoftTimeout is how long a caller waits for a load when a stale value exists. The caller then
	// receives the stale value while the load continues in the background. It requires StaleTTL.
	//
	// Default: Off.
	SoftTimeout time.Duration

	// RetryAfter is how long a stale value is served before the loader is retried, at most LocalTTL.
	// Without a local tier every Get retries.
	//
	// Default: 1 second.
	RetryAfter time.Duration

	// RefreshAfter enables refresh-ahead: the first read after this fraction of the TTL starts one
	// background reload across all processes. The reload's context has only the values from
	// [Hooks].BackgroundContext. If it finds no row, the entry is removed and the next read loads it. In a cache
	// without a loader, that one Fetch runs its function before returning the cached value. It requires a local
	// tier.
	//
	// Default: Off. Range: a fraction, such as 0.8.
	RefreshAfter float64

	// ReplicaLag is the maximum delay of the replica that the loader reads. A value whose load starts
	// within this time after an invalidation expires when the time is up. See [RecentlyInvalidated].
	// Processes that only invalidate need the same setting.
	//
	// Default: Off. Range: 1ms to 1 hour.
	ReplicaLag time.Duration

	// Fallback selects how reads behave while Redis is unavailable. See [FallbackLoader], [FallbackError]
	// and [FallbackStale].
	//
	// Default: FallbackLoader.
	Fallback Fallback

	// Size and storage.

	// LocalBytes limits the heap used by local keys and decoded values, as estimated from samples or
	// reported by [Hooks].Cost.
	//
	// Default: [Config].LocalBytes if that is set, and otherwise 64 MiB.
	LocalBytes int64

	// LocalEntries limits the number of local entries. Tables of about 60 bytes per entry are allocated
	// once the tier is three quarters full. Negative entries have a separate limit of one eighth of this number.
	//
	// Default: 100,000.
	LocalEntries int64

	// MaxValueBytes is the largest encoded size that is stored. Larger values are returned uncached and
	// counted in [Stats].TooLarge, because their transfer delays all other calls. It does not limit reads. A
	// value that cannot be transferred within the Redis timeouts bypasses Redis regardless of this limit.
	//
	// Default: 64 MiB. Range: up to 512 MiB, the Redis limit.
	MaxValueBytes int64

	// CompressAbove is the encoded size from which Redis values are compressed with Zstandard. Compression
	// saves memory and bandwidth at a few microseconds per KiB.
	//
	// Default: Off.
	CompressAbove int64

	// Schema is the version of the value type. Increase it when the type is renamed, its codec changes or a
	// field gets another meaning. That drops the values that were set. Releases with different schemas can run side
	// by side, and so can those whose loaded values have other fields.
	//
	// Default: 0.
	Schema uint16

	// HashKeys replaces each key with its SHA-256 digest in Redis key names, messages, errors, logs and the
	// debug page. Use it for keys that are secret or longer than MaxKeyBytes. Instances with different
	// settings share neither entries nor invalidations of keys.
	//
	// Default: false.
	HashKeys bool

	// Rollouts and audits.

	// Mode is the mode in which the cache starts. [Cache.SetMode] changes it at run time.
	//
	// Default: ModeOn.
	Mode Mode

	// AuditRate is the fraction of hits that are compared with the loader's result in the background, to
	// find writes that were not invalidated. A confirmed mismatch is counted, logged, reported by
	// [Client.Check] and invalidated. Audits use only idle load slots, and their context has only the values
	// from [Hooks].BackgroundContext. It requires a loader. See also [Hooks].Equal.
	//
	// Default: Off. Range: a fraction up to 1, such as 0.001.
	AuditRate float64

	// AuditLimit is the most keys per second that each process audits. A key that differs is loaded twice. In
	// ModeShadow, it applies only to the hits that differ.
	//
	// Default: 10. Range: up to 1,000,000.
	AuditLimit int64

	// AuditDelay is how long an entry must stay cached after a difference is found, before that counts as a
	// mismatch. It must exceed the time from a commit to its invalidation, including the lag of a feed, and be
	// well below TTL.
	//
	// Default: 10 seconds. Range: 10ms to 1 hour.
	AuditDelay time.Duration

	// AuditReportOnly leaves the entry of a mismatch in the cache.
	//
	// Default: false.
	AuditReportOnly bool

	// Loads that other processes wait for. The defaults rarely need to change.

	// LeaseTTL is how long other processes wait if the loading process dies. The lease is renewed during
	// the load, so it may be shorter than a load.
	//
	// Default: 3 seconds. Range: 100ms to 1 hour.
	LeaseTTL time.Duration

	// LeaseWait is how long to wait for another process's load before loading the key here, without
	// storing it. Setting it turns off hedging, in which one waiter repeats a slow load so that a hung
	// process does not block the others.
	//
	// Default: hedging, for up to LoadTimeout. Range: up to LoadTimeout. Off: no wait.
	LeaseWait time.Duration
}

// Fallback selects how reads behave while Redis is unavailable.
type Fallback string

// The fallbacks.
const (
	FallbackLoader Fallback = "loader" // call the loader and cache the result locally for at most Config.DegradedTTL
	FallbackError  Fallback = "error"  // serve a value within its StaleTTL, or return ErrUnavailable
	// FallbackStale serves a local value within its StaleTTL even if the bus is down, so the value may
	// have been invalidated elsewhere. Without such a value, it calls the loader. It requires StaleTTL.
	FallbackStale Fallback = "stale"
)

// UnmarshalText accepts the value or the name of a constant, in any case.
func (f *Fallback) UnmarshalText(text []byte) error {
	switch name := Fallback(strings.TrimPrefix(option.Fold(string(text)), "fallback")); {
	case len(text) == 0, name == FallbackLoader, name == FallbackError, name == FallbackStale:
		*f = name
		return nil
	}
	return option.Refuse("Policy.Fallback", option.Quote(text), "must be loader, error or stale")
}

// withDefaults returns the policy with its defaults filled in, or an error for its invalid fields.
func (p Policy) withDefaults() (Policy, error) {
	if err := option.Duration("Policy.TTL", &p.TTL, 0, option.Range{Min: minTTL, Max: maxTTL}); err != nil {
		return p, err
	}
	err := errors.Join(
		p.checkLocalOnly(),
		p.applyAuthoritative(),
		option.Duration("Policy.LocalTTL", &p.LocalTTL, min(p.TTL, time.Minute), option.Range{Min: minTTL, Max: p.TTL, Off: true}),
		option.Duration("Policy.NegativeTTL", &p.NegativeTTL, min(p.TTL, 30*time.Second), option.Range{Min: minTTL, Max: maxTTL, Off: true}),
		option.Duration("Policy.LoadTimeout", &p.LoadTimeout, 10*time.Second, option.Range{Min: minTTL, Max: maxTTL}),
		option.Duration("Policy.LeaseTTL", &p.LeaseTTL, 3*time.Second, option.Range{Min: 100 * time.Millisecond, Max: time.Hour}),
		option.Count("Policy.LocalBytes", &p.LocalBytes, 64<<20, 1<<40),
		option.Count("Policy.MaxValueBytes", &p.MaxValueBytes, 64<<20, 512<<20),
		option.Count("Policy.LocalEntries", &p.LocalEntries, 100_000, 100_000_000),
		p.applyAudit(),
	)
	if p.LeaseWait != 0 { // zero stays, because no duration stands for hedging
		err = errors.Join(err, option.Duration("Policy.LeaseWait", &p.LeaseWait, p.LoadTimeout, option.Range{Min: minTTL, Max: p.LoadTimeout, Off: true}))
	}
	if p.ReplicaLag != 0 {
		err = errors.Join(err, option.Duration("Policy.ReplicaLag", &p.ReplicaLag, 0, option.Range{Min: minTTL, Max: time.Hour, Off: true}))
	}
	if p.CompressAbove == 0 {
		p.CompressAbove = Off
	} else if p.CompressAbove != Off {
		err = errors.Join(err, option.Count("Policy.CompressAbove", &p.CompressAbove, Off, 512<<20))
	}
	for _, off := range []*time.Duration{&p.StaleTTL, &p.SoftTimeout} {
		if *off == 0 {
			*off = Off
		}
	}
	err = errors.Join(err,
		option.Duration("Policy.StaleTTL", &p.StaleTTL, 0, option.Range{Min: minTTL, Max: maxTTL, Off: true}),
		option.Duration("Policy.RetryAfter", &p.RetryAfter, time.Second, option.Range{Min: minTTL, Max: maxTTL}),
		option.Duration("Policy.SoftTimeout", &p.SoftTimeout, 0, option.Range{Min: minTTL, Max: p.LoadTimeout, Off: true}),
	)
	if p.SoftTimeout != Off && p.StaleTTL == Off {
		err = errors.Join(err, option.Refuse("Policy.SoftTimeout", p.SoftTimeout, "requires Policy.StaleTTL"))
	}
	switch {
	case p.Jitter == 0:
		p.Jitter = 0.1
	case p.Jitter != Off && !(p.Jitter > 0 && p.Jitter <= 0.5):
		err = errors.Join(err, option.Refuse("Policy.Jitter", p.Jitter, "must be a fraction up to 0.5, 0 for the default, or cache.Off"))
	}
	switch {
	case p.RefreshAfter == 0:
		p.RefreshAfter = Off
	case p.RefreshAfter != Off && !(p.RefreshAfter > 0 && p.RefreshAfter < 1):
		err = errors.Join(err, option.Refuse("Policy.RefreshAfter", p.RefreshAfter, "must be a fraction between 0 and 1, or cache.Off"))
	case p.RefreshAfter != Off && p.LocalTTL == Off:
		err = errors.Join(err, option.Refuse("Policy.RefreshAfter", p.RefreshAfter, "requires a local tier (Policy.LocalTTL)"))
	}
	switch p.Fallback {
	case "":
		p.Fallback = FallbackLoader
	case FallbackLoader, FallbackError:
	case FallbackStale:
		if p.StaleTTL == Off {
			err = errors.Join(err, option.Refuse("Policy.Fallback", p.Fallback, "requires Policy.StaleTTL"))
		}
	default:
		err = errors.Join(err, option.Refuse("Policy.Fallback", option.Quote(p.Fallback), "must be cache.FallbackLoader, cache.FallbackError, cache.FallbackStale, or empty for the default"))
	}
	return p, err
}

func (p *Policy) checkLocalOnly() error {
	if p.LocalOnly && p.LocalTTL == Off {
		return option.Refuse("Policy.LocalTTL", "Off", "Policy.LocalOnly requires a local tier")
	}
	return nil
}

// Resilient returns a policy for hot values where a stale result is better than an error. It enables
// refresh-ahead, stale-if-error for ten times the TTL and a soft timeout of 300 ms. It does not change
// Fallback.
func Resilient(ttl time.Duration) Policy {
	return Policy{TTL: ttl, RefreshAfter: 0.8, StaleTTL: 10 * ttl, SoftTimeout: 300 * time.Millisecond}
}
