package mysqlfeed

import (
	"errors"
	"fmt"

	protocol "github.com/go-mysql-org/go-mysql/mysql"
	"github.com/go-sql-driver/mysql"

	"github.com/go-nearside/nearside/invalidation/feed"
)

// Error numbers of the server.
const (
	databaseDenied   = 1044
	accessDenied     = 1045
	noDatabase       = 1049
	syntaxError      = 1064
	badTableName     = 1103
	unknownCharset   = 1115
	hostBlocked      = 1129
	hostDenied       = 1130
	tableDenied      = 1142
	noTable          = 1146
	unknownVariable  = 1193
	missingPrivilege = 1227
	badVariableValue = 1231
	unreadableLog    = 1236
	unknownTimeZone  = 1298
	loginDenied      = 1698
	passwordExpired  = 1862
	accountLocked    = 3118
	insecureDenied   = 3159
	accountBlocked   = 3955

	// MariaDB only.
	mariaDBAccountBlocked = 4150
	mariaDBAccountLocked  = 4151
)

// code returns the number of an error from the server, or 0.
func code(err error) uint16 {
	if e, ok := errors.AsType[*mysql.MySQLError](err); ok {
		return e.Number
	}
	if e, ok := errors.AsType[*protocol.MyError](err); ok {
		return e.Code
	}
	return 0
}

// refusesLogin reports whether the error of a connection attempt rejects the account, rather than the attempt.
func refusesLogin(err error) bool {
	switch code(err) {
	case accessDenied, loginDenied, hostBlocked, passwordExpired, accountLocked, accountBlocked, mariaDBAccountBlocked, mariaDBAccountLocked:
		return true
	}
	return false
}

// explain turns an error that needs an operator into a setup error with advice.
func explain(err error) error {
	if errors.Is(err, feed.ErrSetup) { // already explained
		return err
	}
	switch code(err) {
	case accessDenied, loginDenied, hostDenied, insecureDenied, noDatabase, unknownCharset, unknownVariable, badVariableValue, unknownTimeZone:
		return setupError("%w: check Config.DSN", err)
	case databaseDenied:
		return setupError("%w: check the database of Config.DSN, and GRANT SELECT on its tables to the user", err)
	}
	needsOption := errors.Is(err, mysql.ErrCleartextPassword) || errors.Is(err, mysql.ErrNativePassword) || errors.Is(err, protocol.ErrClearPasswordNotSecure)
	if needsOption || errors.Is(err, mysql.ErrNoTLS) {
		return setupError("%w: check Config.DSN", err)
	}
	return err
}

func setupError(format string, args ...any) error {
	return fmt.Errorf("%w: %w", feed.ErrSetup, fmt.Errorf(format, args...))
}
