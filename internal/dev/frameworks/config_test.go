package frameworks

import (
	"encoding/json"
	"errors"
	"log/slog"
	"net/netip"
	"os"
	"reflect"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/configfile"
	"github.com/go-nearside/nearside/cache/inspect"
	"github.com/go-nearside/nearside/invalidation"
	"github.com/go-nearside/nearside/invalidation/feed"
	"github.com/go-nearside/nearside/lock"
	"github.com/go-nearside/nearside/ratelimit"
	"github.com/go-nearside/nearside/ratelimit/httplimit"
)

// fill gives every data field a value other than its default.
func fill(v reflect.Value, number int) {
	for _, sample := range []any{ratelimit.FailClosed, cache.FallbackStale, ratelimit.PerCalendarDay(1, time.UTC).Calendar, netip.MustParsePrefix("10.0.0.0/8"), "text", true} {
		if v.Type() == reflect.TypeOf(sample) {
			v.Set(reflect.ValueOf(sample))
			return
		}
	}
	switch {
	case v.CanInt(), v.CanUint(), v.CanFloat():
		v.Set(reflect.ValueOf(number).Convert(v.Type()))
	case v.Kind() == reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fill(v.Index(0), number)
	case v.Kind() == reflect.Struct:
		for field, value := range v.Fields() {
			if field.IsExported() {
				fill(value, number)
			}
		}
	}
}

func roundTrip[T any](t *testing.T, want T) {
	var fromJSON, fromYAML T
	asJSON, err := json.Marshal(want)
	must(t, err)
	asYAML, err := yaml.Marshal(want)
	must(t, errors.Join(err, json.Unmarshal(asJSON, &fromJSON), yaml.Unmarshal(asYAML, &fromYAML)))
	if !reflect.DeepEqual(fromJSON, want) || !reflect.DeepEqual(fromYAML, want) {
		t.Errorf("%+v\ncame back as %+v\nand %+v", want, fromJSON, fromYAML)
	}
}

func TestConfig_EveryOptionRoundTrips(t *testing.T) {
	type all struct {
		Config  cache.Config
		Policy  cache.Policy
		Bus     invalidation.Config
		Feed    feed.Config
		Lock    lock.Options
		Limiter ratelimit.Options
		HTTP    httplimit.Options
		Inspect inspect.Options
	}
	for _, number := range []int{cache.Off, 7} {
		var options all
		fill(reflect.ValueOf(&options).Elem(), number)
		roundTrip(t, options)
		roundTrip(t, configfile.Options[all]{Value: options})
	}
	roundTrip(t, ratelimit.FailLocal(1e-7))
}

// sections wraps each section separately.
type sections struct {
	Users configfile.Options[cache.Policy]      `yaml:"users"`
	Login configfile.Options[ratelimit.Options] `yaml:"login"`
}

type Settings struct {
	Users cache.Policy
	Login ratelimit.Options
	HTTP  httplimit.Options
}

func loadSettings(data []byte) (Settings, error) {
	var file configfile.Options[Settings]
	err := yaml.Unmarshal(data, &file)
	return file.Value, err
}

func TestConfig_AcceptsCommonForms(t *testing.T) {
	s, err := loadSettings([]byte(`
users: {ttl: 1d, stale_ttl: 1d12h, local_entries: "20", schema: 20.0, local_bytes: 64MiB, max_value_bytes: 1.5 MB, jitter: "0.25", track_dependencies: yes}
http: {trusted_proxies: [10.0.0.1, "::1", 10.1.0.0/16]}`))
	want := Settings{
		Users: cache.Policy{TTL: 24 * time.Hour, StaleTTL: 36 * time.Hour, LocalEntries: 20, Schema: 20, LocalBytes: 64 << 20, MaxValueBytes: 1_500_000, Jitter: 0.25, TrackDependencies: true},
		HTTP:  httplimit.Options{TrustedProxies: []netip.Prefix{netip.MustParsePrefix("10.0.0.1/32"), netip.MustParsePrefix("::1/128"), netip.MustParsePrefix("10.1.0.0/16")}},
	}
	if err != nil || !reflect.DeepEqual(s, want) {
		t.Errorf("%+v, %v", s, err)
	}
	if s, err = loadSettings([]byte("http: {trusted_proxies: 10.0.0.1}")); err != nil || !reflect.DeepEqual(s.HTTP.TrustedProxies, want.HTTP.TrustedProxies[:1]) {
		t.Errorf("a single proxy: %+v, %v", s.HTTP, err)
	}
}

