package engine

import (
	"bytes"

	"github.com/go-nearside/nearside/internal/codec"
)

// difference is the result of a comparison.
type difference struct {
	known  bool
	kind   MismatchKind // empty if there is no known difference
	fields []string
}

func (d difference) matches() bool { return d.known && d.kind == "" }

// compare compares an entry with a later result of the loader, in two steps: the entry with the decoded copy of that
// result, and the copy with the original. encode has taken the second step, before any caller could modify the original.
func (e *Engine) compare(cached *Row, loaded *Answer) (d difference) {
	switch missing := loaded.Err != nil; {
	case !loaded.describesRow():
	case cached.Negative && missing:
		d.known = true
	case cached.Negative:
		d = difference{known: true, kind: MismatchInserted}
	case missing:
		d = difference{known: true, kind: MismatchDeleted}
	default:
		err := codec.Call(func() (err error) {
			d, err = e.compareValues(cached, loaded.Row)
			return err
		})
		if err != nil {
			e.warnHook("an audit failed to compare two values", err)
		}
		if d.matches() && len(loaded.lost) > 0 {
			d.kind, d.fields = MismatchCodec, loaded.lost
		}
	}
	return d
}

// explainsDifference reports whether a load may differ from an entry although every write was invalidated. It may have
// read a lagging replica, or other inner entries than the cached one did: those can return to their old values, which
// makes that entry valid again.
func explainsDifference(cached *Row, loaded *Answer) bool {
	if loaded.expires != 0 || loaded.reads.degraded() {
		return true
	}
	before, _ := dependenciesOf(cached.Tags)
	return before != nil && loaded.reads != nil && before.conflictsWith(loaded.reads.deps)
}

const errNoEqual = codec.Error("Policy.LocalOnly requires Hooks.Equal")

// CanCompare reports whether audits have a way to compare two values.
func (e *Engine) CanCompare() bool { return !e.policy.LocalOnly || e.values.Equal != nil }

// compareValues compares private copies from the codec. Callers may be initializing the fields that it omits
// in the shared value.
func (e *Engine) compareValues(cached, loaded *Row) (d difference, err error) {
	rows := [2]*Row{cached, loaded}
	if !e.policy.LocalOnly {
		var payloads [2][]byte
		for i, row := range rows {
			if payloads[i], err = e.values.Encode(row); err != nil {
				return d, err
			}
		}
		if bytes.Equal(payloads[0], payloads[1]) {
			return difference{known: true}, nil
		}
		for i, payload := range payloads {
			rows[i] = e.values.NewRow(e.keys.Of(cached), nil)
			if err := e.values.Decode(rows[i], payload); err != nil {
				return d, err
			}
		}
		d.fields = codec.Diff(e.values.Of(rows[0]), e.values.Of(rows[1]))
	} else if !e.CanCompare() {
		return d, errNoEqual
	}
	if d.known = true; e.values.Equal != nil && !e.values.Equal(rows[0], rows[1]) || e.values.Equal == nil && len(d.fields) > 0 {
		d.kind = MismatchChanged
	}
	return d, nil
}
