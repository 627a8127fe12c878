package store

import (
	"context"
	"encoding/binary"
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
// Writes use the ordinary protocol, and so store a placeholder with a new origin.

// placeholders is a Store whose reads find placeholders, and whose readers' leases are placeholders.
type placeholders struct {
	Store
	ttl       time.Duration
	tagNumber func() uint64
}

// WithPlaceholders wraps a shared store. ttl must cover a load and the life of its value. tagNumber returns the
// latest tag invalidation that is known.
func WithPlaceholders(shared Store, ttl time.Duration, tagNumber func() uint64) Store {
	return &placeholders{shared, ttl, tagNumber}
}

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

func grantPlaceholder(origin, tagNumber uint64) Lookup {
	return Lookup{State: StateGranted, Granted: Grant{Token: placeholderToken(origin), Origin: origin, TagNumber: tagNumber}}
}

// Read is always final. Otherwise a placeholder would count as a miss while the server's time is unknown, and Lease
// would replace it.
func (p *placeholders) Read(ctx context.Context, requests []*Request, options ReadOptions) {
	options.Final = true
	p.Store.Read(ctx, requests, options)
}

func (p *placeholders) ReadOrLease(ctx context.Context, r *Request, _ bool) {
	p.Read(ctx, []*Request{r}, ReadOptions{})
}

// maxPlaceholderRounds allows for an invalidation between a read and its swap.
const maxPlaceholderRounds = 3

// Lease creates or extends the placeholders of readers. If another process does so first, its placeholder is used.
func (p *placeholders) Lease(ctx context.Context, mode LeaseMode, requests []*Request) {
	if mode == LeaseToWrite {
		p.Store.Lease(ctx, mode, requests)
		return
	}
	if mode == LeaseToRefresh {
		p.Read(ctx, requests, ReadOptions{})
	}
	for range maxPlaceholderRounds {
		var swaps []*Swap
		for _, r := range requests {
			switch {
			case r.State == StateFound || r.placeholder:
				swaps = append(swaps, p.swapTo(r, r.Origin(), r.frame.Tags))
			case r.State == StateMiss:
				swaps = append(swaps, p.swapTo(r, frame.NewOrigin(), p.tagNumber()))
			}
		}
		requests = p.apply(ctx, swaps)
		if len(requests) == 0 {
			return
		}
		p.Read(ctx, requests, ReadOptions{})
		for _, r := range requests {
			if r.State == StateFound {
				r.Lookup = grantPlaceholder(r.Origin(), r.frame.Tags)
			}
		}
	}
}

func (p *placeholders) swapTo(r *Request, origin, tagNumber uint64) *Swap {
	return &Swap{Loaded: true, forRead: true, Fill: Fill{Request: r, Entry: &local.Entry{Origin: origin}, TagNumber: tagNumber, TTL: p.ttl}}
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
			r.Lookup = grantPlaceholder(w.Entry.Origin, w.TagNumber)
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

// Fill accepts every loaded value, because only the process that has it can serve it. If Fill.Placeholder is set, the
// one under which the value was loaded is replaced, unless it is gone.
func (p *placeholders) Fill(ctx context.Context, fills []*Fill, done func(from, to int)) {
	if areWrites(fills) {
		for _, f := range fills {
			f.Version = 0 // the local tier compares versions
		}
		p.Store.Fill(ctx, fills, done)
		return
	}
	var replaced []*Fill
	var reads []*Request
	for _, f := range fills {
		if f.Placeholder != 0 {
			replaced = append(replaced, f)
			reads = append(reads, &Request{Physical: f.Request.Physical, Epoch: f.Request.Epoch})
		}
	}
	if len(reads) > 0 {
		p.Read(ctx, reads, ReadOptions{})
	}
	var swaps []*Swap
	for i, f := range replaced {
		if r := reads[i]; r.State == StateFound && r.Origin() == f.Request.Granted.Origin {
			swaps = append(swaps, p.swapTo(r, f.Placeholder, f.TagNumber))
		}
	}
	p.apply(ctx, swaps)
	done(0, len(fills))
}

// HandOff does nothing, because readers never wait for a placeholder.
func (p *placeholders) HandOff(context.Context, []*Fill) {}

func (p *placeholders) KeepRenewed(ctx context.Context, held []HeldLease) *Renewal {
	return p.Store.KeepRenewed(ctx, ofWriters(held))
}

func (p *placeholders) Release(ctx context.Context, held []HeldLease) []HeldLease {
	return p.Store.Release(ctx, ofWriters(held))
}

func (p *placeholders) Abandon(ctx context.Context, held []HeldLease) {
	p.Store.Abandon(ctx, ofWriters(held))
}

func ofWriters(held []HeldLease) []HeldLease {
	return slices.DeleteFunc(slices.Clone(held), func(h HeldLease) bool { return !h.token.IsWriter() })
}

// redisStoreOf returns the store that holds the entries or placeholders of a cache in Redis.
func redisStoreOf(s Store) *redisStore {
	if p, ok := s.(*placeholders); ok {
		s = p.Store
	}
	return s.(*redisStore)
}
