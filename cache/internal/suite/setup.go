package suite

import (
	"context"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
	"go.opentelemetry.io/otel/trace"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/dev/telemetrytest"
)

// testEntries replaces the default of Policy.LocalEntries, whose tables are slow to allocate and clear
// under the race detector.
const testEntries = 10_000

// Setup configures an instance.
type Setup struct {
	Hook    redis.Hook    // added to the Redis client
	Redis   redis.Options // only Addr, Dialer, DialerRetries, ClientName and ReadTimeout are used
	Config  cache.Config
	Policy  cache.Policy
	Loader  cache.Loader[string, string]
	Hooks   cache.Hooks[string, string]
	Valved  bool
	Wrapped bool // hide the type of the Redis client
	Local   bool // use OpenLocal
	Once    bool // do not retry unconfirmed deletes
}

// LocalTTL bounds how long an instance may serve a value that another has invalidated.
func LocalTTL(d time.Duration) func(*Setup) { return func(s *Setup) { s.Policy.LocalTTL = d } }

// Valved gives an instance a valve.
func Valved(s *Setup) { s.Valved = true }

// Wrapped hides the type of an instance's Redis client. The cache then uses its generic transport,
// without direct calls, MGET, its own connections or multi-key scripts.
func Wrapped(s *Setup) { s.Wrapped = true }

// ShortDegradedTTL effectively disables the caching of values loaded without Redis.
func ShortDegradedTTL(s *Setup) { s.Config.DegradedTTL = time.Millisecond }

// Once disables the retries of deletes.
func Once(s *Setup) { s.Once = true }

// Through points an instance at a proxy.
func Through(p *redistest.Proxy) func(*Setup) { return func(s *Setup) { s.Redis.Addr = p.Addr() } }

const (
	// FastHeartbeat makes a bus detect silence within half a second. With less, a stall of the machine causes gaps.
	FastHeartbeat = 150 * time.Millisecond
	// SlowHeartbeat is longer than any test, so a bus detects only connection errors.
	SlowHeartbeat = time.Minute
)

// WithHeartbeat enables the bus. Local entries outlive any test, so only the bus can invalidate them.
func WithHeartbeat(every time.Duration) func(*Setup) {
	return func(s *Setup) {
		s.Config.Heartbeat, s.Config.DegradedTTL = every, time.Hour
		s.Policy.TTL, s.Policy.LocalTTL = time.Hour, time.Hour
	}
}

func Authoritative(s *Setup) { s.Loader, s.Policy = nil, cache.Authoritative(time.Hour) }

func ExactCounts(s *Setup) { CountedClient(&s.Redis) }

// LongDegradedTTL caches values loaded without Redis for longer than any test runs.
func LongDegradedTTL(s *Setup) { s.Config.DegradedTTL = time.Hour }

func LocalOnly(s *Setup) { s.Policy.LocalOnly = true }

func WithoutLoader(s *Setup) { s.Loader = nil }

func ReplicaLag(d time.Duration) func(*Setup) { return func(s *Setup) { s.Policy.ReplicaLag = d } }

// Tagged derives tags from the text after the |, as in "one|red,round". A missing row has the tag "all".
func Tagged(s *Setup) {
	s.Hooks.Tags = func(_, value string) []string {
		if value == "" {
			return []string{"all"}
		}
		_, tags, _ := strings.Cut(value, "|")
		return strings.FieldsFunc(tags, func(r rune) bool { return r == ',' })
	}
}

// WithTelemetry sends an instance's telemetry to a recorder.
func WithTelemetry(r *telemetrytest.Recorder) func(*Setup) {
	return func(s *Setup) { s.Config.Telemetry = r.Providers }
}

// Request starts the span of a request.
func Request(r *telemetrytest.Recorder, name string) (context.Context, trace.Span) {
	return r.Tracer.Tracer("test").Start(context.Background(), name)
}

// ShortBudgets keeps calls fast while Redis is down. The clients in these tests have a one-second timeout,
// which bounds how long a hung connection can delay resubscribing.
func ShortBudgets(s *Setup) {
	s.Config.ReadBudget, s.Config.WriteBudget = 500*time.Millisecond, 500*time.Millisecond
}
