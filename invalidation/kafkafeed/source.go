package kafkafeed

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/feedhook"
	"github.com/go-nearside/nearside/internal/login"
	"github.com/go-nearside/nearside/invalidation/feed"
)

// source consumes the topics. Each error starts a new session:
//
//	assign partitions -> detect gaps -> decode records -> invalidate -> commit offsets
type source struct {
	options []kgo.Opt
	topics  []string
	group   string
	formats formats
	origin  feedhook.Origin

	unconfirmed *feed.Batch // left by the previous session
	backlog     feed.Backlog[kadm.ListedOffsets]
	logins      login.Gate
}

const (
	pollTimeout    = time.Second
	requestTimeout = 10 * time.Second // for a request to the brokers
	lagTimeout     = 3 * time.Second  // for reading the offsets, which delays the next poll
	maxRecords     = 5000             // per batch

	// These timeouts make another instance pick up a partition within 15 seconds.
	sessionTimeout = 8 * time.Second // brokers require at least 6 by default
	metadataMaxAge = 5 * time.Second
	redisTimeout   = 5 * time.Second

	// overlap is how far before a gap a partition is reread, to allow for clock skew.
	overlap = time.Minute
)

// Origin implements feedhook.Identified.
func (s *source) Origin() feedhook.Origin { return s.origin }

// Stream runs one session, unless a broker has recently refused the login.
func (s *source) Stream(ctx context.Context, to *feed.Sink) error {
	if err := s.logins.Check(login.Credentials{}); err != nil {
		return err
	}
	err := s.session(ctx, to)
	if errors.Is(err, kerr.SaslAuthenticationFailed) {
		return s.logins.Refused(login.Credentials{}, err)
	}
	return err
}

func (s *source) session(ctx context.Context, to *feed.Sink) error {
	for table := range s.formats.primaryKeys {
		if !slices.ContainsFunc(to.Tables(), func(rule string) bool { return tableOf(rule).table == table }) {
			return fmt.Errorf("%w: Config.PrimaryKeys lists %q, which is not among the tables of the rules, %q", feed.ErrSetup, table, to.Tables())
		}
	}
	if s.unconfirmed != nil { // stay out of the group until Redis is reachable
		if err := s.unconfirmed.Invalidate(ctx); err != nil {
			return err
		}
		s.unconfirmed = nil
	}
	gaps := new(gaps)
	began := time.Now()
	group := to.Group(s.group)
	assignment := newAssignment(to)
	var admin *kadm.Client
	made := make(chan bool) // closed once admin is set; callbacks can run before NewClient returns
	client, err := kgo.NewClient(slices.Concat([]kgo.Opt{
		kgo.ConsumerGroup(group), kgo.ConsumeTopics(s.topics...), kgo.DisableAutoCommit(), kgo.ConsumeResetOffset(kgo.NoResetOffset()),
		kgo.AdjustFetchOffsetsFn(func(ctx context.Context, committed map[string]map[int32]kgo.Offset) (map[string]map[int32]kgo.Offset, error) {
			<-made
			return gaps.find(ctx, admin, committed)
		}),
		kgo.KeepControlRecords(), // so that the committed offset reaches the end of a partition
	}, assignment.options(), s.options)...)
	if err != nil {
		return err
	}
	defer client.Close()
	admin = kadm.NewClient(client)
	close(made)
	decoder := newDecoder(to.Tables(), s.formats)
	topics := &topics{client: client, admin: admin, matcher: &decoder.matcher, assignment: assignment, configured: s.topics, names: slices.Clone(s.topics)}
	var checked time.Time
	var groupLag time.Duration
	var lagErr error
	if err := topics.check(ctx); err != nil {
		return err
	}
	s.logins.Accepted()
	for {
		records, err := poll(ctx, client)
		if _, truncated := errors.AsType[*kgo.ErrDataLoss](err); truncated || errors.Is(err, kerr.OffsetOutOfRange) {
			// The log may have grown past the offset again by the time the next session looks.
			s.unconfirmed = to.Batch()
			s.unconfirmed.All("the offset is outside the partition's log")
		}
		if err != nil {
			return err
		}
		batch := to.Batch()
		lag := time.Duration(0)
		for _, record := range records {
			if !record.Attrs.IsControl() {
				lag = max(lag, time.Since(decoder.add(batch, record)))
			}
		}
		if err := s.invalidate(ctx, client, gaps.take(), records, batch); err != nil {
			return err
		}
		if time.Since(checked) >= pollTimeout {
			if err := topics.check(ctx); err != nil {
				return err
			}
			groupLag, lagErr = s.lag(ctx, admin, group, topics.existing)
			checked = time.Now()
		}
		findings := append(decoder.findings(), topics.findings()...)
		if lagErr != nil { // the other partitions may still work
			findings = append(findings, cache.Finding{
				Severity: cache.SeverityError, What: fmt.Sprintf("the offsets of the group %s cannot be read: %v", group, lagErr),
				Why: "the feed may be missing changes", Do: "check that every partition has a leader",
			})
		}
		to.Report(feed.Progress{Active: true, CaughtUp: s.backlog.CaughtUp(began), Lag: max(lag, groupLag), Findings: findings})
	}
}

// poll returns the next records, or none after pollTimeout.
func poll(ctx context.Context, client *kgo.Client) ([]*kgo.Record, error) {
	waiting, cancel := context.WithTimeout(ctx, pollTimeout)
	fetches := client.PollRecords(waiting, maxRecords)
	cancel()
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	for _, e := range fetches.Errors() {
		if !errors.Is(e.Err, context.DeadlineExceeded) && !errors.Is(e.Err, kerr.UnknownTopicOrPartition) {
			return nil, explain(fmt.Errorf("partition %d of %s: %w", e.Partition, e.Topic, e.Err))
		}
	}
	return fetches.Records(), nil
}

// invalidate invalidates a batch, or everything after a gap, and then commits the offsets.
func (s *source) invalidate(ctx context.Context, client *kgo.Client, found offsets, records []*kgo.Record, batch *feed.Batch) error {
	if len(found) > 0 {
		batch.All("the group is new, or Kafka has deleted records that were not read")
	}
	bounded, stop := context.WithTimeout(ctx, redisTimeout)
	defer stop()
	if err := batch.Invalidate(bounded); err != nil {
		s.unconfirmed = batch
		return fmt.Errorf("leaving the partitions to other instances, because Redis did not confirm the invalidations: %w", err)
	}
	for _, record := range records {
		found.set(record.Topic, record.Partition, kgo.EpochOffset{Epoch: record.LeaderEpoch, Offset: record.Offset + 1})
	}
	// The commit outlives ctx, so that a shutdown does not repeat finished work.
	commitCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), requestTimeout)
	defer cancel()
	return explain(commit(commitCtx, client, found))
}

// explain turns an error that needs an operator into a setup error with advice.
func explain(err error) error {
	for _, known := range []struct {
		is error
		do string
	}{
		{kerr.TopicAuthorizationFailed, "grant the user Read and Describe on the topics"},
		{kerr.GroupAuthorizationFailed, "grant the user Read on groups with the prefix Config.Group"},
		{kerr.SaslAuthenticationFailed, "check the user and password in Config.Options"},
	} {
		if errors.Is(err, known.is) {
			return fmt.Errorf("%w: %s: %w", feed.ErrSetup, known.do, err)
		}
	}
	return err
}
