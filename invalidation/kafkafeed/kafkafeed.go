package kafkafeed

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/errlist"
	"github.com/go-nearside/nearside/internal/feedhook"
	"github.com/go-nearside/nearside/invalidation/feed"
	"github.com/go-nearside/nearside/metrics"
)

// Config configures a feed.
type Config struct {
	// Brokers lists the seed brokers. Required.
	Brokers []string

	// Topics lists the Debezium topics, usually one per table. Required.
	Topics []string

	// Group is the consumer group, shared by all instances of one service. Required.
	Group string

	// Options configures the Kafka client, for example with TLS and SASL. Default: none.
	Options []kgo.Opt

	// Decode converts the key or value of a record from another format, such as Avro, to the JSON
	// that Debezium's JSON converter would write. It is not called for empty data. If it fails for a
	// value, all caches of the feed are invalidated. Default: the data is JSON.
	Decode func(topic string, data []byte) (json []byte, err error) `json:"-" yaml:"-"`

	// TableOf maps the unqualified name of a partition to that of its table, and returns other names
	// unchanged, or "" to ignore them. The feed then also reads the topics of partitions that have the same
	// prefix as one of Topics. Default: a table whose name suggests a partition is reported.
	TableOf func(name string) string `json:"-" yaml:"-"`

	// PrimaryKeys lists the primary key columns of tables, by unqualified name. It is needed for tables in
	// Debezium's message.key.columns. Default: the columns of a record's key, unless the row suggests otherwise.
	PrimaryKeys map[string][]string

	// Telemetry receives metrics. Default: the global OpenTelemetry providers.
	Telemetry metrics.Providers

	// Logger receives outages and findings; see [feed.Config]. Default: slog.Default().
	Logger *slog.Logger
}

// Feed is an alias for [feed.Feed].
type Feed = feed.Feed

// Row is a row of a table. Its values are those of Debezium's JSON, with strings unquoted. Int64
// also reads Base64-encoded decimals; without a schema, it assumes a scale of 0. Column names match without
// case in the events of MySQL, unless they are flattened.
type Row = feed.Row

// New returns a feed, which connects when [Feed.Run] is called.
func New(config Config) (*Feed, error) {
	var errs []error
	for _, field := range []struct {
		name, remedy string
		missing      bool
	}{
		{"Config.Brokers", "at least one broker address is required", len(config.Brokers) == 0},
		{"Config.Topics", "list the topics that Debezium writes to", len(config.Topics) == 0},
		{"Config.Group", "name it after the service", config.Group == ""},
	} {
		if field.missing {
			errs = append(errs, &cache.ConfigError{Field: field.name, Value: "empty", Remedy: field.remedy})
		}
	}
	primaryKeys := map[string][]string{}
	for table, columns := range config.PrimaryKeys {
		primaryKeys[table] = slices.Clone(columns)
		if len(columns) == 0 || strings.Contains(table, ".") {
			errs = append(errs, &cache.ConfigError{Field: "Config.PrimaryKeys", Value: fmt.Sprintf("%q: %q", table, columns), Remedy: `must map an unqualified table to its columns, such as "users": {"id"}`})
		}
	}
	if slices.ContainsFunc(config.Brokers, hasCredentials) {
		errs = append(errs, &cache.ConfigError{Field: "a broker in Config.Brokers", Value: "a URL with credentials", Remedy: "must be host:port; pass kgo.SASL in Config.Options"})
		config.Brokers = nil
	}
	options := append([]kgo.Opt{kgo.SeedBrokers(slices.Clone(config.Brokers)...)}, config.Options...)
	if err := kgo.ValidateOpts(options...); err != nil {
		errs = append(errs, fmt.Errorf("Config.Options: %w", err))
	}
	if len(errs) > 0 {
		return nil, fmt.Errorf("kafkafeed: %w", errlist.Join(errs...))
	}
	for _, timeout := range []kgo.Opt{
		kgo.HeartbeatInterval(time.Second), kgo.SessionTimeout(sessionTimeout), kgo.RebalanceTimeout(requestTimeout),
		kgo.MetadataMinAge(time.Second), kgo.MetadataMaxAge(metadataMaxAge), kgo.FetchMaxWait(pollTimeout),
	} {
		// Config.Options override a default, and also rule out one that they conflict with.
		if with := append([]kgo.Opt{timeout}, options...); kgo.ValidateOpts(with...) == nil {
			options = with
		}
	}
	s := &source{options: options, topics: slices.Clone(config.Topics), group: config.Group, gaps: gaps{}, formats: formats{config.Decode, config.TableOf, primaryKeys}}
	s.origin = feedhook.Origin(fmt.Sprintf("%q %q", slices.Sorted(slices.Values(config.Brokers)), slices.Sorted(slices.Values(config.Topics))))
	return feed.New(s, feed.Config{Name: config.Group, Telemetry: config.Telemetry, Logger: config.Logger})
}

// Keys is [feed.Keys]. The table name is case-sensitive and may be qualified by schema, database or
// both: products, public.products, shop.public.products.
func Keys[K comparable, V any](f *Feed, table string, c *cache.Cache[K, V], key func(Row) (K, error)) {
	feed.Keys(f, table, c, key)
}

// Tags is [feed.Tags].
func Tags(f *Feed, table string, client *cache.Client, tags func(Row) ([]string, error)) {
	feed.Tags(f, table, client, tags)
}

// hasCredentials reports whether a broker is a URL with credentials or user:password@host, which kgo cannot parse and would
// quote in its errors. It does pass a host such as user@bastion to a custom dialer.
func hasCredentials(broker string) bool {
	_, afterColon, _ := strings.Cut(broker, ":")
	return strings.Contains(afterColon, "@")
}
