package mysqlfeed

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"regexp"

	"github.com/go-sql-driver/mysql"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/invalidation/feed"
	"github.com/go-nearside/nearside/metrics"
)

// Config configures a feed.
type Config struct {
	// DSN leads to the primary, in the format of go-sql-driver/mysql. Give it the application's charset and
	// time_zone parameters, which determine the text of values. Required.
	DSN string

	// Name identifies the feed, and is shared by all instances of one service. It consists of up to 40
	// lowercase letters, digits, hyphens and underscores. Required.
	Name string

	// BeforeConnect can change a copy of the parsed DSN before each connection, for example to set a password
	// that expires or a DialFunc. It may be called concurrently. If it fails, the feed reports the error and
	// tries again. Default: none.
	BeforeConnect func(context.Context, *mysql.Config) error `json:"-" yaml:"-"`

	// Telemetry receives metrics. Default: the global OpenTelemetry providers.
	Telemetry metrics.Providers

	// Logger receives outages and findings; see [feed.Config]. Default: slog.Default().
	Logger *slog.Logger
}

// Feed is an alias for [feed.Feed].
type Feed = feed.Feed

// Row is a table row. The text of a column is what go-sql-driver/mysql scans into a string without parseTime,
// except that JSON may differ in spacing, and floating-point numbers in rounding. Column names match without case.
type Row = feed.Row

var feedName = regexp.MustCompile(`^[a-z0-9_-]{1,40}$`)

// New returns a feed, which connects when [Feed.Run] is called.
func New(config Config) (*Feed, error) {
	var errs []error
	if !feedName.MatchString(config.Name) {
		errs = append(errs, &cache.ConfigError{Field: "Config.Name", Value: fmt.Sprintf("%.100q", config.Name), Remedy: "must be 1 to 40 characters from a-z, 0-9, - and _; use the service name"})
	}
	parsed, err := parseDSN(config.DSN)
	errs = append(errs, err)
	if errors.Join(errs...) != nil {
		return nil, fmt.Errorf("mysqlfeed: %w", errors.Join(errs...))
	}
	s := &source{connector: connector{config: parsed, hook: config.BeforeConnect}, name: config.Name}
	return feed.New(s, feed.Config{Name: config.Name, Telemetry: config.Telemetry, Logger: config.Logger})
}

// Keys is [feed.Keys]. The table is named as in SQL: products, shop.products, `big table`.
func Keys[K comparable, V any](f *Feed, table string, c *cache.Cache[K, V], key func(Row) (K, error)) {
	feed.Keys(f, table, c, key)
}

// Tags is [feed.Tags].
func Tags(f *Feed, table string, client *cache.Client, tags func(Row) ([]string, error)) {
	feed.Tags(f, table, client, tags)
}
