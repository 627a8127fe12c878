package simulation

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/session"
	"github.com/go-nearside/nearside/internal/barrier"
)

// perform runs a step that is not a fault.
func (p *process) perform(s *step) {
	w, ctx := p.w, context.Background()
	var made []*invalidation
	switch s.mode {
	case consistent:
		ctx = cache.Consistent(ctx)
	case bypass:
		ctx = cache.Bypass(ctx)
	case underLock: // as in package lock
		ctx = barrier.With(ctx, time.Now().Add(-s.heldFor))
	case inSession:
		p.yield() // the token must not predate a pause, after which the call is recorded
		w.locked(func() { ctx = session.Resume(ctx, w.token) })
		defer w.locked(func() {
			w.token = max(w.token, session.Token(ctx))
			for _, inv := range made {
				inv.inSessionAt = w.now()
			}
		})
	}
	switch {
	case s.action == write:
		made = p.write(ctx, s)
	case s.action == transaction:
		made = p.transact(ctx, s)
	case s.action == warm:
		p.warm(ctx, s)
	case s.action == setMode:
		p.setMode(s)
	case s.action == scan:
		p.yield()
		_, _ = p.caches[rows].GetMany(ctx, w.config.allKeys())
	case s.action == tenantRead:
		p.readAsTenant(ctx, s)
	case s.action == forgetfulWrite:
		p.commit(s)
	case s.action == sweep:
		p.sweep(ctx, s)
	case s.action == extend:
		p.extendValue(ctx, s)
	case s.is(add, replace, take):
		made = p.changeValue(ctx, s)
	case s.is(set, setMany, update, invalidate, invalidateAll, invalidateTags):
		made = p.writeValues(ctx, s)
	default:
		p.read(ctx, s)
	}
	w.locked(func() { w.invalidations = append(w.invalidations, made...) })
}

// record runs one call of the library and adds it to the history.
func (p *process) record(ctx context.Context, c call, run func(context.Context, *call) error) *call {
	w := p.w
	p.yield()
	c.span, c.process = span{w.now(), everything}, p
	errorsBefore, breakerOpen := p.sample()
	c.breakerOpen, c.deletePending = breakerOpen, p.hasPendingDelete(c.cache)
	w.locked(func() { w.calls = append(w.calls, &c) })
	if c.timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, c.timeout)
		defer cancel()
	}
	err := run(context.WithValue(ctx, callKey{}, &c), &c)
	errorsAfter, breakerOpen := p.sample()
	deletePending := p.hasPendingDelete(c.cache)
	w.locked(func() {
		c.sawError = errorsAfter > errorsBefore
		c.breakerOpen, c.deletePending = c.breakerOpen || breakerOpen, c.deletePending || deletePending
		c.end, c.err, c.canceled = w.now(), err, c.timeout == 0 && ctx.Err() != nil
		for _, o := range c.written {
			if o.span, o.call = c.span, &c; errors.Is(err, cache.ErrUnknown) {
				o.end += inDoubt
			}
		}
	})
	return &c
}

func (p *process) read(ctx context.Context, s *step) *call {
	c := call{
		action: s.action, cache: s.cache, keys: s.keys, mode: s.mode, timeout: s.timeout, acquired: p.w.now() - s.heldFor,
		tracked: p.w.config.tracks(s.outer), direct: s.mode == inJob || s.enclosing != nil && s.enclosing.direct,
		background: s.outer != "" && (s.enclosing == nil || s.enclosing.background),
	}
	return p.record(ctx, c, func(ctx context.Context, c *call) error {
		from, r := p.caches[s.cache], result{key: s.keys[0]}
		switch key, spelled := r.key, p.spell(r.key)[0]; {
		case len(s.keys) > 1 || s.action == getMany:
			return p.readMany(ctx, c)
		case s.action == get:
			r.value, r.err = from.Get(ctx, spelled)
		case s.action == getCached:
			r.value, r.err = from.GetCached(ctx, spelled)
		case s.action == lookup:
			r.value, r.err = p.index.Get(ctx, p.indexKey(key))
		case s.action == fetch && s.cache == fetched && p.w.config.Deadlines && !p.w.config.DeadlineHook:
			r.value, r.err = from.FetchUntil(ctx, spelled, func(ctx context.Context) (value, time.Time, error) { return p.loadUntil(ctx, s.cache, key) })
		case s.action == fetch:
			r.value, r.err = from.Fetch(ctx, spelled, func(ctx context.Context) (value, error) { return p.loadOne(ctx, s.cache, key) })
		case s.action == getResult:
			full, err := from.GetResult(ctx, spelled)
			r.value, r.tier, r.stale, r.err = full.Value, full.Tier, full.Stale, err
		}
		c.results = []result{r}
		return r.err
	})
}

