package store

import (
	"context"
	"slices"
	"sync"

	"github.com/go-nearside/nearside/internal/transport"
)

// Upkeep consists of rare writes that no call waits for: the removal of an epoch's TTL, a discard, and a token that has failed.
// They are queued and sent later, so that they take no connection from the first reads. The queue has at most one command per key.

// upkeep is what is queued for a key.
type upkeep struct {
	command  func(ctx context.Context) *transport.Command
	discards bool // old entries are served without it, so Close must report its loss
}

// noteEpoch calls persistEpoch for an epoch that was just read, unless that is the previous one.
func (s *redisStore) noteEpoch(epoch uint64) {
	previous := s.notedEpoch.Swap(epoch)
	if previous != epoch {
		s.persistEpoch()
	}
}

// persistEpoch queues the removal of the epoch's TTL, whose expiry would invalidate values that may be the only copies.
// v0.6.0 creates epochs with one, also during a rolling deployment, but never adds it to a key that has none.
// lua/epoch_copy.lua does the same for the copies.
func (s *redisStore) persistEpoch() {
	key := s.EpochKey
	command := func(ctx context.Context) *transport.Command { return persistScript.Command(ctx, key) }
	s.redis.upkeep.Store(key, upkeep{command: command})
}

func (s *redisStore) RepeatUpkeep(discard bool) {
	if s.notedEpoch.Load() != 0 {
		s.persistEpoch()
	}
	if discard {
		s.queueDiscard()
	}
}

// UpkeepLeft returns the number of queued commands, and how many of them record a discard.
func (r *Redis) UpkeepLeft() (all, discards int) {
	for _, queued := range r.upkeep.Range {
		all++
		if queued.(upkeep).discards {
			discards++
		}
	}
	return all, discards
}

// SendUpkeep sends the queued commands, concurrently to the nodes of a cluster. It leaves those that fail to the next
// call, but of those that the ACL denies only the discards. Its calls must not overlap.
func (r *Redis) SendUpkeep(ctx context.Context) {
	byNode := map[string][]string{}
	for key := range r.upkeep.Range {
		node := r.Write.NodeOf(ctx, key.(string))
		byNode[node] = append(byNode[node], key.(string))
	}

	var nodes sync.WaitGroup
	for _, keys := range byNode {
		nodes.Go(func() {
			for batch := range slices.Chunk(keys, upkeepBatch) {
				if answered := r.sendUpkeepBatch(ctx, batch); !answered {
					return
				}
			}
		})
	}
	nodes.Wait()
}

// upkeepBatch is the number of commands in one round trip.
const upkeepBatch = 200

// sendUpkeepBatch makes one round trip to the node of some keys.
func (r *Redis) sendUpkeepBatch(ctx context.Context, keys []string) (answered bool) {
	taken := make([]upkeep, len(keys))
	commands := make([]*transport.Command, len(keys))
	for i, key := range keys {
		queued, _ := r.upkeep.LoadAndDelete(key) // first, because the key may be queued again meanwhile
		taken[i] = queued.(upkeep)
		commands[i] = taken[i].command(ctx)
	}

	tripErr := r.Write.DoAside(ctx, r.Write.Budget(), commands...)
	for i, key := range keys {
		err := resultOf(commands[i], tripErr)
		switch {
		case err == nil:
		case taken[i].discards:
			r.CountError(err, commands[i].Label())
			r.upkeep.LoadOrStore(key, taken[i])
		case transport.Classify(err) != transport.Denied:
			r.upkeep.LoadOrStore(key, taken[i])
		}
	}
	return tripErr == nil
}
