package streamfeed

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/feedhook"
	"github.com/go-nearside/nearside/internal/login"
	"github.com/go-nearside/nearside/internal/option"
	"github.com/go-nearside/nearside/internal/retry"
	"github.com/go-nearside/nearside/internal/transport"
	"github.com/go-nearside/nearside/invalidation/feed"
	"github.com/go-nearside/nearside/metrics"
)

// Config configures a feed.
type Config struct {
	// Stream is the key of the stream. Required.
	Stream string

	// Group is the consumer group, shared by all instances of one service. Required.
	Group string

	// Telemetry receives metrics. Default: the global OpenTelemetry providers.
	Telemetry metrics.Providers

	// Logger receives outages and findings; see [feed.Config]. Default: slog.Default().
	Logger *slog.Logger
}

// New returns a feed that reads a Redis stream. The client may differ from the caches' client, and the
// caller remains responsible for closing it.
func New(rdb redis.UniversalClient, config Config) (*feed.Feed, error) {
	errs := []error{transport.Validate(rdb)}
	if config.Stream == "" {
		errs = append(errs, option.Refuse("Config.Stream", `""`, "the stream key is required"))
	}
	if config.Group == "" {
		errs = append(errs, option.Refuse("Config.Group", `""`, "name it after the service"))
	}
	if err := errors.Join(errs...); err != nil {
		return nil, fmt.Errorf("streamfeed: %w", err)
	}
	return feed.New(&source{rdb: rdb, stream: config.Stream, group: config.Group}, feed.Config{
		Name: config.Group, Telemetry: config.Telemetry, Logger: config.Logger,
	})
}

const (
	batchSize    = 1000                   // entries per round trip
	claimAfter   = 5 * time.Second        // when an unacknowledged entry is reclaimed
	blockTimeout = 500 * time.Millisecond // the longest wait for a new entry between reads
)

// Origin implements feedhook.Identified.
func (s *source) Origin() feedhook.Origin { return feedhook.Origin(s.stream) }

type source struct {
	rdb           redis.UniversalClient
	stream, group string
	peers         peers
	logins        login.Gate

	// Without INFO in scripts, the identity may be that of a proxy, so a reconnect counts as a gap.
	noScriptInfo, reconnected bool
}

// Stream reads the stream, unless Redis has recently refused the login.
func (s *source) Stream(ctx context.Context, to *feed.Sink) error {
	if err := s.logins.Check(login.Credentials{}); err != nil {
		return err
	}
	err := s.consume(ctx, to)
	if transport.Classify(err) == transport.Unauthenticated {
		return s.logins.Refused(login.Credentials{}, err)
	}
	return err
}

// consume reads entries, invalidates their rows and acknowledges them.
func (s *source) consume(ctx context.Context, to *feed.Sink) error {
	group := to.Group(s.group)
	defer func() { s.reconnected = true }()
	var began int64 // on the server's clock
	for ctx.Err() == nil {
		var r readResult
		err := s.call(ctx, func(ctx context.Context) (err error) { r, err = s.read(ctx, group); return err })
		if err != nil {
			return explain(err)
		}
		if began == 0 {
			began = r.time
			s.logins.Accepted()
		}
		s.peers.observe(to, &r)
		to.Report(feed.Progress{Active: true, CaughtUp: !r.gap && (r.oldest == 0 || r.oldest > began), Lag: r.lag()})
		batch := to.Batch()
		switch {
		case r.gap:
			batch.All("the stream may have lost entries, or is new")
			if err := batch.Invalidate(ctx); err != nil {
				return err
			}
			// Resume only after invalidating, so that the next process finds the same gap if this one dies.
			resume := func(ctx context.Context) error {
				return resumeScript.Run(ctx, s.rdb, []string{s.stream}, group, r.last, r.added, r.server).Err()
			}
			if err := s.call(ctx, resume); err != nil {
				return explain(err)
			}
			s.reconnected = false
		case len(r.entries) == 0:
			s.wait(ctx, group)
		default:
			for _, e := range r.entries {
				e.addTo(batch)
			}
			if err := batch.Invalidate(ctx); err != nil {
				return err
			}
			ackCtx := context.WithoutCancel(ctx) // so that the next reader does not repeat finished work
			if err := s.call(ackCtx, func(ctx context.Context) error { return s.rdb.XAck(ctx, s.stream, group, r.ids()...).Err() }); err != nil {
				return explain(err)
			}
		}
	}
	return ctx.Err()
}

// wait blocks until there is a new entry or blockTimeout passes. It leaves errors for the next read to
// report.
func (s *source) wait(ctx context.Context, group string) {
	// The pipeline only builds the command, with its read timeout and key position.
	var cmd redis.Cmder = s.rdb.Pipeline().XReadGroup(ctx, &redis.XReadGroupArgs{
		Group: group + ":wake", Consumer: "all", Streams: []string{s.stream, ">"}, Count: 1, Block: blockTimeout, NoAck: true,
	})
	if s.noScriptInfo {
		cmd = noRetry{cmd}
	}
	if err := s.call(ctx, func(ctx context.Context) error { return s.rdb.Process(ctx, cmd) }); err != nil && !errors.Is(err, redis.Nil) {
		s.reconnected = s.reconnected || transport.Unknown(err)
		retry.Sleep(ctx.Done(), blockTimeout/10)
	}
}

// noRetry stops go-redis from hiding a reconnect by sending the command again.
type noRetry struct{ redis.Cmder }

func (noRetry) NoRetry() bool { return true }

// explain turns an error that needs an operator into a setup error with advice.
func explain(err error) error {
	var advice string
	switch class := transport.Classify(err); {
	case class == transport.Denied:
		advice = "grant the Redis user the permissions listed in the documentation of package streamfeed"
	case transport.Restricted(err.Error()):
		advice = transport.NoScriptTime.String()
	case class == transport.WrongType:
		advice = "Config.Stream names a key that is not a stream"
	case strings.Contains(err.Error(), "ENTRIESREAD"), redis.HasErrorPrefix(err, "Error running script"): // the wording before 7.0
		advice = "use Redis 7.0 or later"
	case redis.HasErrorPrefix(err, "unknown command"), redis.HasErrorPrefix(err, "unsupported command"):
		advice = "the proxy does not support streams; connect to Redis directly"
	default:
		return err
	}
	return fmt.Errorf("%w: %s: %w", feed.ErrSetup, advice, err)
}
