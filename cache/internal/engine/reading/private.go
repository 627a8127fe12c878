package reading

import (
	"context"

	"github.com/go-nearside/nearside/cache/internal/caller"
	"github.com/go-nearside/nearside/cache/internal/engine/loading"
	"github.com/go-nearside/nearside/cache/internal/lookups"
	"github.com/go-nearside/nearside/cache/internal/mode"
)

// This file keeps results from the callers that may not have them; see also package lookups.

// ofAnotherCaller is the result of an op that has joined a private load, or one whose value cannot be copied. It never reaches the application.
var ofAnotherCaller = new(Answer)

// mayBePrivate reports whether the load of a caller that has joined a private one may be private too. The other callers share the next.
func (r *Reader) mayBePrivate(ctx context.Context, op *Op) bool {
	return op.need.repeated || r.Lookups.CarriesAny(ctx)
}

// replaceUnsuitable loads the ops whose results do not suit the caller's context. That is known only now, because a load
// may have shown meanwhile which keys matter.
func (r *Reader) replaceUnsuitable(ctx context.Context, p *Plan, ops []*Op) {
	var unsuitable []*Op
	var suitable lookups.Set
	for _, op := range ops {
		looked := op.Result.lookups
		switch {
		case op.Result == ofAnotherCaller:
			unsuitable = append(unsuitable, op)
		case op.loaded, looked == suitable:
		case r.Lookups.Carried(ctx, looked) == lookups.Shared:
			suitable = looked
		default:
			unsuitable = append(unsuitable, op)
		}
	}
	if len(unsuitable) > 0 {
		privacy := lookups.Private
		if r.Lookups.HasTransaction(ctx) {
			privacy = lookups.InTransaction
		}
		r.unshared.read(ctx, p, unsuitable, privacy)
	}
}

// MustBypass reports whether the cache has entries that a feed invalidates, and the caller may keep or save what it builds from
// them. The feed would not invalidate that.
func (r *Reader) MustBypass(ctx context.Context) bool {
	if !r.Kind.Tracked || !r.FollowsFeed.Load() || mode.Of(ctx).Bypasses() {
		return false
	}
	reader := loading.IsReader(ctx, caller.Of(ctx).Roles())
	if reader {
		r.NoteReader()
	}
	return !reader
}
