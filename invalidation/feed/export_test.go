package feed

import "github.com/go-nearside/nearside/cache"

// CheckpointStats returns the statistics of the cache that holds the checkpoints in a client, which Client.Caches omits.
func (s *Sink) CheckpointStats(client *cache.Client) cache.Stats {
	return s.feed.checkpoints[client].cache.Stats()
}
