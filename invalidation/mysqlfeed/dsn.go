package mysqlfeed

import (
	"regexp"
	"strings"

	"github.com/go-sql-driver/mysql"

	"github.com/go-nearside/nearside/cache"
)

var (
	urlScheme = regexp.MustCompile(`^\s*(jdbc:)?(mysql|mariadb)[\w+]*://`)
	// serverInName matches the database name of a DSN whose last slash is in the password.
	serverInName = regexp.MustCompile(`@(tcp[46]?|unix)\(`)
)

// parseDSN parses a DSN. Its errors show no part of it, because in a malformed one any part may belong to the password.
func parseDSN(dsn string) (*mysql.Config, error) {
	if dsn == "" {
		return nil, refuseDSN(`""`, nil)
	}
	if urlScheme.MatchString(dsn) {
		return nil, refuseDSN("a URL", nil)
	}
	parsed, err := mysql.ParseDSN(dsn)
	if err != nil {
		return nil, refuseDSN(describeParseError(err), err)
	}
	// The errors of a connection would quote these parts. After a user, the network is one that the application has registered.
	userInNetwork := parsed.User == "" && strings.ContainsAny(parsed.Net, ":/")
	if userInNetwork || serverInName.MatchString(parsed.DBName) {
		return nil, refuseDSN("invalid", nil)
	}
	for name := range parsed.Params {
		if strings.EqualFold(name, "password") { // the driver would send SET password=...
			return nil, refuseDSN("invalid (it has a parameter named password)", nil)
		}
	}
	return parsed, nil
}

func describeParseError(err error) string {
	if cause, constant := strings.CutPrefix(err.Error(), "invalid DSN: "); constant {
		return "invalid (" + cause + ")"
	}
	if strings.HasPrefix(err.Error(), "default addr") {
		return "invalid (the network is unknown)"
	}
	return "invalid (the database name or a parameter cannot be parsed)"
}

func refuseDSN(value string, cause error) error {
	refusal := &cache.ConfigError{Field: "Config.DSN", Value: value, Remedy: "must have the form user:password@tcp(host:3306)/database"}
	if cause == nil {
		return refusal
	}
	return dsnError{refusal, cause}
}

// dsnError wraps the driver's error without showing it.
type dsnError struct {
	*cache.ConfigError
	cause error
}

func (e dsnError) Unwrap() []error { return []error{e.ConfigError, e.cause} }
