package store

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"github.com/go-nearside/nearside/cache/internal/frame"
	"github.com/go-nearside/nearside/cache/internal/local"
)

// Values that cannot be encoded stay in the process that loaded them. Their key in Redis holds a placeholder instead:
// an entry without a payload that is stored before any of those loads begins, and is removed by any invalidation. A value
// is therefore current while the placeholder has the origin that its load found, which consistent reads and dependent
// entries verify. A placeholder is like a lease that all processes share and that outlasts their loads.
//
// A cache of live objects has only placeholders. Any other has one where its codec has failed to preserve a value: that load stores it
// under its ordinary lease, and the first load that the codec preserves replaces it.
//
// Writes use the ordinary protocol, and so store a placeholder with a new origin.

// placeholders is a Store whose readers take the placeholder of a key in place of its lease.
type placeholders struct {
	Store
	only      bool // every entry is one, without saying so
	ttl       time.Duration
	tagNumber func() uint64
}

// WithPlaceholders wraps a shared store. only is true for a cache of live objects. ttl must cover a load and the life of its value.
// tagNumber returns the latest tag invalidation that is known.
func WithPlaceholders(shared Store, only bool, ttl time.Duration, tagNumber func() uint64) Store {
	return &placeholders{shared, only, ttl, tagNumber}
}

var errPlaceholder = errors.New("a placeholder has no value")

// IsPlaceholder reports whether the entry that was found or rejected is a placeholder. In a cache of live objects, it knows only those
// that were rejected.
func (l *Lookup) IsPlaceholder() bool {
	return l.placeholder || l.State == StateFound && l.frame.Placeholder
}

// IsPlaceholder reports whether a placeholder was granted in place of a lease.
func (g *Grant) IsPlaceholder() bool { return isPlaceholderToken(g.Token) }

// RejectPlaceholder turns a found placeholder into a miss, whose lease request keeps that placeholder.
// Holder then returns the token of that lease.
func (l *Lookup) RejectPlaceholder() {
	l.State = StateMiss
	l.placeholder = true
	l.frame.Lease = placeholderToken(l.Origin())
}

// placeholderToken returns a reader's token without a fill id.
func placeholderToken(origin uint64) (t frame.Token) {
	binary.BigEndian.PutUint64(t[:], origin)
	return t
}

func isPlaceholderToken(t frame.Token) bool { return t.FillID() == 0 && t != frame.Token{} }

func grantPlaceholder(origin, tagNumber, version uint64) Lookup {
	return Lookup{State: StateGranted, Granted: Grant{Token: placeholderToken(origin), Origin: origin, TagNumber: tagNumber, version: version}}
}

// grantFound grants the placeholder that a request has found.
func grantFound(r *Request) { r.Lookup = grantPlaceholder(r.Origin(), r.frame.Tags, r.frame.Version) }

// Read is always final for live objects. Otherwise a placeholder would count as a miss while the server's time is unknown, and Lease
// would replace it.
func (p *placeholders) Read(ctx context.Context, requests []*Request, options ReadOptions) {
	options.Final = options.Final || p.only
	p.Store.Read(ctx, requests, options)
}

func (p *placeholders) ReadOrLease(ctx context.Context, r *Request, likelyAbsent bool) {
	if p.only {
		p.Read(ctx, []*Request{r}, ReadOptions{})
	} else {
		p.Store.ReadOrLease(ctx, r, likelyAbsent)
	}
}

func (p *placeholders) foundBy(r *Request) bool {
	return r.IsPlaceholder() || p.only && r.State == StateFound
}

// maxPlaceholderRounds allows for an invalidation between a read and its swap.
const maxPlaceholderRounds = 3

// Lease gives readers the placeholders that they have found, or for live objects new ones. Other requests get leases.
func (p *placeholders) Lease(ctx context.Context, mode LeaseMode, requests []*Request) {
	switch {
	case mode == LeaseToWrite, !p.only && !slices.ContainsFunc(requests, p.foundBy):
		p.Store.Lease(ctx, mode, requests)
	case p.only:
		if mode == LeaseToRefresh {
			p.Read(ctx, requests, ReadOptions{})
		}
		p.grant(ctx, requests)
	default:
		others := slices.DeleteFunc(slices.Clone(requests), p.foundBy)
		p.grant(ctx, slices.DeleteFunc(slices.Clone(requests), func(r *Request) bool { return !p.foundBy(r) }))
		p.Store.Lease(ctx, mode, others)
	}
}

// grant creates or extends placeholders. If another process does so first, its placeholder is used.
func (p *placeholders) grant(ctx context.Context, requests []*Request) {
	for range maxPlaceholderRounds {
		var swaps []*Swap
		for _, r := range requests {
			switch {
			case p.foundBy(r) && r.IsCompanion(): // a swap cannot extend it
				grantFound(r)
			case p.foundBy(r):
				swaps = append(swaps, p.swapTo(r, r.Origin(), r.frame.Tags, r.frame.Version))
			case p.only && r.State == StateMiss:
				swaps = append(swaps, p.swapTo(r, frame.NewOrigin(), p.tagNumber(), 0))
			}
		}
		requests = p.apply(ctx, swaps)
		if len(requests) == 0 {
			return
		}
		p.Read(ctx, requests, ReadOptions{})
		for _, r := range requests {
			if p.foundBy(r) {
				grantFound(r)
			}
		}
	}
}

