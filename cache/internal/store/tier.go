package store

import (
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/go-nearside/nearside/cache/internal/keys"
	"github.com/go-nearside/nearside/internal/group"
	"github.com/go-nearside/nearside/internal/servertime"
	"github.com/go-nearside/nearside/internal/transport"
	"github.com/go-nearside/nearside/invalidation"
)

// Link is what a tier needs of its client: ways to Redis, and goroutines that Close waits for.
type Link struct {
	Offline          *Offline // set instead of Read and Write if there is no Redis
	Read, Write      *transport.Client
	Clock            *servertime.Clock
	Clocks           bool              // the keys are on several servers, each with a clock of its own
	Single           bool              // the client has one address
	Bus              *invalidation.Bus // nil if it is off
	Log              *slog.Logger
	Deletes, Retries *group.Group    // Deletes outlives the writes under way, Retries ends first
	Closing          <-chan struct{} // closed when the client begins to close
	CountError       func(err error, command string)

	first         firstRelease
	besideDenied  atomic.Bool // the user may not use the keys of companionPrefix
	MultiKey      transport.MultiKey
	noSetNXGet    atomic.Bool // the server is too old for ReadOrLease
	warnedPublish atomic.Bool
}

// BusState describes whether this process receives the invalidations of others.
type BusState uint8

const (
	BusDisabled BusState = iota
	BusDown
	BusLive
)

// BusState returns the current state.
func (l *Link) BusState() BusState {
	switch {
	case l.Offline != nil: // no invalidation can be missed
		return BusLive
	case l.Bus == nil:
		return BusDisabled
	case l.Bus.Live():
		return BusLive
	}
	return BusDown
}

// Epochs know which epoch of the name is the newest.
type Epochs interface {
	Met(epoch uint64) // an entry had it
	Seen() uint64     // the highest ever
}

// Settings are those of one cache.
type Settings struct {
	Name string
	keys.Layout
	ShapeName     string
	Schema        uint16
	Tagged        bool          // the values may have tags
	OnlyCopies    bool          // the values cannot be reloaded
	ReplicaLag    time.Duration // 0 or less if there are no markers
	LeaseTTL      time.Duration
	RefreshAfter  float64 // the part of its TTL after which a value is refreshed
	WakesByLeases bool    // a caller that waits for a load tells the process that runs it
}

// Tier reads and writes the frames of one cache in Redis. It knows bytes, leases and the server's
// clock, and nothing of values, loaders or the local tier. All its methods may be called at once.
type Tier struct {
	Settings
	Counters

	link   *Link
	epochs Epochs
	shape  shape

	companionPrefix, companionFallback string // see keys.Layout.CompanionPrefixes

	shapeWarned atomic.Bool
	largeWarned atomic.Bool

	size   transport.Sizer // of the frames
	copied atomic.Uint64   // the epoch that this process has copied, or is about to

	schemaText, leaseMillis, refreshAfter string // as the scripts get them
}

// Counters count keys.
type Counters struct {
	Fills, FillsRefused, FillErrors, OldVersions                               atomic.Uint64
	BadFrames, ForeignFrames, WrongTypes, NewerSchema, OtherShapes, VoidFrames atomic.Uint64
	Unpublished                                                                atomic.Uint64 // messages
}

// New makes the tier of one cache.
func New(link *Link, epochs Epochs, s Settings) *Tier {
	preferred, fallback := s.CompanionPrefixes(s.Schema)
	return &Tier{
		companionPrefix: preferred, companionFallback: fallback,
		Settings: s, link: link, epochs: epochs, shape: newShape(s.ShapeName),
		schemaText: strconv.Itoa(int(s.Schema)), leaseMillis: transport.Millis(s.LeaseTTL), refreshAfter: strconv.FormatFloat(s.RefreshAfter, 'f', -1, 64),
	}
}

// State is what Redis knows of a key.
type State uint8