func TestConfig_ErrorsNameTheKeyAndAValidForm(t *testing.T) {
	for text, want := range map[string][2]string{
		"users: {ttl: soon}":                        {"users.ttl", "90s"},
		`users: {ttl: "300"}`:                       {"users.ttl", "90s"},
		"users: {ttl: 106751d1000h}":                {"users.ttl", "90s"},
		"users: {local_bytes: 64M}":                 {"users.local_bytes", "64MiB"},
		"users: {local_entries: 20.5}":              {"users.local_entries", "20"},
		"users: {local_entries: 1KB}":               {"users.local_entries", "20"},
		"users: {schema: 70000}":                    {"users.schema", "uint16"},
		"users: {jitter: .nan}":                     {"users.jitter", "0.5"},
		"users: {track_dependencies: 2}":            {"users.track_dependencies", "yes"},
		"users: {fallback: x}":                      {"users.fallback", "loader"},
		"login:\n  on_failure:":                     {"login.on_failure", "variable"},
		`login: {on_failure: ""}`:                   {"login.on_failure", "FailClosed"},
		"users: {access: }":                         {"users.access", "variable"},
		"users: {authoritative: null}":              {"users.authoritative", "variable"},
		"users: {local_ttl: ~}":                     {"users.local_ttl", "variable"},
		"http: {trusted_hops: }":                    {"http.trusted_hops", "variable"},
		"users: {local_ttl: 30}":                    {"users.local_ttl", "90s"},
		"login: {budget: 999999}":                   {"login.budget", "250ms"},
		"users: {tll: 5m}":                          {"users.tll", "local_ttl"},
		"users: 5m":                                 {"users", "local_ttl"},
		"http: {limits: 100/m}":                     {"http.limits[0]", "count, period"},
		"users: {mode: 0}":                          {"users.mode", "shadow"},
		"users: {fallback: 9}":                      {"users.fallback", "loader"},
		"login: {on_failure: false}":                {"login.on_failure", "FailClosed"},
		"login: {on_failure: {fail_local: 0.25}}":   {"login.on_failure", "FailLocal"},
		"http: {trusted_proxies: {cidr: x}}":        {"http.trusted_proxies[0]", "10.0.0.0/8"},
		"http: {limits: {calendar: {unit: month}}}": {"http.limits[0].calendar", "day"},
		"login: {on_failure: closd}":                {"login.on_failure", "FailClosed"},
		"http: {trusted_proxies: [proxy]}":          {"http.trusted_proxies[0]", "10.0.0.0/8"},
	} {
		_, err := loadSettings([]byte(text))
		if e, ok := errors.AsType[*cache.ConfigError](err); !ok || e.Field != "Settings."+want[0] || !strings.Contains(e.Remedy, want[1]) {
			t.Errorf("%s: %v", text, err)
		}
	}
	err := yaml.Unmarshal([]byte("users: {ttl: soon}"), new(configfile.Options[sections]))
	if err == nil || !strings.Contains(err.Error(), "sections.users.ttl") {
		t.Errorf("nested wrappers: %v", err)
	}
}

func TestConfig_DurationWithoutUnitLoadsWithAWarning(t *testing.T) {
	var log strings.Builder
	defer slog.SetDefault(slog.Default())
	slog.SetDefault(slog.New(slog.NewTextHandler(&log, nil)))
	s, err := loadSettings([]byte("users: {ttl: 3600000, local_ttl: -1, stale_ttl: 0}"))
	if text := log.String(); err != nil || s.Users.TTL != 3600*time.Microsecond || strings.Count(text, "no unit") != 1 || !strings.Contains(text, "users.ttl") || !strings.Contains(text, "3.6ms") {
		t.Errorf("TTL %v, error %v, log %q", s.Users.TTL, err, text)
	}
}

