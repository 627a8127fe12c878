package cache

import "github.com/go-nearside/nearside/cache/internal/testhook"

func init() {
	testhook.OfClient = func(client any) testhook.Client { return stateOf(client.(*Client)).inside() }
	testhook.OfCache = func(cache any) any { return implementationOf(cache).(interface{ inside() any }).inside() }
}

func (c *clientState) inside() testhook.Client {
	return testhook.Client{
		Runtime: c.rt, Redis: c.redis, Marks: c.repairer.Marks, Repairs: &c.repairer.Work, Deletes: &c.deletes, Members: &c.mu,
		Poll: c.poll, MarkUnverified: c.markUnverified, CompleteDiscards: c.repairer.CompleteDiscards,
	}
}

func (c *typedCache[K, V]) inside() any {
	return testhook.Cache[K]{Engine: c.core.Engine, Layout: c.core.Keys.Layout, Keys: c.keyed.keys, Loader: c.loader}
}