func (p *placeholders) swapTo(r *Request, origin, tagNumber, version uint64) *Swap {
	fill := Fill{Request: r, Entry: &local.Entry{Origin: origin}, LocalOnly: !p.only, Version: version, TagNumber: tagNumber, TTL: p.ttl}
	return &Swap{Loaded: true, forRead: true, Fill: fill}
}

// apply stores placeholders and sets the state of their requests. It returns those whose keys have changed.
func (p *placeholders) apply(ctx context.Context, swaps []*Swap) (changed []*Request) {
	if len(swaps) == 0 {
		return nil
	}
	p.Swap(ctx, swaps)
	for _, w := range swaps {
		switch r := w.Request; w.Err {
		case nil:
			r.Lookup = grantPlaceholder(w.Entry.Origin, w.TagNumber, w.Version)
		case ErrChanged:
			changed = append(changed, r)
		case ErrWriting:
			r.Lookup = Lookup{State: StateWriting}
		case ErrNewer:
			r.Lookup = Lookup{State: StateNewer}
		default:
			r.Lookup = Lookup{}
		}
	}
	return changed
}

// Fill divides fills into runs with leases and runs with placeholders.
func (p *placeholders) Fill(ctx context.Context, fills []*Fill, done func(from, to int)) {
	if p.only {
		for _, f := range fills {
			f.Version = 0 // the local tier compares versions
		}
	}
	if !slices.ContainsFunc(fills, (*Fill).hasPlaceholder) {
		p.Store.Fill(ctx, fills, done)
		return
	}
	for start, end := 0, 0; start < len(fills); start = end {
		for end < len(fills) && fills[end].hasPlaceholder() == fills[start].hasPlaceholder() {
			end++
		}
		if fills[start].hasPlaceholder() {
			p.accept(ctx, fills[start:end])
			done(start, end)
		} else {
			p.Store.Fill(ctx, fills[start:end], func(from, to int) { done(start+from, start+to) })
		}
	}
}

func (f *Fill) hasPlaceholder() bool { return f.Request.Granted.IsPlaceholder() }

// accept accepts the values that were loaded under placeholders, because only the process that has one can serve it. A placeholder that
// is still there is replaced by a value that the codec preserves, or by Fill.Placeholder.
func (p *placeholders) accept(ctx context.Context, fills []*Fill) {
	var replacing []*Fill
	var reads []*Request
	for _, f := range fills {
		isOlder := f.Version != 0 && f.Version < f.Request.Granted.version
		switch {
		case isOlder && f.Placeholder == 0:
			f.Err = ErrOlder
		case f.Placeholder != 0, !p.only && !f.LocalOnly:
			replacing = append(replacing, f)
			reads = append(reads, &Request{Physical: f.Request.Physical, Epoch: f.Request.Epoch})
		}
	}
	if len(reads) > 0 {
		p.Read(ctx, reads, ReadOptions{})
	}
	var swaps []*Swap
	for i, f := range replacing {
		r := reads[i]
		if !p.foundBy(r) || r.Origin() != f.Request.Granted.Origin {
			continue
		}
		swap := p.swapTo(r, f.Placeholder, f.TagNumber, f.Version)
		if f.Placeholder == 0 {
			swap.Fill = *f
			swap.Request = r
		}
		swaps = append(swaps, swap)
	}
	p.apply(ctx, swaps)
}

// HandOff omits the values that were loaded under a placeholder, because no process waits for them.
func (p *placeholders) HandOff(ctx context.Context, fills []*Fill) {
	fills = slices.DeleteFunc(slices.Clone(fills), (*Fill).hasPlaceholder)
	if len(fills) > 0 {
		p.Store.HandOff(ctx, fills)
	}
}

func (p *placeholders) KeepRenewed(ctx context.Context, held []HeldLease) *Renewal {
	return p.Store.KeepRenewed(ctx, withoutPlaceholders(held))
}

func (p *placeholders) Release(ctx context.Context, held []HeldLease) []HeldLease {
	return p.Store.Release(ctx, withoutPlaceholders(held))
}

func (p *placeholders) Abandon(ctx context.Context, held []HeldLease) {
	p.Store.Abandon(ctx, withoutPlaceholders(held))
}

func withoutPlaceholders(held []HeldLease) []HeldLease {
	isPlaceholder := func(h HeldLease) bool { return isPlaceholderToken(h.token) }
	if !slices.ContainsFunc(held, isPlaceholder) {
		return held
	}
	return slices.DeleteFunc(slices.Clone(held), isPlaceholder)
}

// redisStoreOf returns the store that holds the entries or placeholders of a cache in Redis.
func redisStoreOf(s Store) *redisStore {
	if p, ok := s.(*placeholders); ok {
		s = p.Store
	}
	return s.(*redisStore)
}
