package feed

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/errlist"
	"github.com/go-nearside/nearside/internal/feedhook"
	"github.com/go-nearside/nearside/internal/hook"
	"github.com/go-nearside/nearside/internal/option"
	"github.com/go-nearside/nearside/internal/outage"
	"github.com/go-nearside/nearside/internal/telemetry"
	"github.com/go-nearside/nearside/metrics"
)

// Config configures a Feed.
//
// For authors of sources.
type Config struct {
	// Name names the feed in logs, metrics and errors. Required.
	Name string

	// Telemetry receives metrics. Default: the global OpenTelemetry providers.
	Telemetry metrics.Providers

	// Logger receives outages, recoveries and findings, and each cause of a full invalidation at most once
	// a minute. Default: slog.Default().
	Logger *slog.Logger
}

// Feed turns a source's changes into invalidations. It is safe for concurrent use.
type Feed struct {
	feedHook
	source Source
	config Config

	rowsDone   atomic.Uint64
	flushCount atomic.Uint64
	outage     outage.Tracker
	suspension suspension
	lapse      lapse
	syncer     atomic.Pointer[syncer] // nil unless a Log is running
	origin     atomic.Pointer[feedhook.Origin]
	opening    sync.Mutex // serializes openCheckpoints

	mu            sync.Mutex
	stop          context.CancelFunc                 // ends Run; nil unless that is running; guarded by mu
	rules         map[string][]*rule                 // by table; guarded by mu; immutable while running
	clients       map[*cache.Client]bool             // guarded like rules
	checkpoints   map[*cache.Client]*checkpointStore // immutable between openCheckpoints and the end of Run
	errs          []error                            // errors from invalid rules; guarded by mu
	progress      Progress                           // guarded by mu
	reported      time.Time                          // the last report, or the start of Run; zero when stopped; guarded by mu
	problem       error                              // the current failure; guarded by mu
	lastProblem   error                              // the latest failure, until the source has caught up again; guarded by mu
	flushes       map[flushCause]*flushHistory       // guarded by mu
	warned        map[string]bool                    // the remedies that have been logged; guarded by mu
	checkRemovers []func()                           // guarded by mu
	covered       bool                               // the latest report was caught up and had no error; guarded by mu
	everWorked    bool                               // guarded by mu
}

// New returns a feed for a custom source. The pgfeed, mysqlfeed, kafkafeed and streamfeed packages
// have their own constructors.
//
// For authors of sources.
func New(source Source, config Config) (*Feed, error) {
	var errs []error
	if v := reflect.ValueOf(source); !v.IsValid() || v.Kind() == reflect.Pointer && v.IsNil() {
		errs = append(errs, option.Refuse("the source", "nil", "must not be nil; use the source package's New"))
	}
	if config.Name == "" {
		errs = append(errs, option.Refuse("Config.Name", `""`, "name the feed after the service"))
	}
	if err := option.Printable("the name of the feed", config.Name); err != nil {
		errs = append(errs, err)
	}
	if len(errs) > 0 {
		return nil, fmt.Errorf("feed: %w", errors.Join(errs...))
	}
	if config.Logger == nil {
		config.Logger = slog.Default()
	}
	config.Logger = config.Logger.With("feed", config.Name)
	f := &Feed{source: source, config: config, rules: make(map[string][]*rule), clients: make(map[*cache.Client]bool), checkpoints: make(map[*cache.Client]*checkpointStore), flushes: make(map[flushCause]*flushHistory), warned: make(map[string]bool)}
	f.feedHook = hook.New[feedhook.Feed](inside{f})
	f.lapse.feed = f
	f.initOrigin()
	return f, nil
}

// Run processes changes until ctx is done, and then returns nil.
//
// It returns an error if the rules or the source are misconfigured at startup ([ErrSetup]), a rule is added while it runs,
// the feed is already running or a cache is closed. All other errors are retried, including setup errors that
// arise later.
//
// Once the feed has been down or behind for 15 seconds, and after Run has returned such an error, this process loads the entries
// of its caches again when they are older than [cache.Config].DegradedTTL.
func (f *Feed) Run(ctx context.Context) (err error) {
	defer func() {
		switch {
		case err == nil:
			f.unlimitAges()
			return
		case err != errRunning:
			f.limitAges() // in case the caller ignores the error
		}
		err = fmt.Errorf("feed %s: %w", f.config.Name, err)
	}()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	if err := f.begin(stop); err != nil {
		return err
	}
	defer f.end()
	defer f.closeCheckpoints()
	f.lapse.watch()
	defer f.lapse.stop()
	unobserve, err := f.observe()
	if err != nil {
		return err
	}
	f.addChecks()
	defer f.startSyncer(ctx)()
	err = f.stream(ctx)
	if err == nil {
		f.removeChecks() // after an error the check remains, in case the caller ignores the error
	}
	return errors.Join(err, unobserve())
}

