package auditing

import (
	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/entry"
	"github.com/go-nearside/nearside/cache/internal/engine/tracking"
	"github.com/go-nearside/nearside/internal/codec"
)

// sample is a result of the loader that is compared with an entry.
type sample struct {
	row        *base.Row
	err        error
	lagging    bool               // it may come from a lagging replica
	reads      *tracking.Recorder // nil unless dependencies are tracked
	background bool               // the audit has loaded it, rather than a caller
}

// identicalTo reports whether the digests show that a sample equals an entry.
func (s *sample) identicalTo(cached *base.Row) bool {
	if s.err != nil {
		return false
	}
	return cached.Digest != 0 && cached.Digest == s.row.Digest
}

// explainsDifference reports whether a sample may differ from an entry although every write was invalidated. It may
// have read a lagging replica, or other inner entries than the cached one did: those can return to their old values,
// which makes that entry valid again.
func (s *sample) explainsDifference(cached *base.Row) bool {
	if s.lagging || s.reads.Degraded() {
		return true
	}
	before := tracking.ListOf(cached.Tags)
	return before != nil && s.reads != nil && before.ConflictsWith(s.reads.List())
}

// difference is the result of a comparison. The zero value means that there is none, because the comparison has failed.
type difference struct {
	known  bool
	kind   MismatchKind // empty if there is no known difference
	fields []string
}

var noDifference = difference{known: true}

func (d difference) matches() bool { return d.known && d.kind == "" }

func (d difference) differs() bool { return d.kind != "" }

// compare compares an entry with a later result of the loader, which has passed through Encode.
func compare(c *entry.Converter, cached *base.Row, loaded *sample) difference {
	missing := loaded.err != nil
	switch {
	case !base.DescribesRow(loaded.err):
		return difference{}
	case cached.Negative && missing:
		return noDifference
	case cached.Negative:
		return difference{known: true, kind: MismatchInserted}
	case missing:
		return difference{known: true, kind: MismatchDeleted}
	}

	var d difference
	err := codec.Call(func() (err error) {
		d, err = compareValues(c, cached, loaded.row)
		return err
	})
	if err != nil {
		c.Warn("an audit failed to compare two values", err)
	}
	return d
}

const errNoEqual = codec.Error("Policy.LocalOnly requires Hooks.Equal")

// CanCompare reports whether audits have a way to compare two values.
func (au *Auditor) CanCompare() bool { return !au.Kind.LiveObjects || au.Values.Equal != nil }

// compareValues compares private copies, which Hooks.Equal may modify.
func compareValues(c *entry.Converter, cached, loaded *base.Row) (difference, error) {
	if c.Kind.LiveObjects {
		if c.Values.Equal == nil {
			return difference{}, errNoEqual
		}
		return changedIf(!c.Values.Equal(cached, loaded), nil), nil
	}

	var copies [2]*base.Row
	for i, row := range [2]*base.Row{cached, loaded} {
		copied, err := c.Copy(row)
		if err != nil {
			return difference{}, err
		}
		copies[i] = copied
	}
	fields := codec.Diff(c.Values.Of(copies[0]), c.Values.Of(copies[1]), nil, nil)
	if c.Values.Equal != nil {
		return changedIf(!c.Values.Equal(copies[0], copies[1]), fields), nil
	}
	return changedIf(len(fields) > 0, fields), nil
}

func changedIf(changed bool, fields []string) difference {
	if changed {
		return difference{known: true, kind: MismatchChanged, fields: fields}
	}
	return noDifference
}
