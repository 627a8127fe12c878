package pgfeed

import (
	"errors"
	"io/fs"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/option"
)

// parseConnString parses a connection string. Its errors do not show it, because in a malformed one any part may belong
// to the password, and pgx masks only the usual places. With hooked, Config.BeforeConnect may set a custom dialer.
func parseConnString(text string, hooked bool) (*pgx.ConnConfig, error) {
	if text == "" {
		return nil, &cache.ConfigError{Field: "Config.ConnString", Value: `""`, Remedy: "must be the URL of the primary"}
	}
	parsed, err := pgx.ParseConfig(text)
	if err != nil {
		return nil, connStringError{refuseConnString(describeParseError(err)), err}
	}
	if hasStrayPassword(text, parsed, hooked) {
		return nil, refuseConnString("a part of the password seems to be in another setting")
	}
	return parsed, checkHosts(parsed)
}

func refuseConnString(cause string) *cache.ConfigError {
	return &cache.ConfigError{
		Field: "Config.ConnString", Value: "invalid (" + cause + ")",
		Remedy: "must be postgres://user:password@host:5432/database with special characters percent-encoded, or keyword='value' pairs",
	}
}

// describeParseError returns the constant part of an error from pgx.ParseConfig, such as "invalid port".
func describeParseError(err error) string {
	parse, ok := errors.AsType[*pgconn.ParseConfigError](err)
	if !ok {
		return "it cannot be parsed"
	}
	withoutInput := *parse
	withoutInput.ConnString = ""
	_, cause, _ := strings.Cut(withoutInput.Error(), ": ")
	if end := strings.IndexAny(cause, `:("`); end >= 0 {
		cause = strings.TrimSpace(cause[:end])
	}
	if file, ok := errors.AsType[*fs.PathError](err); ok {
		cause += ": " + file.Err.Error()
	}
	return cause
}

var (
	// strayPassword matches a setting that has swallowed the password's pair, or a whole URL.
	strayPassword = regexp.MustCompile(`(?i)(^|[;,&?])\s*(password|pwd)\s*=|://.*:.*@`)
	malformedName = regexp.MustCompile(`[\s:/?@]`)
	// unescapedURL matches a URL whose password contains a slash, so that the server becomes part of the database's name.
	unescapedURL = regexp.MustCompile(`^postgres(ql)?://[^/?]*/[^?]*@[^?]*[/:]`)
	// twoAtSigns matches a URL whose password contains an @, so that its end becomes part of the host.
	twoAtSigns = regexp.MustCompile(`^postgres(ql)?://[^?]*@[^?]*@`)
)

// hasStrayPassword reports whether a mistake has moved the password into a setting that the errors of a connection quote.
// In "user= password=secret", for example, the second pair is the user.
func hasStrayPassword(text string, config *pgx.ConnConfig, hooked bool) bool {
	names := slices.Collect(maps.Keys(config.RuntimeParams))
	values := slices.Collect(maps.Values(config.RuntimeParams))
	values = append(values, config.User, config.Database, config.Host)
	isTunnel := hooked && !twoAtSigns.MatchString(text) // such as user@bastion
	inHost := !isSocket(config.Host) && !isTunnel && strings.Contains(config.Host, "@")
	inSetting := slices.ContainsFunc(names, malformedName.MatchString) || slices.ContainsFunc(values, strayPassword.MatchString)
	return unescapedURL.MatchString(text) || inHost || inSetting
}

func isSocket(host string) bool { return strings.HasPrefix(host, "/") || strings.HasPrefix(host, "@") }

// checkHosts refuses a host with a password, such as that of a tunnel, because the errors of a connection would quote it.
func checkHosts(config *pgx.ConnConfig) error {
	hosts := []string{config.Host}
	for _, fallback := range config.Fallbacks {
		hosts = append(hosts, fallback.Host)
	}
	if slices.ContainsFunc(hosts, func(host string) bool { return !isSocket(host) && option.HasPassword(host) }) {
		return &cache.ConfigError{Field: "the host of PostgreSQL", Value: "an address with a password", Remedy: "give the password of a tunnel to its dialer"}
	}
	return nil
}

// connStringError wraps the error of pgx without showing it.
type connStringError struct {
	*cache.ConfigError
	cause error
}

func (e connStringError) Unwrap() []error { return []error{e.ConfigError, e.cause} }