var errRunning = errors.New("already running")

// begin validates the rules and freezes them until end.
func (f *Feed) begin(stop context.CancelFunc) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.stop != nil {
		return errRunning
	}
	if err := errlist.Join(f.errs...); err != nil {
		return err
	}
	if len(f.rules) == 0 {
		return option.Refuse("the feed", "without a table", "call Keys or Tags before Run")
	}
	f.stop = stop
	f.outage.Recover()
	f.progress = Progress{}
	f.reported = time.Now()
	f.problem = nil
	f.lastProblem = nil
	f.everWorked = false
	return nil
}

func (f *Feed) end() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.stop = nil
	f.covered = false
	f.progress = Progress{}
	f.reported = time.Time{}
}

// stream runs the source and restarts it after failures.
func (f *Feed) stream(ctx context.Context) error {
	sink := &Sink{f}
	defer sink.Resume()
	backoff := newBackoff()
	for ctx.Err() == nil {
		began := time.Now()
		err := f.source.Stream(ctx, sink)
		if ctx.Err() != nil {
			break
		}
		if err == nil {
			err = errors.New("the source stopped")
		}
		if f.recordFailure(err) {
			return err
		}
		if time.Since(began) > backoff.Max {
			backoff.Reset()
		}
		backoff.Sleep(ctx.Done())
	}
	return f.lateRules()
}

// lateRules returns the errors of the rules that were added during Run, and records them as the feed's problem.
func (f *Feed) lateRules() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	err := errlist.Join(f.errs...)
	if err != nil {
		f.config.Logger.Error("nearside: the feed has stopped, because a rule was added after Run", "error", err)
		f.problem = err
	}
	return err
}

// recordFailure records an error of the source, and reports whether it is permanent.
func (f *Feed) recordFailure(err error) (final bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	final = errors.Is(err, cache.ErrClosed) || errors.Is(err, ErrSetup) && !f.everWorked
	// The first error of an outage is often just a closed connection, and a later one names the lasting cause.
	needsOperator := errors.Is(err, ErrSetup) && !errors.Is(f.lastProblem, ErrSetup)
	if !final && (f.outage.Fail() || needsOperator) {
		f.config.Logger.Warn("nearside: the feed stopped and will be retried; external writes are not invalidated until it recovers", "error", err)
	}
	f.problem = err
	f.lastProblem = err
	f.progress.Active = false
	return final
}

// report records the source's progress.
func (f *Feed) report(p Progress) {
	f.lapse.observe(p)
	if f.suspension.active() {
		p.Findings = append(slices.Clip(p.Findings), f.suspensionFinding())
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if endsOutage(p, f.lastProblem) {
		if _, report := f.outage.Recover(); report {
			f.config.Logger.Info("nearside: the feed recovered", "caught_up", p.CaughtUp, "lag", p.Lag)
		}
	}
	if p.CaughtUp {
		f.lastProblem = nil
	}
	f.covered = p.CaughtUp && !slices.ContainsFunc(p.Findings, isError)
	p.CaughtUp = p.CaughtUp || f.progress.CaughtUp
	f.progress = p
	f.reported = time.Now()
	f.problem = nil
	f.everWorked = true
	for _, finding := range slices.Concat(p.Findings, p.Hazards) {
		if !f.warned[finding.Do] {
			f.warned[finding.Do] = true
			f.config.Logger.Warn("nearside: " + finding.String())
		}
	}
}

// endsOutage reports whether a source works again after a problem. It can reconnect while Redis is still down, or while a
// reader that hangs still holds the log.
func endsOutage(p Progress, problem error) bool {
	if redisFailed := errors.Is(problem, ErrStalled) || errors.Is(problem, cache.ErrUnavailable); redisFailed {
		return p.CaughtUp || p.Lag == 0
	}
	return p.CaughtUp || p.Active
}

// observe exports the feed's metrics.
func (f *Feed) observe() (stop func() error, err error) {
	scope := telemetry.Open(f.config.Telemetry, "github.com/go-nearside/nearside/invalidation/feed")
	return scope.Observe([]string{telemetry.FeedActive, telemetry.FeedLag, telemetry.FeedHeld, telemetry.FeedRows, telemetry.FeedWhole}, func(r *telemetry.Reading) {
		s := f.Stats()
		r.Bool(telemetry.FeedActive, s.Active, telemetry.FeedName, f.config.Name)
		r.Float(telemetry.FeedLag, s.Lag.Seconds(), telemetry.FeedName, f.config.Name)
		r.Int(telemetry.FeedHeld, s.Held, telemetry.FeedName, f.config.Name)
		r.Count(telemetry.FeedRows, s.Rows, telemetry.FeedName, f.config.Name)
		r.Count(telemetry.FeedWhole, s.Whole, telemetry.FeedName, f.config.Name)
	})
}