const (
	StateUnknown State = iota // Redis gave no answer
	StateMiss                 // nothing usable is stored
	StateFound                // a value, or "not found", that is fresh
	StateLeased               // somebody else is loading it
	StateWriting              // somebody is writing it to the source
	StateNewer                // it belongs to a newer release: leave it alone
	StateGranted              // the lease is ours
	StateUnasked              // nobody has asked yet
)

// Lookup is what Redis said of one key.
type Lookup struct {
	State      State
	ServerTime servertime.Reading // when it was read, of StateFound
	Frame      Frame              // of StateFound, and of StateLeased where it was read; of others it means nothing
	Raw        string             // of StateFound: the frame's bytes
	At         int64              // of StateGranted: the earliest time of the server at which that can have been; it becomes Frame.LoadedAt
	Lease      Token              // of StateGranted
	Asked      int64              // of StateGranted: when the lease was asked for, on the client's clock
	Origin     uint64             // of StateGranted: the Frame.Origin of the value under the lease, or 0
	shared     bool               // of StateGranted: see ShareLeases
	Reject     string             // of StateMiss: the digest of the stored bytes, which cannot be used
	Newer      uint64             // of StateNewer: the id of that entry; 0 if nothing may be kept beside it
	Empty      bool               // of StateMiss: nothing is stored, or, in a reply to MGET, no string
	Stale      bool               // of StateMiss and StateLeased: frame is a value that is not known to be fresh and may be served stale; ServerTime says when it was read
}

// Held returns the lease that a lookup was granted.
func (l *Lookup) Held(key string) HeldLease {
	return HeldLease{Key: key, Lease: l.Lease, Asked: l.Asked, shared: l.shared}
}

// LeaseMode is the purpose of a lease.
type LeaseMode string

const (
	LeaseToRead  LeaseMode = "read"  // a caller that misses: gets the value instead if there is one by now
	LeaseToWrite LeaseMode = "write" // a writer, before it writes the source: voids every other lease

	LeaseToRefresh LeaseMode = "refresh" // reloads a fresh value: gets a newer one instead if there is one
)

// reply reads the answer of a script, at least the first n numbers of it, the second of which is
// the server's time, or 0.
func (l *Link) reply(c *transport.Command, sent int64, n int) ([]any, error) {
	if err := c.Err(); err != nil {
		l.CountError(err, c.Label())
		return nil, err
	}
	reply, ok := c.Val().([]any)
	ok = ok && len(reply) >= n
	for i := 0; ok && i < n; i++ {
		_, ok = reply[i].(int64)
	}
	if !ok {
		err := fmt.Errorf("unexpected script reply of type %T", c.Val())
		l.CountError(err, c.Label())
		return nil, err
	}
	if t := reply[1].(int64); t != 0 {
		l.Clock.Observe(t, sent, l.Clock.Now())
	}
	return reply, nil
}

// BesideKey is where this release keeps its entry beside that of a newer one. The rights that 778e61a
// asked for do not cover the usual place, so there is another one.
func (r *Tier) BesideKey(physical string) string {
	prefix := r.companionPrefix
	if r.link.besideDenied.Load() {
		prefix = r.companionFallback
	}
	return prefix + physical[len(r.Prefix):]
}

// failed counts an error of a key, and learns from it.
func (r *Tier) failed(err error, key, command string) {
	r.link.CountError(err, command)
	switch transport.Classify(err) {
	case transport.Denied:
		if strings.HasPrefix(key, r.companionPrefix) {
			r.link.besideDenied.Store(true)
		}
	case transport.TooLarge:
		if r.largeWarned.CompareAndSwap(false, true) {
			r.link.Log.Warn("nearside: value too large to transfer within the timeout; bypassing Redis for this key and retrying every 30 s: "+
				"raise Config.ReadBudget and WriteBudget, set Policy.CompressAbove, or cache smaller values", "cache", r.Name, "key", key)
		}
	}
}

// Encoded returns the part of a key in Redis that the bus carries.
func (r *Tier) Encoded(key string) string {
	for _, prefix := range [...]string{r.companionPrefix, r.companionFallback} {
		if rest, ok := strings.CutPrefix(key, prefix); ok {
			return rest
		}
	}
	return key[len(r.Prefix):]
}
