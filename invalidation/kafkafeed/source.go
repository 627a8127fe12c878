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

	"github.com/go-nearside/nearside/internal/feedhook"
	"github.com/go-nearside/nearside/internal/login"
	"github.com/go-nearside/nearside/invalidation/feed"
)

// source consumes the topics. Each error starts a new session, with a new client.
type source struct {
	options []kgo.Opt
	topics  []string
	group   string
	formats formats
	origin  feedhook.Origin

	unconfirmed *feed.Batch // left by the previous session
	gaps        gaps
	backlog     feed.Backlog[kadm.ListedOffsets]
	logins      login.Gate
}

const (
	pollTimeout    = time.Second
	requestTimeout = 10 * time.Second // for a request to the brokers
	lagTimeout     = 3 * time.Second  // for reading the offsets
	closeTimeout   = 2 * time.Second  // for the last commit, and for leaving the group
	maxRecords     = 5000             // per batch

	// These timeouts make another instance pick up a partition within 15 seconds.
	sessionTimeout = 8 * time.Second // brokers require at least 6 by default
	metadataMaxAge = 5 * time.Second
	redisTimeout   = 5 * time.Second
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

	ctx, end := context.WithCancel(ctx)
	defer end()
	life, abort := context.WithCancel(context.WithoutCancel(ctx))
	defer abort()
	context.AfterFunc(ctx, func() { time.AfterFunc(closeTimeout, abort) })

	run := &session{source: s, to: to, life: life, group: to.Group(s.group), assignment: newAssignment(to), skipped: map[topicPartition]kgo.EpochOffset{}, decoder: newDecoder(to.Tables(), s.formats)}
	client, err := kgo.NewClient(slices.Concat(s.options, run.assignment.options(), []kgo.Opt{
		kgo.WithContext(life), kgo.ConsumerGroup(run.group), kgo.ConsumeTopics(s.topics...), kgo.DisableAutoCommit(),
		kgo.ConsumeStartOffset(kgo.NewOffset().AtCommitted()), kgo.ConsumeResetOffset(kgo.NoResetOffset()), // polls then report gaps
		kgo.KeepControlRecords(), // so that the committed offset reaches the end of a partition
	})...)
	if err != nil {
		return err
	}
	defer client.Close()
	defer end() // starts the timeout for Close
	run.client = client
	run.followed = &topics{client: client, matcher: &run.decoder.matcher, assignment: run.assignment, configured: s.topics, names: slices.Clone(s.topics)}
	return run.read(ctx)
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
		{kerr.InvalidSessionTimeout, "pass a kgo.SessionTimeout that the brokers allow in Config.Options"},
		{kerr.InconsistentGroupProtocol, "give all instances the same kgo.Balancers in Config.Options"},
	} {
		if errors.Is(err, known.is) {
			return fmt.Errorf("%w: %s: %w", feed.ErrSetup, known.do, err)
		}
	}
	return err
}