// readMany makes the batch form of a read.
func (p *process) readMany(ctx context.Context, c *call) (err error) {
	var found map[int]value
	keys := p.spell(c.keys...)
	switch c.action {
	case lookup:
		for i, email := range c.keys {
			keys[i] = p.indexKey(email)
		}
		found, err = p.index.GetMany(ctx, keys)
	case fetch:
		found, err = p.caches[c.cache].FetchMany(ctx, keys, func(ctx context.Context, keys []int) (map[int]value, error) { return p.load(ctx, c.cache, keys) })
	default:
		found, err = p.caches[c.cache].GetMany(ctx, keys)
	}
	failed, _ := errors.AsType[*cache.KeyErrors[int]](err)
	for i, key := range keys {
		v, ok := found[key]
		r := result{key: c.keys[i], value: v}
		if failed != nil && failed.ByKey[key] != nil {
			r.err = failed.ByKey[key]
		} else if !ok {
			r.err = errOmitted
		}
		c.results = append(c.results, r)
	}
	return err
}

// readOf returns the usual read of one key.
func readOf(name cacheName, key int, mode readMode) *step {
	s := &step{action: getResult, cache: name, keys: []int{key}, mode: mode}
	if name == fetched {
		s.action = fetch
	}
	return s
}

// invalidate calls Invalidate, InvalidateAll or InvalidateTags.
func (p *process) invalidate(ctx context.Context, c call) *call {
	return p.record(ctx, c, func(ctx context.Context, c *call) error {
		switch c.action {
		case invalidateAll:
			return p.caches[c.cache].InvalidateAll(ctx)
		case invalidateTags:
			return p.client.InvalidateTags(ctx, c.tags...)
		}
		return p.caches[c.cache].Invalidate(ctx, p.spell(c.keys...)...)
	})
}

// commit applies the change of a step. It reports false if the process was killed.
func (p *process) commit(s *step) (before, after row, ok bool) {
	w := p.w
	p.yield()
	w.locked(func() {
		if ok = !p.dead(); ok {
			before, after = w.db.commit(s, w.now())
			w.events = append(w.events, event{w.now(), p.name, fmt.Sprintf("commits row %d v%d: %s, email %d, group %d", after.id, after.version, s.change, after.email, after.group)})
		}
	})
	return before, after, ok
}

// update calls Update with a function that commits the step's change.
func (p *process) update(ctx context.Context, s *step, name cacheName) (c *call, before, after row, ok bool) {
	c = p.record(ctx, call{action: update, cache: name, keys: s.keys, timeout: s.timeout, inCallback: s.duration}, func(ctx context.Context, c *call) error {
		_, err := p.caches[name].Update(ctx, p.spell(s.keys...)[0], func(context.Context) (value, error) {
			time.Sleep(s.duration / 2)
			if before, after, ok = p.commit(s); !ok {
				return value{}, errDatabase
			}
			time.Sleep(s.duration / 2)
			return p.newValue(c, s.keys[0], func(o *origin) { o.setRow(after) }), nil
		})
		if cache.Committed(err) != ok { // no rule explains such an error
			return fmt.Errorf("the commit has succeeded: %t, but Committed disagrees about: %v", ok, err)
		}
		return err
	})
	return c, before, after, ok
}

// newValue returns a value for a call to write.
func (p *process) newValue(c *call, key int, fill func(*origin)) value {
	p.w.mu.Lock()
	defer p.w.mu.Unlock()
	o := p.newOrigin(c.cache, key, c)
	fill(o)
	c.written = append(c.written, o)
	return o.value
}

