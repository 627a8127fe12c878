package tracking_test

import (
	"testing"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/tracking"
	. "github.com/go-nearside/nearside/cache/internal/enginetest"
	"github.com/go-nearside/nearside/cache/internal/store"
)

// fixture is a process with an outer cache that is built from an inner one.
type fixture struct {
	*World
	t            *testing.T
	outer, inner *Cache
}

func newFixture(t *testing.T, w *World, innerOptions ...Option) *fixture {
	p := w.Process()
	return &fixture{World: w, t: t, outer: p.Cache("outer", Tracked, Stale), inner: p.Cache("inner", innerOptions...)}
}

// readOf describes a local hit.
func readOf(c *Cache, row *base.Row) tracking.Read {
	return tracking.Read{Inner: c.Tiers, Key: c.Keys.Of(row), Row: row, Origin: row.Origin, Stamp: row.Stamp, LocalExpiry: row.Expires}
}

func byOrigin(read tracking.Read) tracking.Read {
	read.ByOrigin = true
	return read
}

// hit stores an inner entry in both tiers, and describes a read of it.
func (f *fixture) hit(key, text string) tracking.Read {
	return readOf(f.inner, f.inner.Copy(key, text))
}

// noEntry describes a read that has found nothing.
func (f *fixture) noEntry(key string) tracking.Read {
	return tracking.Read{Inner: f.inner.Tiers, Key: &key, NoEntry: true, Stamp: f.inner.Item(key).Stamp, LocalExpiry: f.inner.Now().Add(TTL)}
}

// record returns the finished recording of a load.
func (f *fixture) record(reads ...tracking.Read) *tracking.Recorder {
	r := tracking.NewRecorder(f.outer.Cache)
	for _, read := range reads {
		r.Record(read)
	}
	r.Finish()
	return r
}

// list returns the dependencies of an outer row.
func (f *fixture) list(reads ...tracking.Read) *tracking.List {
	list := f.record(reads...).List()
	list.Attach(NewRow("page", "v"))
	return list
}

// entry stores an outer entry with an encoded list, and returns it as a reader finds it.
func (f *fixture) entry(encoded string) *store.Lookup {
	f.outer.Put("page", "v", func(fill *store.Fill) { fill.Dependencies = encoded })
	return &f.outer.Lookup("page").Lookup
}

// built returns the stored outer entry for some reads.
func (f *fixture) built(reads ...tracking.Read) *store.Lookup {
	return f.entry(f.record(reads...).List().Encoded())
}

// verify checks an outer entry, and attaches its list to a row.
func (f *fixture) verify(entry *store.Lookup, options tracking.Options) tracking.Verified {
	result := f.outer.Verifier.Verify(f.t.Context(), options, entry)[0]
	result.List.Attach(NewRow("page", "v"))
	return result
}
