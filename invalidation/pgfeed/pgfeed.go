package pgfeed

import (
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

	// Telemetry receives metrics. Default: the global OpenTelemetry providers.
	Telemetry metrics.Providers

	// Logger is passed to [feed.Config]. Default: slog.Default().
	Logger *slog.Logger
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
		errs = append(errs, &cache.ConfigError{Field: "Config.Slot", Value: fmt.Sprintf("%q", config.Slot), Remedy: "must be 1 to 40 characters from a-z, 0-9 and _; use the service name"})
	}
	parsed, err := pgx.ParseConfig(config.ConnString)
	if config.ConnString == "" {
		errs = append(errs, &cache.ConfigError{Field: "Config.ConnString", Value: `""`, Remedy: "must be the URL of the primary"})
	} else if err != nil {
		errs = append(errs, fmt.Errorf("Config.ConnString: %w", err)) // pgx redacts the password
	}
	if len(errs) > 0 {
		return nil, fmt.Errorf("pgfeed: %w", errors.Join(errs...))
	}
	return feed.New(&source{config: withoutPool(parsed), slot: config.Slot}, feed.Config{Name: config.Slot, Telemetry: config.Telemetry, Logger: config.Logger})
}

// Keys is [feed.Keys]. The table is named as in SQL: products, shop.products, "Products".
func Keys[K comparable, V any](f *Feed, table string, c *cache.Cache[K, V], key func(Row) (K, error)) {
	feed.Keys(f, table, c, key)
}

// Tags is [feed.Tags].
func Tags(f *Feed, table string, client *cache.Client, tags func(Row) ([]string, error)) {
	feed.Tags(f, table, client, tags)
}
