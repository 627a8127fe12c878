// Package tracking implements Policy.TrackDependencies. Each entry lists the inner entries that its loader read, with
// their digests. Readers verify that list, so writers need not know about it:
//
//	Recorder   records the reads of a loader, including the dependencies of the inner entries
//	Verifier   checks an entry from the store against the inner entries in either tier
//	List       checks a local copy against the generations of the inner keys
//
// An entry is therefore safe to store whatever its loader read, even a local copy that was about to be invalidated.
//
// A digest is compared without decoding the inner entry, so epochs, replays and lag markers apply without special cases. Recording
// dependencies as tags would instead make every invalidation write to the tag set.
package tracking

import (
	"math"
	"slices"
	"sort"
	"sync/atomic"
	"unsafe"

	"github.com/go-nearside/nearside/cache/internal/depend"
	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/tiers"
	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/cache/internal/validity"
	"github.com/go-nearside/nearside/internal/servertime"
)

// MaxDependencies limits the dependencies of an entry, including the indirect ones.
const MaxDependencies = 5_000

// dependency is an inner entry as this process has read or verified it. It must not be copied once its list is
// shared, because reads update its stamp.
type dependency struct {
	depend.Item
	inner *tiers.Tiers // nil if this process has not opened the cache
	hash  uint64
	stamp uint64           // a packed local.Stamp from before that; accessed atomically
	tags  *validity.Tagged // nil unless Item.Tagged is set
}

func packStamp(s local.Stamp) uint64 { return uint64(s.Cache)<<32 | uint64(s.Key) }

// unchanged reports whether the inner entry is not known to have changed.
func (d *dependency) unchanged(until servertime.Client) bool {
	if d.tags != nil && !d.tags.Valid() {
		return false
	}
	now := packStamp(d.inner.Validity.Now(d.hash))
	if atomic.LoadUint64(&d.stamp) == now {
		return true
	}

	// Generations collide, and a reload often returns the same value.
	if !d.hasEqualCopy(until) {
		return false
	}
	atomic.StoreUint64(&d.stamp, now)
	return true
}

// hasEqualCopy reports whether the local tier has the entry that was read, until the given time. One from a lagging
// replica does not count, because it may predate the write.
func (d *dependency) hasEqualCopy(until servertime.Client) bool {
	if !d.inner.Kind.HasLocal {
		return false
	}
	row := d.inner.Local.Peek(d.hash)
	if row == nil || row.Lagging {
		return false
	}
	return row.Expires >= until && d.matches(row.Digest, row.Origin)
}

// matches reports whether an entry is the one that was read.
func (d *dependency) matches(digest, origin uint64) bool {
	if d.ByOrigin && digest != 0 {
		digest = depend.WithOrigin(digest, origin)
	}
	return digest == d.Digest
}

// List holds the dependencies of one entry. It takes the place of a row's tags, so that the local tier checks both with
// one call.
type List struct {
	own     local.Tags // of the row itself; may be nil
	items   []dependency
	encoded string // empty if the reads could not all be recorded
	until   servertime.Client

	caches  []*tiers.Tiers // those of the items
	tagged  bool           // one of the items has tags
	checked atomic.Uint64  // the result of changes at the last successful check
}

func newList() *List { return &List{until: math.MaxInt64} }

// ListOf returns the dependencies among the tags of a row, or nil.
func ListOf(tags local.Tags) *List {
	list, _ := tags.(*List)
	return list
}

// OwnTags returns the tags of a row without its dependencies, or nil.
func OwnTags(tags local.Tags) *validity.Tagged {
	if list := ListOf(tags); list != nil {
		tags = list.own
	}
	own, _ := tags.(*validity.Tagged)
	return own
}

// Untrackable reports whether the tags of a row show that the reads of its loader could not all be recorded.
func Untrackable(tags local.Tags) bool {
	list := ListOf(tags)
	return list != nil && list.encoded == ""
}

// Encoded returns the list in its stored form.
func (l *List) Encoded() string { return l.encoded }

// Caches returns the inner caches of an attached list, which may be nil. One that this process has not opened is nil.
func (l *List) Caches() []*tiers.Tiers {
	if l == nil {
		return nil
	}
	return l.caches
}

// Until returns when the first inner entry expires locally.
func (l *List) Until() servertime.Client { return l.until }

// EndsWithInner reports whether an inner entry is authoritative. It has really ended when it expires, like a session, so
// the outer one may be served stale only while the store confirms it.
func (l *List) EndsWithInner() bool {
	for i := range l.items {
		if inner := l.items[i].inner; inner != nil && inner.Kind.Authoritative {
			return true
		}
	}
	return false
}

// Attach adds a finished list, which may be nil, to a row whose own tags are set.
func (l *List) Attach(row *base.Row) {
	if l == nil {
		return
	}
	for i := range l.items {
		d := &l.items[i]
		if d.Tagged {
			l.tagged = true
		}
		if slices.Contains(l.caches, d.inner) {
			continue
		}
		l.caches = append(l.caches, d.inner)
		if d.inner != nil && d.inner.Kind.HasLocal {
			d.inner.Local.ReportChanges()
		}
	}
	l.own = row.Tags
	row.Tags = l
}

// Valid implements local.Tags.
func (l *List) Valid() bool {
	if l.own != nil && !l.own.Valid() {
		return false
	}
	return l.Unchanged()
}

// Len implements local.Tags. It counts the row's own tags.
func (l *List) Len() int {
	if l.own == nil {
		return 0
	}
	return l.own.Len()
}

// Unchanged reports whether no inner entry is known to have changed. It does not consider Until.
func (l *List) Unchanged() bool {
	if len(l.items) == 0 {
		return l.encoded != ""
	}
	changes := l.changes()
	if l.checked.Load() == changes {
		return true
	}

	for i := range l.items {
		if !l.items[i].unchanged(l.until) {
			return false
		}
	}
	l.checked.Store(changes)
	return true
}

// changes returns a number above 0 that rises with every event that can affect a dependency.
func (l *List) changes() uint64 {
	client := l.caches[0].Client
	n := 1 + client.Generations.Changes()
	for _, inner := range l.caches {
		n += uint64(inner.Validity.All.Now())
	}
	if l.tagged {
		n += client.Tags.Pending.Sequence()
	}
	return n
}

// ConflictsWith reports whether two lists have different digests for the same entry.
func (l *List) ConflictsWith(other *List) bool {
	for i := range l.items {
		item := &l.items[i].Item
		at, found := sort.Find(len(other.items), func(j int) int { return depend.Compare(item, &other.items[j].Item) })
		if found && other.items[at].Digest != item.Digest {
			return true
		}
	}
	return false
}

// Status is convertible to cache.Dependency.
type Status struct {
	Cache, Key string
	Current    bool
}

// Statuses describes the items of a list, which may be nil, by what this process knows.
func (l *List) Statuses() (all []Status) {
	if l == nil {
		return nil
	}
	for i := range l.items {
		d := &l.items[i]
		all = append(all, Status{Cache: d.Cache, Key: d.Key, Current: d.unchanged(l.until)})
	}
	return all
}

// Bytes estimates the memory of a list, which may be nil.
func (l *List) Bytes() int {
	if l == nil {
		return 0
	}
	n := int(unsafe.Sizeof(*l))
	n += 2 * len(l.encoded) // the items repeat its keys and tags
	n += cap(l.items) * int(unsafe.Sizeof(dependency{}))
	if l.tagged {
		n += len(l.items) * int(unsafe.Sizeof(validity.Tagged{}))
	}
	return n
}
