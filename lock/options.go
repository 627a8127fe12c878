package lock

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/go-nearside/nearside/internal/option"
	"github.com/go-nearside/nearside/metrics"
)

// Off disables an option whose documentation allows it. Zero selects the default instead.
const Off = -1

// Options configures a Locker. The zero value is valid. Processes that share locks should use the same
// options.
type Options struct {
	// Namespace is the prefix of every Redis key and channel. Services that must not share locks need
	// different ones.
	//
	// Default: "nearside".
	Namespace string

	// TTL is the lifetime of a lock without renewal, and so the longest wait after its holder dies.
	//
	// Default: 10 seconds. Range: 10 ms to 24 hours.
	TTL time.Duration

	// RenewEvery is the interval at which held locks are renewed.
	//
	// Default: a third of TTL, at most a minute. Range: up to two thirds of TTL, which leaves time for a
	// retry. Off: leases expire after one TTL.
	RenewEvery time.Duration

	// MaxHold stops renewing a lease after this time, so that stuck work cannot hold a lock forever.
	//
	// Default: no limit. Range: at least TTL.
	MaxHold time.Duration

	// Budget is the timeout for one Redis reply. A call without a reply is retried once.
	//
	// Default: 250 ms, at most TTL.
	Budget time.Duration

	// FenceSource generates increasing fencing tokens outside Redis, for example from a database sequence.
	// It is called once per acquisition, while the lock is held. Redis tokens are around 1.7e15, so a
	// replacement sequence must start above the highest token already stored.
	//
	// Default: Redis generates the tokens.
	FenceSource func(ctx context.Context, name string) (uint64, error) `json:"-" yaml:"-"`

	// Telemetry receives metrics and traces; see package metrics.
	//
	// Default: the global OpenTelemetry providers.
	Telemetry metrics.Providers

	// Logger receives a warning when a lock is lost for a reason other than a Redis outage.
	//
	// Default: slog.Default().
	Logger *slog.Logger
}

const (
	defaultTTL = 10 * time.Second
	minTTL     = 10 * time.Millisecond
	maxTTL     = 24 * time.Hour
	// maxRenewEvery bounds how long a holder can be unaware that Redis has lost its lock.
	maxRenewEvery = time.Minute
)

// withDefaults fills in the defaults and reports invalid options.
func (o Options) withDefaults() (Options, error) {
	if err := option.Duration("Options.TTL", &o.TTL, defaultTTL, option.Range{Min: minTTL, Max: maxTTL}); err != nil {
		return o, err
	}
	o.Namespace = option.Namespace(o.Namespace)
	if o.Logger == nil {
		o.Logger = slog.Default()
	}
	if o.MaxHold == 0 {
		o.MaxHold = Off
	}
	err := errors.Join(
		option.Duration("Options.RenewEvery", &o.RenewEvery, min(o.TTL/3, maxRenewEvery), option.Range{Min: time.Millisecond, Max: o.TTL * 2 / 3, Off: true}),
		option.Duration("Options.MaxHold", &o.MaxHold, 0, option.Range{Min: o.TTL, Max: 10 * 365 * maxTTL, Off: true}),
		option.Duration("Options.Budget", &o.Budget, min(250*time.Millisecond, o.TTL), option.Range{Min: time.Millisecond, Max: o.TTL}),
	)
	return o, err
}
