package kafkafeed

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/retry"
	"github.com/go-nearside/nearside/invalidation/feed"
)

// session is one membership of the group. Its steps are:
//
//	poll -> decode records -> invalidate -> commit offsets
//	between polls, once a second: take a survey -> close gaps -> measure the lag
type session struct {
	*source
	to         *feed.Sink
	life       context.Context // of the client; it ends closeTimeout after the session
	group      string
	client     *kgo.Client
	assignment *assignment
	decoder    *decoder
	followed   *topics

	began     time.Time
	skipped   map[topicPartition]kgo.EpochOffset // where the latest gap of a partition has ended, until it has a record
	refused   error                              // a broker's error for one partition
	surveyed  bool                               // a survey has listed the topics
	surveyErr error
	groupLag  time.Duration
	measured  time.Time     // the time of groupLag
	recordLag time.Duration // the age of the oldest change in the latest poll
}

const surveyEvery = time.Second

// retryRefusedAfter is how long a session reads the other partitions if a broker refuses one. Some causes, such as a
// recreated topic, need a new client.
const retryRefusedAfter = 10 * time.Second

func (s *session) read(ctx context.Context) error {
	s.began = time.Now()
	s.measured = s.began
	for s.refused == nil || time.Since(s.began) < retryRefusedAfter {
		var v survey
		names, discover := slices.Clone(s.followed.names), s.followed.needsDiscovery()
		if err := s.readWhile(ctx, func(ctx context.Context) { v = takeSurvey(ctx, s.client, s.group, names, discover) }); err != nil {
			return err
		}
		if v.all != nil && s.followed.discover(v.all) {
			continue
		}
		if err := s.apply(ctx, v); err != nil {
			return err
		}
		if err := s.readWhile(ctx, func(ctx context.Context) { retry.Sleep(ctx.Done(), surveyEvery) }); err != nil {
			return err
		}
	}
	return s.refused
}

// readWhile processes records until work returns.
func (s *session) readWhile(ctx context.Context, work func(context.Context)) error {
	working, done := context.WithCancel(ctx)
	var worker sync.WaitGroup
	defer worker.Wait()
	defer done()
	worker.Go(func() {
		defer done()
		work(working)
	})
	for working.Err() == nil {
		s.report()
		records, err := s.poll(working)
		if err := cmp.Or(ctx.Err(), err); err != nil {
			return err
		}
		if err := s.process(ctx, records); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// poll returns the next records, or none after pollTimeout. It records the errors that concern only one partition.
func (s *session) poll(ctx context.Context) ([]*kgo.Record, error) {
	waiting, cancel := context.WithTimeout(ctx, pollTimeout)
	fetches := s.client.PollRecords(waiting, maxRecords)
	cancel()
	var failed error
	for _, e := range fetches.Errors() {
		err := explain(partitionError(e.Topic, e.Partition, e.Err))
		switch {
		case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled), errors.Is(err, kerr.UnknownTopicOrPartition):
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

// process invalidates the changes in records.
func (s *session) process(ctx context.Context, records []*kgo.Record) error {
	s.recordLag = 0
	batch := s.to.Batch()
	var next offsets
	for _, record := range records {
		if !record.Attrs.IsControl() {
			s.recordLag = max(s.recordLag, time.Since(s.decoder.add(batch, record)))
		}
		partition := topicPartition{record.Topic, record.Partition}
		delete(s.skipped, partition)
		if s.gaps[partition] == nil { // a commit would hide the gap from other instances
			next.set(record.Topic, record.Partition, kgo.EpochOffset{Epoch: record.LeaderEpoch, Offset: record.Offset + 1})
		}
	}
	return s.invalidate(ctx, batch, next)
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

// apply acts on a survey. A broker that does not reply, or a partition whose end is unknown, does not stop the others.
func (s *session) apply(ctx context.Context, v survey) error {
	s.surveyErr = explain(cmp.Or(v.topicsErr, v.offsetsErr))
	if errors.Is(v.topicsErr, context.DeadlineExceeded) && s.surveyed {
		return nil
	}
	if v.topicsErr != nil {
		return s.surveyErr
	}
	s.logins.Accepted()
	if err := s.followed.update(v.topics); err != nil {
		return err
	}
	if err := s.closeGaps(ctx, v.ends); err != nil {
		return err
	}
	if v.offsetsErr == nil {
		s.groupLag = s.lag(v.committed, v.ends)
		s.measured = time.Now()
	}
	s.surveyed = true
	return nil
}

// report waits for the first survey and a moment for the group, because Run returns only the setup errors before it.
func (s *session) report() {
	if !s.surveyed || time.Since(s.began) < surveyEvery {
		return
	}
	lag := s.groupLag
	if age := time.Since(s.measured); age > lagTimeout { // a partition may not have been read since
		lag += age
	}
	s.to.Report(feed.Progress{Active: true, CaughtUp: s.backlog.CaughtUp(s.began), Lag: max(lag, s.recordLag), Findings: s.findings()})
}

func (s *session) findings() []cache.Finding {
	found := append(s.decoder.findings(), s.followed.findings()...)
	report := func(what, do string) {
		found = append(found, cache.Finding{Severity: cache.SeverityError, What: what, Why: "the feed may be missing changes", Do: do})
	}
	if s.surveyErr != nil {
		report(fmt.Sprintf("the offsets of the group %s cannot be read: %v", s.group, s.surveyErr), "check that every partition has a leader, and that every broker replies")
	}
	if s.refused != nil {
		report(fmt.Sprint("a broker has refused to send records: ", s.refused), "check the log of that partition's leader")
	}
	return found
}
