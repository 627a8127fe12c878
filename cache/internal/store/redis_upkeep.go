package store

import (
	"context"
	"slices"
	"sync"

	"github.com/go-nearside/nearside/internal/transport"
)

// Upkeep consists of rare writes that no call waits for. They are queued and sent later, so that they take no connection
// from the first reads. The queue has at most one command per key.

// UpkeepKind is the purpose of a queued command.
type UpkeepKind uint8

const (
	UpkeepPersist UpkeepKind = iota // removes the TTL of an epoch, which a later process would do too
	UpkeepToken                     // see historyWriter.recordLater
)

// upkeep is what is queued for a key.
type upkeep struct {
	kind    UpkeepKind
	command func(ctx context.Context) *transport.Command
}

// UpkeepLeft returns the number of queued commands of each kind that has any.
func (r *Redis) UpkeepLeft() map[UpkeepKind]int {
	left := map[UpkeepKind]int{}
	for _, queued := range r.upkeep.Range {
		left[queued.(upkeep).kind]++
	}
	return left
}

// SendUpkeep sends the queued commands, concurrently to the nodes of a cluster. It leaves those that fail to the next
// call, except for the removal of a TTL that the ACL denies. Its calls must not overlap.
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
		case taken[i].kind != UpkeepPersist:
			r.CountError(err, commands[i].Label())
			r.upkeep.LoadOrStore(key, taken[i])
		case transport.Classify(err) != transport.Denied:
			r.upkeep.LoadOrStore(key, taken[i])
		}
	}
	return tripErr == nil
}
