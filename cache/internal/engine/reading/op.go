package reading

import (
	"context"
	"slices"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/loading"
	"github.com/go-nearside/nearside/internal/servertime"
)

// Plan describes a read. The context adds the modes Consistent and Bypass.
type Plan struct {
	Purpose Purpose
	// Loader is nil for a read of cached values only.
	Loader loading.Loader
	// Batch is set for GetMany. Its parts share one Plan.
	Batch bool
	// Origin, unless it is 0, accepts only an entry with this origin, and gives it to a loaded entry.
	Origin uint64
	// LoadedAfter is set for the uncached purposes. They accept only a load that began at this time or later.
	LoadedAfter servertime.Client

	filling []<-chan struct{} // the fills of the previous part
}

// noteFill records a fill that the current part of a batch has started.
func (p *Plan) noteFill(filled <-chan struct{}) {
	if p.Batch && filled != nil && !slices.Contains(p.filling, filled) {
		p.filling = append(p.filling, filled)
	}
}

// awaitPreviousPart waits until the previous part of a batch is stored, so that at most two are in memory.
func (p *Plan) awaitPreviousPart(ctx context.Context) {
	for _, filled := range p.filling {
		awaitFill(ctx, filled)
	}
	p.filling = nil
}

// Op is one key of a read.
type Op struct {
	// Address needs only its Key; Read computes the rest unless it is set.
	base.Address
	// Result is set by Read. It is shared and valid until Release.
	Result *Answer

	need    freshness
	awaited *flight // own, a later flight of this op, or another caller's
	joined  *group  // the other caller's group in which it counts as a waiter
	loaded  bool    // Result is that of a load with the context of its caller
	pinned  bool    // Key is referenced from elsewhere than own

	// These save allocations in the first round.
	own   flight
	group group
}

// Again returns an Op for another read of the same key.
func (op *Op) Again() *Op {
	op.pinned = true
	return &Op{Address: op.Address}
}

func failOps(ops []*Op, err error) {
	failure := &Answer{Err: err}
	for _, op := range ops {
		op.Result = failure
	}
}
