package kafkafeed

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/invalidation/feed"
)

// session is one membership of the group. Its steps are:
//
//	poll -> decode records -> invalidate -> commit offsets
//	once a second: check the topics -> close gaps -> measure the lag
type session struct {
	*source
	to         *feed.Sink
	life       context.Context // of the client; it ends closeTimeout after the session
	group      string
	client     *kgo.Client
	admin      *kadm.Client
	assignment *assignment
	decoder    *decoder
	followed   *topics

	refused  error // a broker's error for one partition
	groupLag time.Duration
	lagErr   error
}

// retryRefusedAfter is how long a session reads the other partitions if a broker refuses one. Some causes, such as a
// recreated topic, need a new client.
const retryRefusedAfter = 10 * time.Second

func (s *session) read(ctx context.Context) error {
	began := time.Now()
	if err := s.followed.check(ctx); err != nil {
		return err
	}
	s.logins.Accepted()
	var checked time.Time
	for s.refused == nil || time.Since(began) < retryRefusedAfter {
		records, err := s.poll(ctx)
		if err != nil {
			return err
		}
		lag, err := s.process(ctx, records)
		if err != nil {
			return err
		}
		if time.Since(checked) >= pollTimeout {
			if err := s.check(ctx); err != nil {
				return err
			}
			checked = time.Now()
		}
		s.to.Report(feed.Progress{Active: true, CaughtUp: s.backlog.CaughtUp(began), Lag: max(lag, s.groupLag), Findings: s.findings()})
	}
	return s.refused
}

// poll returns the next records, or none after pollTimeout. It records the errors that concern only one partition.
func (s *session) poll(ctx context.Context) ([]*kgo.Record, error) {
	waiting, cancel := context.WithTimeout(ctx, pollTimeout)
	fetches := s.client.PollRecords(waiting, maxRecords)
	cancel()
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	var failed error
	for _, e := range fetches.Errors() {
		err := explain(partitionError(e.Topic, e.Partition, e.Err))
		switch {
		case errors.Is(err, context.DeadlineExceeded), errors.Is(err, kerr.UnknownTopicOrPartition):
		case e.Topic == "":
			failed = explain(e.Err)
		case e.Partition < 0, errors.Is(err, feed.ErrSetup):
			failed = err
		case isGap(err):
			s.gaps[topicPartition{e.Topic, e.Partition}] = err
		default:
			s.refused = err
		}
	}
	return fetches.Records(), failed
}

// process invalidates the changes in records, and returns the age of the oldest.
func (s *session) process(ctx context.Context, records []*kgo.Record) (lag time.Duration, err error) {
	batch := s.to.Batch()
	var next offsets
	for _, record := range records {
		if !record.Attrs.IsControl() {
			lag = max(lag, time.Since(s.decoder.add(batch, record)))
		}
		if s.gaps[topicPartition{record.Topic, record.Partition}] == nil { // a commit would hide the gap from other instances
			next.set(record.Topic, record.Partition, kgo.EpochOffset{Epoch: record.LeaderEpoch, Offset: record.Offset + 1})
		}
	}
	return lag, s.invalidate(ctx, batch, next)
}

// invalidate invalidates a batch, and then commits the offsets.
func (s *session) invalidate(ctx context.Context, batch *feed.Batch, next offsets) error {
	bounded, stop := context.WithTimeout(ctx, redisTimeout)
	defer stop()
	if err := batch.Invalidate(bounded); err != nil {
		s.unconfirmed = batch
		return fmt.Errorf("leaving the partitions to other instances, because Redis did not confirm the invalidations: %w", err)
	}
	// The commit outlives ctx, so that a shutdown does not repeat finished work.
	commitCtx, cancel := context.WithTimeout(s.life, requestTimeout)
	defer cancel()
	return explain(commit(commitCtx, s.client, next))
}

// check does the periodic work. A partition whose end is unknown does not stop the others.
func (s *session) check(ctx context.Context) error {
	if err := s.followed.check(ctx); err != nil {
		return err
	}
	ends, err := listEnds(ctx, s.client, s.followed.led)
	s.lagErr = cmp.Or(s.followed.leaderless, explain(err))
	if err := s.closeGaps(ctx, ends); err != nil {
		return err
	}
	s.groupLag = 0
	if s.lagErr == nil {
		s.groupLag, s.lagErr = s.lag(ctx, ends)
	}
	return nil
}

func (s *session) findings() []cache.Finding {
	found := append(s.decoder.findings(), s.followed.findings()...)
	report := func(what, do string) {
		found = append(found, cache.Finding{Severity: cache.SeverityError, What: what, Why: "the feed may be missing changes", Do: do})
	}
	if s.lagErr != nil {
		report(fmt.Sprintf("the offsets of the group %s cannot be read: %v", s.group, s.lagErr), "check that every partition has a leader")
	}
	if s.refused != nil {
		report(fmt.Sprint("a broker has refused to send records: ", s.refused), "check the log of that partition's leader")
	}
	return found
}
