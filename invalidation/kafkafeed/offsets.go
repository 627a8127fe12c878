package kafkafeed

import (
	"context"
	"errors"
	"fmt"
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

// listEnds returns the end offsets of partitions. After an error, it also returns those that are known. The method
// of kadm would wait for every partition of a topic, also for one without a leader.
func listEnds(ctx context.Context, client *kgo.Client, partitions []topicPartition) (ends kadm.ListedOffsets, failed error) {
	byTopic := map[string][]kmsg.ListOffsetsRequestTopicPartition{}
	for _, p := range partitions {
		const latest, anyEpoch = -1, -1
		byTopic[p.topic] = append(byTopic[p.topic], kmsg.ListOffsetsRequestTopicPartition{Partition: p.partition, Timestamp: latest, CurrentLeaderEpoch: anyEpoch})
	}
	request := kmsg.NewPtrListOffsetsRequest()
	ends = kadm.ListedOffsets{}
	for topic, partitions := range byTopic {
		request.Topics = append(request.Topics, kmsg.ListOffsetsRequestTopic{Topic: topic, Partitions: partitions})
		ends[topic] = map[int32]kadm.ListedOffset{}
	}
	ctx, cancel := context.WithTimeout(ctx, lagTimeout)
	defer cancel()
	for _, shard := range client.RequestSharded(ctx, request) {
		if shard.Err != nil {
			failed = shard.Err
			continue
		}
		for _, topic := range shard.Resp.(*kmsg.ListOffsetsResponse).Topics {
			for _, p := range topic.Partitions {
				if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
					failed = partitionError(topic.Topic, p.Partition, err)
				} else if ends[topic.Topic] != nil {
					ends[topic.Topic][p.Partition] = kadm.ListedOffset{Topic: topic.Topic, Partition: p.Partition, Offset: p.Offset, LeaderEpoch: p.LeaderEpoch}
				}
			}
		}
	}
	return ends, failed
}

func partitionError(topic string, partition int32, err error) error {
	return fmt.Errorf("partition %d of %s: %w", partition, topic, err)
}

// lag returns the age of the oldest record that the group has not committed, whichever instance should read it.
func (s *session) lag(ctx context.Context, ends kadm.ListedOffsets) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, lagTimeout)
	defer cancel()
	committed, err := s.admin.FetchOffsets(ctx, s.group)
	if err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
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
