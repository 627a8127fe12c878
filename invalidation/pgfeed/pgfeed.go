package pgfeed

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"regexp"

	"github.com/jackc/pgx/v5"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/invalidation/feed"
	"github.com/go-nearside/nearside/metrics"
)

// Config configures a feed.
type Config struct {
	// ConnString is the primary's URL or DSN, in pgx format. Required.
	ConnString string

	// Slot names the replication slot and publication, shared by all instances of one service. It consists
	// of up to 40 lowercase letters, digits and underscores. Required.
	Slot string

	// AllowUnlimitedWAL is for a host that limits slots in another way than max_slot_wal_keep_size. Otherwise the feed does not
	// create its first slot without that limit, because the WAL would fill the disk while no instance runs. Default: false.
	AllowUnlimitedWAL bool

	// BeforeConnect can change the configuration of each connection, for example to set a password that
	// expires. See [ConnectFunc]. Default: none.
	BeforeConnect ConnectHook `json:"-" yaml:"-"`

	// Telemetry receives metrics. Default: the global OpenTelemetry providers.
	Telemetry metrics.Providers

	// Logger receives outages and findings; see [feed.Config]. Default: slog.Default().
	Logger *slog.Logger
}

// ConnectHook runs before each connection, with a copy of the parsed Config.ConnString. If it fails, the feed
// reports the error and tries again.
type ConnectHook interface {
	BeforeConnect(context.Context, *pgx.ConnConfig) error
}

// ConnectFunc adapts a function, such as the BeforeConnect of a pgxpool.Config, to a [ConnectHook].
type ConnectFunc func(context.Context, *pgx.ConnConfig) error

// BeforeConnect calls f, unless it is nil.
func (f ConnectFunc) BeforeConnect(ctx context.Context, config *pgx.ConnConfig) error {
	if f == nil {
		return nil
	}
	return f(ctx, config)
}

// Feed is an alias for [feed.Feed].
type Feed = feed.Feed

// Row is a table row with values in PostgreSQL's text format.
type Row = feed.Row

var slotName = regexp.MustCompile(`^[a-z0-9_]{1,40}$`)

// New returns a feed, which connects when [Feed.Run] is called.
func New(config Config) (*Feed, error) {
	var errs []error
	if !slotName.MatchString(config.Slot) {
		errs = append(errs, &cache.ConfigError{Field: "Config.Slot", Value: fmt.Sprintf("%.100q", config.Slot), Remedy: "must be 1 to 40 characters from a-z, 0-9 and _; use the service name"})
	}
	parsed, err := parseConnString(config.ConnString, config.BeforeConnect != nil)
	if err != nil {
		errs = append(errs, err)
	}
	if len(errs) > 0 {
		return nil, fmt.Errorf("pgfeed: %w", errors.Join(errs...))
	}
	return feed.New(&source{config: withoutPool(parsed), hook: config.BeforeConnect, slot: config.Slot, allowsUnlimitedWAL: config.AllowUnlimitedWAL}, feed.Config{Name: config.Slot, Telemetry: config.Telemetry, Logger: config.Logger})
}

// Keys is [feed.Keys]. The table is named as in SQL: products, shop.products, "Products".
func Keys[K comparable, V any](f *Feed, table string, c *cache.Cache[K, V], key func(Row) (K, error)) {
	feed.Keys(f, table, c, key)
}

// Tags is [feed.Tags].
func Tags(f *Feed, table string, client *cache.Client, tags func(Row) ([]string, error)) {
	feed.Tags(f, table, client, tags)
}
