package auditing

import (
	"context"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/lookups"
	"github.com/go-nearside/nearside/cache/internal/mode"
	"github.com/go-nearside/nearside/internal/codec"
	"github.com/go-nearside/nearside/internal/retry"
)

// For tests, VerifyAll audits every entry in the caller's goroutine, without the limits that protect a production database.

// Wrong is an entry that VerifyAll could not confirm.
type Wrong struct {
	Key    base.Key
	Kind   MismatchKind // empty if Err is set
	Fields []string
	Err    error // of the loader
}

// cached is an entry, and a way to tell whether it is still served.
type cached struct {
	base.Address
	row    *base.Row
	served func() bool
}

// verifyPoll is the interval at which VerifyAll looks at the entries that differ.
const verifyPoll = 5 * time.Millisecond

// VerifyAll compares the local entries, and those of some keys in the store, with the loader's results. An entry that
// differs is wrong unless it is invalidated within grace. It is then invalidated here, so that it is reported once.
func (au *Auditor) VerifyAll(ctx context.Context, stored []base.Address, grace time.Duration) (compared int, wrong []Wrong) {
	if !au.Kind.LoadsInBackground {
		return 0, nil
	}
	var suspects []cached
	differences := map[string]Wrong{} // by physical key
	for _, entries := range au.allEntries(ctx, stored) {
		compared++
		loaded := au.loadNow(ctx, entries[0].Key)
		for _, e := range entries {
			if w, differs := au.differenceOf(e, &loaded); differs {
				suspects = append(suspects, e)
				differences[e.Physical] = w
			}
		}
	}

	for _, e := range au.outlasting(ctx, suspects, grace) {
		if w, first := differences[e.Physical]; first {
			wrong = append(wrong, w)
			delete(differences, e.Physical)
			au.invalidator.Invalidate(ctx, []string{e.Physical})
		}
	}
	return compared, wrong
}

// allEntries returns the entries of each physical key.
func (au *Auditor) allEntries(ctx context.Context, stored []base.Address) map[string][]cached {
	all := map[string][]cached{}
	add := func(e cached) {
		if au.canReload(e.row) && !au.mayDiffer(e.row) {
			all[e.Physical] = append(all[e.Physical], e)
		}
	}
	for _, row := range au.localRows() {
		address, err := au.Keys.Locate(au.Keys.Of(row))
		served := func() bool {
			current, invalidated := au.tiers.Local.Look(address.Hash)
			return current == row && !invalidated
		}
		if err == nil && served() && row.Expires > au.Now() {
			add(cached{address, row, served})
		}
	}
	for i, probe := range au.finder.ProbeUncounted(ctx, stored) {
		first := probe.Answer
		served := func() bool {
			again := au.finder.ProbeUncounted(ctx, stored[i:i+1])[0].Answer
			return again.Why == base.WhyHit && again.Origin == first.Origin && again.Row.Digest == first.Row.Digest
		}
		if first.Why == base.WhyHit {
			add(cached{stored[i], first.Row, served})
		}
	}
	return all
}

func (au *Auditor) localRows() []*base.Row {
	if !au.Kind.HasLocal {
		return nil
	}
	return au.tiers.Local.Entries()
}

// loadNow loads a key. The loader's reads of other caches reach the source too.
func (au *Auditor) loadNow(ctx context.Context, key base.Key) sample {
	ctx = mode.With(ctx, func(m *mode.Mode) { m.Bypass = true })
	out, err := au.runner.LoadInCaller(ctx, au.runner.Background, []base.Key{key}, lookups.Shared)
	au.Counters.AuditLoads.Add(1)
	if err != nil {
		return sample{err: err}
	}
	result := au.runner.Settle(&out, 0)
	return sample{row: au.asCached(result), err: result.Err}
}

func (au *Auditor) differenceOf(e cached, loaded *sample) (w Wrong, differs bool) {
	w.Key = e.Key
	if !base.DescribesRow(loaded.err) {
		w.Err = loaded.err
		return w, true
	}
	if !au.Kind.LiveObjects || e.row.Negative || loaded.err != nil {
		d := compare(au.entries, e.row, loaded)
		w.Kind = d.kind
		w.Fields = d.fields
		return w, d.differs()
	}

	// Unlike an audit, a test can read the fields of live objects.
	w.Kind = MismatchChanged
	w.Err = codec.Call(func() error {
		w.Fields = codec.Diff(au.Values.Of(e.row), au.Values.Of(loaded.row), nil, au.unreadable(e.row, loaded.row))
		differs = len(w.Fields) > 0
		if au.Values.Equal != nil {
			differs = !au.Values.Equal(e.row, loaded.row)
		}
		return nil
	})
	return w, differs || w.Err != nil
}

// outlasting returns the entries that are still served after grace, or shortly before they expire.
func (au *Auditor) outlasting(ctx context.Context, entries []cached, grace time.Duration) (kept []cached) {
	deadline := au.Now().Add(grace)
	for len(entries) > 0 {
		var undecided []cached
		for _, e := range entries {
			last := base.Earlier(deadline, e.row.Expires).Add(-10 * verifyPoll)
			switch {
			case !e.served():
			case au.Now() >= last:
				kept = append(kept, e)
			default:
				undecided = append(undecided, e)
			}
		}
		entries = undecided
		if len(entries) > 0 && !retry.Sleep(ctx.Done(), verifyPoll) {
			break
		}
	}
	return kept
}
