package simulation

import (
	"context"
	"time"

	"github.com/go-nearside/nearside/cache"
)

// describeValue returns the argument of newValue for a step that writes to the cache values.
func (p *process) describeValue(s *step) func(*origin) {
	return func(o *origin) {
		if o.value.Group = s.group; s.life > 0 {
			o.deadline = p.w.now() + s.life
		}
	}
}

// passesDeadline reports whether a step calls the form of its method that takes a deadline.
func (c *config) passesDeadline(s *step) bool { return s.life > 0 && !c.DeadlineHook }

// expiresAt is Hooks.ExpiresAt.
func (w *world) expiresAt(_ int, v value) (deadline time.Time) {
	w.locked(func() {
		if o := w.originOf(v); o != nil && o.deadline != 0 {
			deadline = w.began.Add(o.deadline)
		}
	})
	return deadline
}

// writeValues sets or invalidates keys of the cache values.
func (p *process) writeValues(ctx context.Context, s *step) []*invalidation {
	into, c := p.caches[values], call{action: s.action, cache: values, keys: s.keys, timeout: s.timeout}
	inv := &invalidation{cache: values, keys: s.keys}
	newValue := func(c *call, key int) value { return p.newValue(c, key, p.describeValue(s)) }
	switch s.action {
	case set:
		inv.call = p.record(ctx, c, func(ctx context.Context, c *call) error {
			if p.w.config.passesDeadline(s) {
				return into.SetUntil(ctx, s.keys[0], newValue(c, s.keys[0]), time.Now().Add(s.life))
			}
			return into.Set(ctx, s.keys[0], newValue(c, s.keys[0]))
		})
	case setMany:
		inv.call = p.record(ctx, c, func(ctx context.Context, c *call) error {
			all := map[int]value{}
			for _, key := range s.keys {
				all[key] = newValue(c, key)
			}
			return into.SetMany(ctx, all)
		})
	case update:
		c.inCallback = s.duration
		inv.call = p.record(ctx, c, func(ctx context.Context, c *call) error {
			_, err := into.Update(ctx, s.keys[0], func(context.Context) (value, error) {
				time.Sleep(s.duration)
				return newValue(c, s.keys[0]), nil
			})
			return err
		})
	case invalidateTags:
		inv.tag = tagOf(values, s.group)
		c.cache, c.tags = "", []string{inv.tag}
		fallthrough
	case invalidateAll:
		c.keys, inv.keys = nil, p.w.config.allKeys()
		fallthrough
	default:
		inv.call = p.invalidate(ctx, c)
	}
	return []*invalidation{inv}
}

// changeValue calls Add, Replace or Take. One that is applied outdates the earlier values like a Set.
func (p *process) changeValue(ctx context.Context, s *step) []*invalidation {
	into, key := p.caches[values], s.keys[0]
	c := p.record(ctx, call{action: s.action, cache: values, keys: s.keys, mode: consistent, timeout: s.timeout}, func(ctx context.Context, c *call) (err error) {
		if s.action == take {
			v, err := into.Take(ctx, key)
			if c.applied = err == nil; err != nil && err != cache.ErrNotCached {
				return err
			}
			c.results = []result{{key: key, value: v, err: err}}
			return nil
		}
		switch v, deadline := p.newValue(c, key, p.describeValue(s)), time.Now().Add(s.life); {
		case s.action == add && p.w.config.passesDeadline(s):
			c.applied, err = into.AddUntil(ctx, key, v, deadline)
		case s.action == add:
			c.applied, err = into.Add(ctx, key, v)
		case p.w.config.passesDeadline(s):
			c.applied, err = into.ReplaceUntil(ctx, key, v, deadline)
		default:
			c.applied, err = into.Replace(ctx, key, v)
		}
		return err
	})
	if !c.applied {
		return nil
	}
	return []*invalidation{{call: c, cache: values, keys: s.keys}}
}

// extendValue calls Extend, which outdates no value.
func (p *process) extendValue(ctx context.Context, s *step) {
	p.record(ctx, call{action: extend, cache: values, keys: s.keys, mode: consistent, timeout: s.timeout}, func(ctx context.Context, c *call) (err error) {
		p.w.locked(func() { c.deadline = p.w.now() + s.life })
		c.applied, err = p.caches[values].Extend(ctx, s.keys[0], time.Now().Add(s.life))
		return err
	})
}
