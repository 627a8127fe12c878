package store

import (
	"strconv"
	"time"
	"unsafe"

	"github.com/go-nearside/nearside/cache/internal/depend"
	"github.com/go-nearside/nearside/cache/internal/frame"
	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/cache/internal/lookups"
	"github.com/go-nearside/nearside/internal/servertime"
)

// Request is one key on its way through reads, leases and a fill.
type Request struct {
	Key      local.Key
	Physical string
	Hash     uint64
	Epoch    uint64 // entries with a lower one are invalid; 0 until it is known
	// Cutoff, if it is exact, belongs to a pending delete. Read then finds only entries that the delete spares.
	Cutoff Cutoff
	// AwaitedInVain means that a load for which the request has waited has ended with a value that only its own process can use.
	AwaitedInVain bool
	Lookup

	stored      string        // the bytes at Physical as of the last read or lease request that returned them, for Swap
	exists      bool          // they are known; otherwise the key was absent or is not a string
	nodeDecides bool          // about the expiry of an entry; see redis_node_time.go
	companionOf uint64        // see redis_companion.go
	awaited     []frame.Token // see redis_handoff.go
}

// noteStored records what a reply has shown at the request's key, unless that is the key of a companion.
func (r *Request) noteStored(raw string, exists bool) {
	if !r.IsCompanion() {
		r.stored = raw
		r.exists = exists
	}
}

// State is what a store knows about a key.
type State uint8

const (
	StateUnknown State = iota // the store failed or was not asked
	StateMiss                 // nothing usable is stored
	StateFound                // a fresh value or "not found" is stored
	StateLeased               // another caller is loading it
	StateWriting              // another caller is writing it to the source
	StateNewer                // it belongs to a newer release and must be left alone
	StateGranted              // this request holds the lease
)

// Lookup is a store's latest answer to a request.
type Lookup struct {
	State State
	// Stale means that StateMiss or StateLeased comes with a value that may be served stale.
	Stale bool
	// Empty means that StateMiss is due to an absent key.
	Empty bool
	// Unannounced means that the holder of a lease does not know of any waiters. A lease request informs it.
	Unannounced bool
	// HandedOff means that StateFound is the result of a load whose lease this request found earlier. The key has
	// been invalidated since then, so the result must not be kept.
	HandedOff bool
	// Unreadable means that StateMiss is due to a value that may be valid, but has another type or schema or is damaged.
	Unreadable bool
	// OlderSchema means that StateMiss is due to an entry with a lower schema.
	OlderSchema bool
	// Reloadable means that StateFound is a value that has a source.
	Reloadable bool
	// UnknownStructure means that the entry of such a value does not tell which fields it has.
	UnknownStructure bool

	// Entry is set for StateFound if the store keeps decoded entries. The methods for encoded ones then do not apply.
	Entry *local.Entry
	// ServerTime is when an encoded entry was read.
	ServerTime servertime.Reading
	// Granted is the lease of StateGranted.
	Granted Grant

	needsNodeTime bool // StateUnknown comes with an entry; see redis_node_time.go
	placeholder   bool // StateMiss comes with one in frame; see placeholder.go
	frame         frame.Frame
	staleFrom     servertime.Server // frame.FreshUntil as it is stored, without Settings.MaxAge
	raw           string
	compressor    *compressor
	reject        string // for StateMiss, the digest of stored bytes that the lease script would take for usable
	newer         uint64 // for StateNewer, the id of that entry; 0 if it can have no companion
}

// Grant is a granted lease.
type Grant struct {
	Token frame.Token
	// At is the earliest time at which it can have been granted.
	At servertime.Server
	// Origin is that of the valid entry under the lease, or 0 if there is none.
	Origin uint64
	// NewerEpoch means that the previous entry or lease had a later epoch than the request.
	NewerEpoch bool
	// TagNumber is that of a placeholder; see placeholder.go.
	TagNumber uint64

	version uint64 // of a placeholder
	key     string
	asked   servertime.Client
	shared  bool
}

// Held returns the lease for renewal and release.
func (g *Grant) Held() HeldLease {
	return HeldLease{key: g.key, token: g.Token, asked: g.asked, shared: g.shared}
}

// NewOrigin returns the origin for an entry that begins with this lease. Without a lease of its own, it is random.
func (g *Grant) NewOrigin() uint64 {
	if g.Token.FillID() == 0 {
		return frame.NewOrigin()
	}
	return g.Token.FillID() &^ frame.WrittenBit
}

