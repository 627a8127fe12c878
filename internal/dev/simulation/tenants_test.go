package simulation

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"
)

// tenantKey is the context key of a tenant, which no process declares. The rows of a tenant have its number in place of an origin,
// so the checker rejects one that reaches any other read.
type tenantKey struct{}

// addTenants makes a tenant repeat some reads of the cache rows, at about the same time.
func (g *generator) addTenants() {
	g.config.Tenants = slices.Contains(g.config.Caches, rows) && g.chance(0.25)
	if !g.config.Tenants {
		return
	}
	for _, s := range g.steps {
		if s.cache == rows && s.is(get, getResult, getMany) && g.chance(0.15) {
			at := max(0, s.at+pick[time.Duration](g, -1, 1)*g.between(time.Microsecond, g.config.MaxQuery))
			g.steps = append(g.steps, step{at: at, action: tenantRead, process: g.process(), cache: rows, keys: s.keys, mode: pick(g, ordinary, consistent)})
		}
	}
	slices.SortStableFunc(g.steps, func(a, b step) int { return cmp.Compare(a.at, b.at) })
}

func rowsOfTenant(tenant int, keys []int) map[int]value {
	found := map[int]value{}
	for _, key := range keys {
		found[key] = value{Key: key, Origin: tenant}
	}
	return found
}

// readAsTenant checks that a tenant gets no row that was loaded for anyone else.
func (p *process) readAsTenant(ctx context.Context, s *step) {
	w := p.w
	p.yield()
	began := w.now()
	tenant := 1 + int(s.at%1000)
	found, err := p.caches[rows].GetMany(context.WithValue(ctx, tenantKey{}, tenant), s.keys)
	w.locked(func() {
		for _, key := range s.keys {
			v, ok := found[key]
			o := w.originOf(v)
			written := o != nil && !o.loaded // by a process whose loader may not have run yet
			if failed := !ok && err != nil; failed || written || v.Origin == tenant {
				continue
			}
			w.leftovers = append(w.leftovers, violation{"Right", span{began, w.now()}, fmt.Sprintf("%s: tenant %d got %+v for key %d", p.name, tenant, v, key)})
		}
	})
}
