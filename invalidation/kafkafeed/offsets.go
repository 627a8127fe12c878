package kafkafeed

import (
	"context"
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

// lag returns the age of the oldest record that the group has not committed, whichever instance should read it.
func (s *source) lag(committed kadm.OffsetResponses, ends kadm.ListedOffsets) time.Duration {
	return s.backlog.Observe(ends, func(sample kadm.ListedOffsets) bool {
		processed := true
		sample.Each(func(then kadm.ListedOffset) {
			at, known := committed.Lookup(then.Topic, then.Partition)
			now, _ := ends.Lookup(then.Topic, then.Partition)
			// An offset beyond the end is a gap that has yet to be invalidated.
			processed = processed && known && then.Offset <= at.At && at.At <= now.Offset
		})
		return processed
	})
}
