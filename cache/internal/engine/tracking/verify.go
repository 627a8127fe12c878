package tracking

import (
	"context"
	"strings"
	"sync/atomic"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/tiers"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/cache/internal/validity"
	"github.com/go-nearside/nearside/internal/servertime"
)

// Verifier checks the dependencies of one cache's entries.
type Verifier struct {
	*base.Cache
	find    func(name string) *tiers.Tiers
	tickets atomic.Uint64
}

// NewVerifier returns the Verifier of a cache. find returns another cache of the client, or nil if there is none.
func NewVerifier(c *base.Cache, find func(name string) *tiers.Tiers) *Verifier {
	return &Verifier{Cache: c, find: find}
}

// NextTicket must be called before dependencies are read or verified. They need no further check for a caller whose
// LastTicket is lower, because it had arrived by then.
func (v *Verifier) NextTicket() uint64 { return v.tickets.Add(1) }

// LastTicket returns the highest ticket so far.
func (v *Verifier) LastTicket() uint64 { return v.tickets.Load() }

// Verified is the result of checking the dependencies of an entry. The zero value is that for an entry without any.
type Verified struct {
	List    *List
	Verdict validity.Verdict
	Ticket  uint64
	// LagLimit is the earliest lag limit of the inner entries, or 0. They may equal the recorded ones only until then.
	LagLimit servertime.Client
}

// Options modify a verification.
type Options struct {
	Consistent bool // local copies, cached epochs and known tags do not count
	Stale      bool // an inner entry may have expired, as long as it was not invalidated
	// Each, if set, receives the result for every dependency.
	Each func(Status)
}

// Applies reports whether an encoded entry must be verified. That includes one in a cache that does not track
// dependencies, if another process does.
func (v *Verifier) Applies(entry *store.Lookup) bool {
	return v.Kind.Tracked || entry.Dependencies() != ""
}

// Verify checks entries with one read of the store for all their inner keys. It decodes no inner value.
func (v *Verifier) Verify(ctx context.Context, options Options, entries ...*store.Lookup) []Verified {
	if len(entries) == 0 {
		return nil
	}
	run := v.begin(options)
	results := make([]Verified, len(entries))
	ticket := v.NextTicket()
	for i, entry := range entries {
		results[i].Ticket = ticket
		if v.Applies(entry) {
			run.add(&results[i], strings.Clone(entry.Dependencies()))
		}
	}
	run.finish(ctx)
	return results
}

// Confirms reports whether the store confirms the dependencies of a local entry.
func (v *Verifier) Confirms(ctx context.Context, list *List) bool {
	var result Verified
	run := v.begin(Options{Consistent: true})
	run.add(&result, list.encoded)
	run.finish(ctx)
	return result.Verdict == validity.Valid
}

func (v *Verifier) begin(options Options) verification {
	return verification{Options: options, client: v.Client, find: v.find, now: v.Client.Clock.Checked()}
}
