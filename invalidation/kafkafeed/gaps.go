package kafkafeed

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// gaps holds the partitions that cannot continue at their offset, with the cause. It outlives a session, because a
// log that has lost records may have grown past the offset again by the next one.
type gaps map[topicPartition]error

// isGap reports whether the error of a partition means that some of its records cannot be read. The client's own errors
// all do: the group has no offset, the broker has lost records, or a batch is damaged or too large.
func isGap(err error) bool {
	code, fromBroker := errors.AsType[*kerr.Error](err)
	return !fromBroker || code == kerr.OffsetOutOfRange || code == kerr.CorruptMessage
}

// closeGaps moves this process's partitions with a gap to their end, and invalidates everything. That covers all earlier
// records, because the ends were listed before it.
func (s *session) closeGaps(ctx context.Context, ends kadm.ListedOffsets) error {
	var next offsets
	batch := s.to.Batch()
	for p, cause := range s.gaps {
		end, known := ends.Lookup(p.topic, p.partition)
		if !known || !s.assignment.owns(p) {
			continue
		}
		at := kgo.EpochOffset{Epoch: end.LeaderEpoch, Offset: end.Offset}
		if last, repeated := s.skipped[p]; !repeated || last != at { // otherwise it has no new records
			batch.All("the group is new, or records are lost or unreadable: " + cause.Error())
		}
		s.skipped[p] = at
		next.set(p.topic, p.partition, at)
		delete(s.gaps, p)
	}
	s.client.SetOffsets(next)
	return s.invalidate(ctx, batch, next)
}