// affected returns the invalidations that a changed row needs, inner ones first, and the calls that make them.
func (c *config) affected(s *step, before, after row) (needed []*invalidation) {
	add := func(name cacheName, keys ...int) {
		inv := &invalidation{cache: name, keys: keys, row: after, call: &call{action: invalidate, cache: name, keys: keys, timeout: s.timeout}}
		if s.via == invalidateTags && (c.tagged(name) || name == pages) { // a page is only as fresh as its rows
			inv.tag = before.tag()
		}
		switch {
		case s.via == invalidateTags && c.tagged(name):
			inv.call = &call{action: invalidateTags, tags: []string{inv.tag}, timeout: s.timeout}
		case s.via == invalidateAll && name != tree:
			inv.call.action, inv.call.keys = invalidateAll, nil
		}
		if i := slices.IndexFunc(needed, func(inner *invalidation) bool { return inner.cache == innerCache(name) }); c.tracks(name) && i >= 0 {
			inv.follows = needed[i]
		}
		needed = append(needed, inv)
	}
	for _, name := range c.Caches {
		switch id := s.keys[0]; name {
		case rows, fetched:
			add(name, id)
		case pages:
			keys := []int{id, (id + c.Keys - 1) % c.Keys}
			for key := 1; c.PageOwners && key < c.Keys-1; key++ { // any page may contain the row
				keys = append(keys, (id+key)%c.Keys)
			}
			add(name, keys...)
		case tree:
			for _, key := range c.descendants(id) {
				add(name, key)
			}
		}
	}
	return needed
}

// write changes a row and then invalidates each cache, as the manual prescribes.
func (p *process) write(ctx context.Context, s *step) []*invalidation {
	var updated *call
	var before, after row
	var ok bool
	if first := p.w.config.Caches[0]; s.via == update && s.change != remove && first != tree {
		updated, before, after, ok = p.update(ctx, s, first)
	} else if before, after, ok = p.commit(s); ok {
		time.Sleep(s.duration)
	}
	if !ok {
		return nil
	}
	needed := p.w.config.affected(s, before, after)
	for i, inv := range needed {
		if i == 0 && updated != nil {
			inv.call = updated
		} else if inv.follows != nil {
			inv.call = inv.follows.call
		} else {
			inv.call = p.invalidate(ctx, *inv.call)
		}
	}
	return append(linkInner(needed), p.invalidateEmail(ctx, after)...)
}

// invalidateEmail tells an index that caches failed lookups about the email of a written row.
func (p *process) invalidateEmail(ctx context.Context, r row) []*invalidation {
	if p.w.config.IndexNegativeTTL == 0 || !r.owns(r.email) {
		return nil
	}
	keys := []int{r.email}
	c := p.record(ctx, call{action: invalidate, cache: index, keys: keys}, func(ctx context.Context, _ *call) error {
		return p.index.Invalidate(ctx, r.email, r.email+firstAlias)
	})
	return []*invalidation{{call: c, cache: index, keys: keys, row: r}}
}

// linkInner sets invalidation.inner.
func linkInner(all []*invalidation) []*invalidation {
	for i, outer := range all {
		for _, inner := range all[:i] {
			if (outer.cache == pages || outer.cache == tree) && inner.cache == innerCache(outer.cache) {
				outer.inner = append(outer.inner, inner.call)
			}
		}
	}
	return all
}

