package simulation

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/go-nearside/nearside/cache"
)

// callKey is the context key of the *call that started a load.
type callKey struct{}

// beginLoaderCall records a call of a loader until end is called.
func (p *process) beginLoaderCall(ctx context.Context) (lc *loaderCall, end func()) {
	w := p.w
	lc = &loaderCall{span: span{w.now(), everything}, process: p}
	lc.call, _ = ctx.Value(callKey{}).(*call)
	w.locked(func() { w.loaderCalls = append(w.loaderCalls, lc) })
	return lc, func() {
		p.sample()
		w.locked(func() { lc.end = w.now() })
	}
}

// newOrigin records an origin. It requires world.mu.
func (p *process) newOrigin(name cacheName, key int, cause *call) *origin {
	w := p.w
	o := &origin{span: span{w.now(), everything}, process: p, cache: name, key: key, call: cause}
	o.value = value{Key: key, Origin: firstOrigin + len(w.origins)}
	w.origins = append(w.origins, o)
	return o
}

// setRow makes a row the first part of an origin's value.
func (o *origin) setRow(r row) {
	if o.parts, o.absent = []part{{r, o}}, !r.exists; r.exists {
		o.value.Email, o.value.Group, o.value.Version = r.email, r.group, r.version
	}
}

// load is the batch loader of a cache.
func (p *process) load(ctx context.Context, name cacheName, keys []int) (found map[int]value, err error) {
	w := p.w
	if w.config.Tenants && name == rows {
		if tenant, ok := ctx.Value(tenantKey{}).(int); ok {
			return rowsOfTenant(tenant, keys), nil
		}
	}
	lc, end := p.beginLoaderCall(ctx)
	defer end()
	origins := make([]*origin, len(keys))
	w.locked(func() {
		for i, key := range keys {
			origins[i] = p.newOrigin(name, key, lc.call)
			origins[i].loaded = true
		}
	})
	defer w.locked(func() {
		for _, o := range origins {
			if o.end, o.failed = w.now(), err != nil; name == fetched && w.config.DeadlineHook && !o.absent {
				o.deadline = o.end + w.config.Policy.TTL/2
			}
		}
	})
	if name != pages {
		replica := w.config.Replica == alwaysReplica || w.config.Replica == unlessRecent && !cache.RecentlyInvalidated(ctx)
		err = w.query(ctx, p, keys[0], replica, func(asOf time.Duration) {
			for _, o := range origins {
				o.setRow(w.db.row(o.key, asOf))
				o.replica = replica
			}
		})
	}
	if err == nil {
		err = p.readParts(ctx, name, origins, lc.call)
	}
	if err == nil && name == pages && w.config.PageOwners && (lc.call == nil || !lc.call.bypasses()) {
		err = p.readOwner(ctx, origins[0], lc.call)
	}
	if err != nil {
		return nil, err
	}
	found = map[int]value{}
	for _, o := range origins {
		if !o.absent {
			found[o.key] = o.value
		} else if w.config.Loader == strictLoader && name == rows && len(keys) > 1 {
			return nil, cache.ErrNotFound
		}
	}
	return found, nil
}

func (p *process) loadOne(ctx context.Context, name cacheName, key int) (value, error) {
	found, err := p.load(ctx, name, []int{key})
	if _, ok := found[key]; !ok && err == nil {
		err = cache.ErrNotFound
	}
	return found[key], err
}

// loadUntil is loadOne for FetchUntil.
func (p *process) loadUntil(ctx context.Context, name cacheName, key int) (v value, deadline time.Time, err error) {
	if v, err = p.loadOne(ctx, name, key); err == nil {
		life := p.w.config.Policy.TTL / 2
		p.w.locked(func() { p.w.originOf(v).deadline, deadline = p.w.now()+life, time.Now().Add(life) })
	}
	return v, deadline, err
}

// readParts reads the cached rows from which pages and tree entries are built.
func (p *process) readParts(ctx context.Context, name cacheName, origins []*origin, cause *call) error {
	w, read := p.w, step{action: getMany, cache: rows, mode: nested, outer: name, enclosing: cause}
	needs := make([][]int, len(origins))
	for i, o := range origins {
		if name == pages {
			needs[i] = w.config.page(o.key)
		} else if name == tree && !o.absent && w.config.Parents[o.key] != noParent {
			read.cache, needs[i] = tree, w.config.Parents[o.key:o.key+1]
		}
	}
	if read.keys = slices.Compact(slices.Sorted(slices.Values(slices.Concat(needs...)))); len(read.keys) == 0 {
		return nil
	}
	if len(read.keys) == 1 {
		read.action = get
	}
	if cause != nil && cause.bypasses() {
		read.mode = bypass
	}
	results := p.read(ctx, &read).results
	w.mu.Lock()
	defer w.mu.Unlock()
	for i, o := range origins {
		for _, key := range needs[i] {
			switch r := results[slices.Index(read.keys, key)]; {
			case r.err == errOmitted || errors.Is(r.err, cache.ErrNotFound):
				// The nested read is checked on its own, so the most recent absence can be assumed.
				absence, _ := w.db.latest(key, w.now(), func(r row) bool { return !r.exists })
				miss := w.lastMiss(p, read.cache, key)
				o.parts, o.inner = append(o.parts, part{absence, miss}), append(o.inner, miss)
			case r.err != nil:
				return r.err
			case w.originOf(r.value) != nil:
				o.parts, o.inner = append(o.parts, w.originOf(r.value).parts...), append(o.inner, w.originOf(r.value))
			}
		}
	}
	return nil
}

// readOwner adds the row with an email to a page, if there is one.
func (p *process) readOwner(ctx context.Context, o *origin, cause *call) error {
	r := p.read(ctx, &step{action: lookup, cache: rows, keys: []int{o.key % emails}, mode: nested, outer: pages, enclosing: cause}).results[0]
	p.w.locked(func() {
		if owner := p.w.originOf(r.value); r.err == nil && owner != nil {
			o.parts, o.inner = append(o.parts, owner.parts...), append(o.inner, owner)
		}
	})
	if errors.Is(r.err, cache.ErrNotFound) || errors.Is(r.err, cache.ErrIndexMismatch) {
		return nil
	}
	return r.err
}

// lastMiss returns the latest load that found no row for a key, of those whose results a process can read.
func (w *world) lastMiss(p *process, name cacheName, key int) *origin {
	for _, o := range slices.Backward(w.origins) {
		readable := o.process == p || name != w.config.LocalOnly || w.config.Lossy // which keeps only values local
		if o.cache == name && o.key == key && o.absent && readable {
			return o
		}
	}
	return nil
}

// findByEmail is the query of the index. It reads the primary, as the manual requires.
func (p *process) findByEmail(ctx context.Context, email int) (id int, err error) {
	_, end := p.beginLoaderCall(ctx)
	defer end()
	var found bool
	email %= firstAlias
	err = p.w.query(ctx, p, email, false, func(asOf time.Duration) { id, found = p.w.db.owner(email, asOf) })
	if err == nil && !found {
		err = cache.ErrNotFound
	}
	return id, err
}
