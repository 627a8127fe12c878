package cache

import "context"

// upkeep sends the writes that no call waits for. It records each loader that has returned data; see canReload.
func (c *clientState) upkeep() {
	for _, cache := range c.members() {
		mayLookLikeStub := cache.Kind.StoresWrites && !cache.hasSource.Load()
		if mayLookLikeStub && cache.LoaderWorks() {
			cache.recordSource()
		}
	}
	c.redis.SendUpkeep(context.Background())
}

func (c *core) recordSource() {
	already := c.sourceRecorded.Swap(true)
	if !already {
		c.client.redis.RecordSource(c.Keys.Layout)
	}
}

// repeatUpkeep queues the writes of a cache again, because Redis may have lost them.
func (c *core) repeatUpkeep() {
	c.sourceRecorded.Store(false)
	if c.Tiers.Validity.Epochs.Seen() != 0 {
		c.client.redis.PersistEpoch(c.Keys.Layout)
	}
}
