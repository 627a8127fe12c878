package kafkafeed

import (
	"context"
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/go-nearside/nearside/invalidation/feed"
)

// assignment suspends the feed's caches without Redis unless this process reads all partitions.
type assignment struct {
	to *feed.Sink

	mu     sync.Mutex
	joined bool                    // guarded by mu
	mine   map[topicPartition]bool // guarded by mu
	all    []topicPartition        // guarded by mu
}

func newAssignment(to *feed.Sink) *assignment {
	return &assignment{to: to, mine: map[topicPartition]bool{}}
}

func (a *assignment) options() []kgo.Opt {
	return []kgo.Opt{kgo.OnPartitionsAssigned(a.add), kgo.OnPartitionsRevoked(a.remove), kgo.OnPartitionsLost(a.remove)}
}

// add is called at the end of each rebalance, even without new partitions.
func (a *assignment) add(_ context.Context, _ *kgo.Client, added map[string][]int32) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.joined = true
	for topic, partitions := range added {
		for _, partition := range partitions {
			a.to.Suspend() // another process may have read it until now
			a.mine[topicPartition{topic, partition}] = true
		}
	}
	a.applyLocked()
}

// remove leaves the decision to the next rebalance, because partitions are also lost while Kafka is down.
func (a *assignment) remove(_ context.Context, _ *kgo.Client, removed map[string][]int32) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.joined = false
	for topic, partitions := range removed {
		for _, partition := range partitions {
			delete(a.mine, topicPartition{topic, partition})
		}
	}
}

func (a *assignment) owns(partition topicPartition) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.mine[partition]
}

// setPartitions records the partitions that exist.
func (a *assignment) setPartitions(all []topicPartition) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.all = all
	if a.joined {
		a.applyLocked()
	}
}

func (a *assignment) applyLocked() {
	for _, partition := range a.all {
		if !a.mine[partition] {
			a.to.Suspend()
			return
		}
	}
	if len(a.all) > 0 {
		a.to.Resume()
	}
}