// transact is write inside InTx. It reads the row and invalidates before the commit, in any order. The cache tree
// is invalidated afterwards, because its keys need an order.
func (p *process) transact(ctx context.Context, s *step) []*invalidation {
	w, id := p.w, s.keys[0]
	txCtx, finish := cache.InTx(ctx)
	var read row
	w.locked(func() { read = w.db.row(id, w.now()) })
	collected := slices.DeleteFunc(w.config.affected(s, read, row{}), func(inv *invalidation) bool { return inv.cache == tree || inv.follows != nil })
	if s.reversed {
		slices.Reverse(collected)
	}
	tx := new(txState)
	for _, inv := range collected {
		c := *inv.call
		c.tx = tx
		if c.mode, c.timeout = inTx, 0; s.via != update || inv.cache == pages {
			p.invalidate(txCtx, c)
			continue
		}
		c.action = set
		p.record(txCtx, c, func(ctx context.Context, c *call) error {
			return p.caches[c.cache].Set(ctx, id, p.newValue(c, id, func(o *origin) { o.uncommitted = true }))
		})
	}
	p.read(txCtx, readOf(w.config.Caches[0], id, inTx))
	token := session.Token(txCtx)
	time.Sleep(s.duration)
	var after row
	var job sync.WaitGroup
	defer job.Wait()
	if s.change != rollback {
		_, after, _ = p.commit(s)
		if worker := w.process(s.jobProcess); s.mode == inSession && worker != nil {
			job.Go(func() { worker.runJob(token, after) })
			time.Sleep(s.duration) // other commit hooks
		}
	}
	tx.finish = p.record(ctx, call{action: finishTx}, func(context.Context, *call) error { return finish() })
	needed := w.config.affected(s, read, after) // after a rollback, no version is outdated
	for _, inv := range needed {
		if inv.cache != tree {
			inv.call = tx.finish
		} else if inv.follows != nil {
			inv.call = inv.follows.call
		} else {
			inv.call = p.invalidate(ctx, *inv.call)
		}
	}
	return append(linkInner(needed), p.invalidateEmail(ctx, after)...)
}

// runJob reads the row of a transaction from the outermost cache, as a job would that the commit has made visible.
func (p *process) runJob(token string, committed row) {
	name := p.w.config.Caches[min(1, len(p.w.config.Caches)-1)]
	p.yield() // a paused process does not call Resume, whose protection would expire meanwhile
	c := p.read(session.Resume(context.Background(), token), readOf(name, committed.id, inJob))
	p.w.locked(func() { c.mustSee = committed })
}

// warm stores a row that may have changed since it was read.
func (p *process) warm(ctx context.Context, s *step) {
	if len(s.keys) > 1 {
		p.addListed(ctx, s)
		return
	}
	var r row
	if p.w.query(ctx, p, s.keys[0], false, func(asOf time.Duration) { r = p.w.db.row(s.keys[0], asOf) }) != nil || !r.exists {
		return
	}
	if s.via == add {
		p.record(ctx, call{action: add, cache: rows, keys: s.keys}, func(ctx context.Context, c *call) (err error) {
			c.applied, err = p.caches[rows].Add(ctx, r.id, p.newValue(c, r.id, func(o *origin) { o.setRow(r) }))
			return err
		})
		return
	}
	p.record(ctx, call{action: set, cache: rows, keys: s.keys}, func(ctx context.Context, c *call) error {
		return p.caches[rows].Set(ctx, r.id, p.newValue(c, r.id, func(o *origin) { o.setRow(r) }))
	})
}

// addListed passes the rows of a list query to AddMany. That does not report which of them it has stored, so any may be.
func (p *process) addListed(ctx context.Context, s *step) {
	var listed []row
	err := p.w.query(ctx, p, s.keys[0], false, func(asOf time.Duration) {
		for _, key := range s.keys {
			listed = append(listed, p.w.db.row(key, asOf))
		}
	})
	if err != nil {
		return
	}
	p.record(ctx, call{action: add, cache: rows, keys: s.keys, applied: true}, func(ctx context.Context, c *call) error {
		all := map[int]value{}
		for _, r := range listed {
			if r.exists {
				all[r.id] = p.newValue(c, r.id, func(o *origin) { o.setRow(r) })
			}
		}
		return p.caches[rows].AddMany(ctx, all)
	})
}

func (p *process) sweep(ctx context.Context, s *step) {
	keys := make([]int, s.amount)
	for i := range keys {
		keys[i] = int(s.at) + i
	}
	p.invalidate(ctx, call{action: invalidate, cache: other, keys: keys})
}

func (c *config) allKeys() []int {
	keys := make([]int, c.Keys)
	for i := range keys {
		keys[i] = i
	}
	return keys
}
