package engine

import (
	"math"
	"slices"
	"sync/atomic"
	"unsafe"

	"github.com/go-nearside/nearside/cache/internal/depend"
	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/cache/internal/validity"
)

// A cache with Policy.TrackDependencies stores, with each entry, the inner entries that its loader read and their
// digests. Readers verify that list, so writers need not know about it:
//
//	dependency_record.go   records the reads of a loader, including the dependencies of the inner entries
//	dependency_verify.go   checks an entry from the store against the inner entries in either tier
//	this file              checks a local copy against the generations of the inner keys
//
// An entry is therefore safe to store whatever its loader read, even a local copy that was about to be invalidated.

// MaxDependencies limits the dependencies of an entry, including the indirect ones.
const MaxDependencies = 5_000

// dependency is an inner entry as this process has read or verified it.
type dependency struct {
	depend.Item
	engine *Engine
	hash   uint64
	stamp  uint64           // a packed local.Stamp from before that; accessed atomically
	tags   *validity.Tagged // nil unless Item.Tagged is set
}

func packStamp(s local.Stamp) uint64 { return uint64(s.Cache)<<32 | uint64(s.Key) }

// unchanged reports whether the inner entry is not known to have changed. Generations collide, and a reload often
// returns the same value, so an equal local copy also counts if it lasts until the given time. One from a
// lagging replica does not, because it may predate the write.
func (d *dependency) unchanged(until int64) bool {
	if d.tags != nil && !d.tags.Valid() {
		return false
	}
	now := packStamp(d.engine.Validity.Now(d.hash))
	if atomic.LoadUint64(&d.stamp) == now {
		return true
	}
	if d.engine.Local == nil {
		return false
	}
	row := d.engine.Local.Peek(d.hash)
	if row == nil || row.Lagging || row.Expires < until || !d.matches(row.Digest, row.Origin) {
		return false
	}
	atomic.StoreUint64(&d.stamp, now)
	return true
}

// matches reports whether an entry is the one that was read.
func (d *dependency) matches(digest, origin uint64) bool {
	if d.ByOrigin && digest != 0 {
		digest = depend.WithOrigin(digest, origin)
	}
	return digest == d.Digest
}

// dependencies takes the place of a row's tags, so that the local tier checks both with one call.
type dependencies struct {
	own     local.Tags // of the row itself; may be nil
	list    []dependency
	encoded string // empty if the reads could not all be recorded
	until   int64  // when the first inner entry expires locally, on the client's clock

	caches  []*Engine // those of list
	tagged  bool
	checked atomic.Uint64 // the result of changes at the last successful check
}

func newDependencies() *dependencies { return &dependencies{until: math.MaxInt64} }

// dependenciesOf returns the dependencies among the tags of a row or nil, and the row's own tags.
func dependenciesOf(tags local.Tags) (_ *dependencies, own local.Tags) {
	if d, ok := tags.(*dependencies); ok {
		return d, d.own
	}
	return nil, tags
}

// untrackable reports whether the tags of a row show that the reads of its loader could not all be recorded.
func untrackable(tags local.Tags) bool {
	d, _ := dependenciesOf(tags)
	return d != nil && d.encoded == ""
}

// attach adds a finished list, if there is one, to a row whose own tags are set.
func (d *dependencies) attach(row *Row) {
	if d == nil {
		return
	}
	for i := range d.list {
		if d.tagged = d.tagged || d.list[i].Tagged; !slices.Contains(d.caches, d.list[i].engine) {
			d.caches = append(d.caches, d.list[i].engine)
			if inner := d.list[i].engine; inner != nil && inner.Local != nil {
				inner.Local.ReportChanges()
			}
		}
	}
	d.own, row.Tags = row.Tags, d
}

// Valid implements local.Tags.
func (d *dependencies) Valid() bool { return (d.own == nil || d.own.Valid()) && d.unchanged() }

// Len implements local.Tags.
func (d *dependencies) Len() int {
	if d.own == nil {
		return 0
	}
	return d.own.Len()
}

// unchanged reports whether no inner entry is known to have changed. It does not consider until.
func (d *dependencies) unchanged() bool {
	if len(d.list) == 0 {
		return d.encoded != ""
	}
	changes := d.changes()
	if d.checked.Load() == changes {
		return true
	}
	for i := range d.list {
		if !d.list[i].unchanged(d.until) {
			return false
		}
	}
	d.checked.Store(changes)
	return true
}

// conflictsWith reports whether two sorted lists have different digests for the same entry.
func (d *dependencies) conflictsWith(other *dependencies) bool {
	for i := range d.list {
		item := &d.list[i].Item
		at, found := slices.BinarySearchFunc(other.list, item, func(o dependency, item *depend.Item) int { return depend.Compare(&o.Item, item) })
		if found && other.list[at].Digest != item.Digest {
			return true
		}
	}
	return false
}

// changes returns a number above 0 that rises with every event that can affect a dependency.
func (d *dependencies) changes() uint64 {
	rt := d.caches[0].rt
	n := 1 + rt.Generations.Changes()
	for _, e := range d.caches {
		n += uint64(e.Validity.All.Now())
	}
	if d.tagged {
		n += rt.Tags.Pending.Sequence()
	}
	return n
}

// bytes estimates the memory of a list, which may be nil. Keys and tags are in the encoded form too.
func (d *dependencies) bytes() int {
	if d == nil {
		return 0
	}
	n := int(unsafe.Sizeof(*d)) + 2*len(d.encoded) + cap(d.list)*int(unsafe.Sizeof(dependency{}))
	if d.tagged {
		n += len(d.list) * int(unsafe.Sizeof(validity.Tagged{}))
	}
	return n
}
