package kafkafeed

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/go-nearside/nearside/internal/errlist"
)

// offsets holds the next offset to read, by topic and partition.
type offsets map[string]map[int32]kgo.EpochOffset

func (o *offsets) set(topic string, partition int32, at kgo.EpochOffset) {
	if *o == nil {
		*o = make(offsets)
	}
	if (*o)[topic] == nil {
		(*o)[topic] = make(map[int32]kgo.EpochOffset)
	}
	(*o)[topic][partition] = at
}

func commit(ctx context.Context, client *kgo.Client, all offsets) (failed error) {
	if len(all) == 0 {
		return nil
	}
	client.CommitOffsetsSync(ctx, all, func(_ *kgo.Client, _ *kmsg.OffsetCommitRequest, response *kmsg.OffsetCommitResponse, err error) {
		failed = err
		if err != nil {
			return
		}
		for _, topic := range response.Topics {
			for _, partition := range topic.Partitions {
				failed = errlist.Join(failed, kerr.ErrorForCode(partition.ErrorCode))
			}
		}
	})
	return failed
}

// gaps holds the partitions that may have lost records, with the offsets at which they resume.
type gaps struct {
	mu   sync.Mutex
	from offsets // guarded by mu
}

func (g *gaps) take() offsets {
	g.mu.Lock()
	defer g.mu.Unlock()
	from := g.from
	g.from = nil
	return from
}

// find returns where to start reading newly assigned partitions. A committed offset that is
// missing, deleted or beyond the end of the log is a gap, and the partition is read from shortly
// before now.
func (g *gaps) find(ctx context.Context, admin *kadm.Client, committed map[string]map[int32]kgo.Offset) (map[string]map[int32]kgo.Offset, error) {
	if len(committed) == 0 { // the requests below would cover all topics
		return committed, nil
	}
	var topics []string
	for topic := range committed {
		topics = append(topics, topic)
	}
	first, err := admin.ListStartOffsets(ctx, topics...)
	if err != nil {
		return nil, err
	}
	recent, err := admin.ListOffsetsAfterMilli(ctx, time.Now().Add(-overlap).UnixMilli(), topics...)
	if err != nil {
		return nil, err
	}
	ends, err := admin.ListEndOffsets(ctx, topics...)
	if err := errors.Join(err, first.Error(), recent.Error(), ends.Error()); err != nil {
		return nil, err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	for topic, partitions := range committed {
		for partition, offset := range partitions {
			end, _ := ends.Lookup(topic, partition)
			start, known := first.Lookup(topic, partition)
			at := offset.EpochOffset().Offset
			deleted := known && at < start.Offset
			if at >= 0 && at <= end.Offset && !deleted {
				continue
			}
			from, _ := recent.Lookup(topic, partition)
			partitions[partition] = kgo.NewOffset().At(from.Offset)
			g.from.set(topic, partition, kgo.EpochOffset{Epoch: -1, Offset: from.Offset})
		}
	}
	return committed, nil
}

// lag returns the age of the oldest record that the group has not committed, whichever instance should read it.
func (s *source) lag(ctx context.Context, admin *kadm.Client, group string, topics []string) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, lagTimeout)
	defer cancel()
	committed, err := admin.FetchOffsets(ctx, group)
	if err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
		return 0, explain(err)
	}
	ends, err := admin.ListEndOffsets(ctx, topics...)
	if err := errors.Join(err, ends.Error()); err != nil {
		return 0, explain(err)
	}
	return s.backlog.Observe(ends, func(sample kadm.ListedOffsets) bool {
		processed := true
		sample.Each(func(then kadm.ListedOffset) {
			at, known := committed.Lookup(then.Topic, then.Partition)
			now, _ := ends.Lookup(then.Topic, then.Partition)
			// An offset beyond the end is a gap that has yet to be invalidated.
			processed = processed && known && then.Offset <= at.At && at.At <= now.Offset
		})
		return processed
	}), nil
}