func TestConfig_SmallMemoryLimitWithoutUnitLoadsWithAWarning(t *testing.T) {
	var log strings.Builder
	defer slog.SetDefault(slog.Default())
	slog.SetDefault(slog.New(slog.NewTextHandler(&log, nil)))
	for text, warns := range map[string]bool{"local_bytes: 256": true, "local_bytes: 256B": false, "local_bytes: 67108864": false, "max_value_bytes: 256": false} {
		log.Reset()
		if _, err := loadSettings([]byte("users: {" + text + "}")); err != nil || strings.Contains(log.String(), "no unit") != warns {
			t.Errorf("%s: error %v, log %q", text, err, log.String())
		}
	}
}

func TestConfig_FileInTheManual(t *testing.T) {
	page, err := os.ReadFile("../../../docs/configuration.md")
	must(t, err)
	_, file, _ := strings.Cut(string(page), "```yaml\n")
	file, _, _ = strings.Cut(file, "```")
	s, err := loadSettings([]byte(file))
	must(t, err)
	want := []ratelimit.Limit{
		ratelimit.PerMinute(100).Burst(20),
		ratelimit.PerHour(500).Strict().Named("proposed").Shadow(),
		{Count: 100_000, Calendar: ratelimit.PerCalendarMonth(1, time.UTC).RenewsOn(15).Calendar},
	}
	if !reflect.DeepEqual(s.HTTP.Limits, want) || s.Users != (cache.Policy{TTL: 24 * time.Hour, LocalBytes: 64 << 20, Fallback: cache.FallbackError}) {
		t.Errorf("%+v", s)
	}
	for _, limit := range s.HTTP.Limits {
		must(t, limit.Check())
	}
}

func TestConfig_Spellings(t *testing.T) {
	for _, text := range []string{
		"users: {ttl: 5m, local_ttl: off, fallback: error}\nlogin: {on_failure: fail_closed}",
		"users: {TTL: 300000000000, localttl: -1ns, Fallback: FallbackError}\nlogin: {onfailure: FailClosed, logger: null}",
		"users: {ttl: 5m, local_ttl: off, fallback: error}\nlogin: {on_failure: fail_closed, namespace: , telemetry: }",
	} {
		var s sections
		must(t, yaml.Unmarshal([]byte(text), &s))
		if s.Users.Value != (cache.Policy{TTL: 5 * time.Minute, LocalTTL: cache.Off, Fallback: cache.FallbackError}) || s.Login.Value.OnFailure != ratelimit.FailClosed {
			t.Errorf("%s: %+v", text, s)
		}
	}
	for _, text := range []string{"users: {tll: 5m}", "users: {ttl: soon}", "users: {fallback: x}", "users: {ttl: 1s, TTL: 2s}", "login: {on_failure: closd}", "login: {logger: x}"} {
		if err := yaml.Unmarshal([]byte(text), new(sections)); !errors.As(err, new(*cache.ConfigError)) {
			t.Errorf("%s: %v", text, err)
		}
	}
}

func TestConfig_ExistingFilesKeepLoading(t *testing.T) {
	var fromJSON, fromYAML struct {
		cache.Policy `yaml:",inline"`
		Name         string
		Login        ratelimit.Options
	}
	must(t, json.Unmarshal([]byte(`{"LocalTTL": -1, "Name": "users", "Login": {"OnFailure": "FailOpen"}}`), &fromJSON))
	must(t, yaml.Unmarshal([]byte(`{localttl: -1ns, name: users, login: {onfailure: FailOpen}}`), &fromYAML))
	if fromJSON != fromYAML || fromJSON.Name != "users" || fromJSON.LocalTTL != cache.Off {
		t.Errorf("%+v and %+v", fromJSON, fromYAML)
	}
}
