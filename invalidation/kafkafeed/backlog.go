package kafkafeed

import (
	"math"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// backlog detects when a session has invalidated all records that existed when its partitions were assigned.
// The last offsets of a partition may hold only control records, which are never delivered, so it also counts
// as caught up if no record older than the session has arrived for a while.
type backlog struct {
	began time.Time

	mu   sync.Mutex
	ends map[topicPartition]int64 // end offsets of unfinished partitions; nil before the first assignment; guarded by mu
	last time.Time                // the last assignment or old record; guarded by mu
}

type topicPartition struct {
	topic     string
	partition int32
}

// assigned registers partitions, possibly none, whose end offsets are not known yet.
func (b *backlog) assigned(partitions map[string][]int32) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.last = time.Now()
	if b.ends == nil {
		b.ends = make(map[topicPartition]int64)
	}
	for topic, all := range partitions {
		for _, partition := range all {
			b.ends[topicPartition{topic, partition}] = math.MaxInt64
		}
	}
}

// setRange records the start and end offsets of a partition.
func (b *backlog) setRange(at topicPartition, offset, end int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if offset >= end {
		delete(b.ends, at)
	} else {
		b.ends[at] = end
	}
}

// done records that a batch has been invalidated.
func (b *backlog) done(records []*kgo.Record) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, r := range records {
		at := topicPartition{r.Topic, r.Partition}
		if end, known := b.ends[at]; known && r.Offset+1 >= end {
			delete(b.ends, at)
		}
		if r.Timestamp.Before(b.began) {
			b.last = time.Now()
		}
	}
}

func (b *backlog) caughtUp() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.ends != nil && (len(b.ends) == 0 || time.Since(b.last) >= requestTimeout)
}