// Holder returns the lease of StateLeased, or zero if it is unknown.
func (l *Lookup) Holder() frame.Token { return l.frame.Lease }

// Reject turns a found entry into a miss, whose lease request replaces that entry.
func (l *Lookup) Reject() {
	if l.Entry != nil {
		*l = Lookup{State: StateMiss}
	} else {
		*l = Lookup{State: StateMiss, reject: Digest(l.raw)}
	}
}

// SameStart reports whether the loads or writes of two found entries began at the same time.
func (l *Lookup) SameStart(other *Lookup) bool {
	if l.Entry != nil {
		return l.Entry.Loaded == other.Entry.Loaded
	}
	return l.frame.LoadedAt == other.frame.LoadedAt
}

// SameExpiry reports whether the TTLs of two found entries end at the same time.
func (l *Lookup) SameExpiry(other *Lookup) bool {
	if l.Entry != nil {
		return l.Entry.Expires == other.Entry.Expires
	}
	return l.frame.FreshUntil == other.frame.FreshUntil
}

// The remaining methods describe an encoded entry that is found or stale.

// Payload returns the encoded value, which must not be modified. ok is false if the entry holds the zero value.
func (l *Lookup) Payload() (payload []byte, ok bool, err error) {
	f := &l.frame
	if f.Placeholder {
		return nil, false, errPlaceholder
	}
	if f.Kind == frame.KindNegative || f.Flags&frame.FlagNil != 0 && f.Payload == "" {
		return nil, false, nil
	}
	payload, err = l.compressor.decompress(unsafe.Slice(unsafe.StringData(f.Payload), len(f.Payload)), f.Flags)
	return payload, true, err
}

// Dependencies returns Fill.Dependencies.
func (l *Lookup) Dependencies() string { return l.frame.Dependencies }

// Lookups returns Fill.Lookups.
func (l *Lookup) Lookups() lookups.Signature { return lookups.Signature(l.frame.Lookups) }

// Digest returns local.Entry.Digest, given the result of Payload.
func (l *Lookup) Digest(payload []byte) uint64 {
	return digest(l.Negative(), l.frame.Flags&frame.FlagNil != 0 && l.frame.Payload == "", payload, l.frame.Dependencies, l.Lookups())
}

func digest(negative, isNil bool, payload []byte, dependencies string, keys lookups.Signature) uint64 {
	if keys != 0 { // an entry that is built from this one suits the same callers
		dependencies += strconv.FormatUint(uint64(keys), 10)
	}
	switch {
	case negative:
		return depend.Digest(depend.NotFound, nil, dependencies)
	case isNil:
		return depend.Digest(depend.NilBytes, nil, dependencies)
	}
	return depend.Digest(0, payload, dependencies)
}

// Negative reports whether the row does not exist.
func (l *Lookup) Negative() bool { return l.frame.Kind == frame.KindNegative }

// Written reports whether the value comes from a write instead of a load.
func (l *Lookup) Written() bool { return l.frame.Written() }

// Origin returns local.Entry.Origin.
func (l *Lookup) Origin() uint64 { return l.frame.Fill &^ frame.WrittenBit }

// Version returns Fill.Version.
func (l *Lookup) Version() uint64 { return l.frame.Version }

// TagNumber returns Fill.TagNumber, which the caller may raise after it has verified the tags.
func (l *Lookup) TagNumber() *uint64 { return &l.frame.Tags }

// Loaded returns when the load began.
func (l *Lookup) Loaded() servertime.Client { return l.ServerTime.OnClient(l.frame.LoadedAt) }

// TTL returns how long after ServerTime.Now the entry is certainly fresh.
func (l *Lookup) TTL() time.Duration {
	return l.frame.FreshUntil.Sub(l.ServerTime.Latest)
}

// StaleEnd returns until when the entry may be served stale, or 0 if that is unknown. The
// process that stored it may allow more than limit.
func (l *Lookup) StaleEnd(limit time.Duration) servertime.Client {
	if limit <= 0 || !l.ServerTime.Known {
		return 0
	}
	expires := min(l.frame.Expires, l.staleFrom.Add(limit))
	return l.ServerTime.Now.Add(expires.Sub(l.ServerTime.Latest))
}
