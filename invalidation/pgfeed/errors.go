package pgfeed

import (
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/go-nearside/nearside/invalidation/feed"
)

// PostgreSQL error codes.
const (
	insufficientPrivilege = "42501"
	undefinedObject       = "42704"
	duplicateObject       = "42710"
	objectInUse           = "55006"
	lockNotAvailable      = "55P03"
	tooManySlots          = "53400"
	tooManyConnections    = "53300"
	wrongPassword         = "28P01"
	wrongLogin            = "28000"
	noDatabase            = "3D000"
	syntaxError           = "42601"
	invalidName           = "42602"
	notSupported          = "0A000"
	protocolViolation     = "08P01"
	invalidParameter      = "22023"
)

const poolerAdvice = "Config.ConnString leads to a connection pooler such as PgBouncer: connect to the primary directly"

// code returns the SQLSTATE of an error, or "" if it has none.
func code(err error) string {
	if e := (*pgconn.PgError)(nil); errors.As(err, &e) {
		return e.Code
	}
	return ""
}

// explain turns an error that needs an operator into a setup error with advice.
func explain(err error) error {
	if errors.Is(err, feed.ErrSetup) { // already explained
		return err
	}
	switch code(err) {
	case insufficientPrivilege:
		return setupError("%w: grant this privilege to the role of Config.ConnString", err)
	case protocolViolation:
		if strings.Contains(err.Error(), "startup parameter") {
			return setupError("%w: %s", err, poolerAdvice)
		}
	case tooManySlots:
		return setupError("%w: raise max_replication_slots, or drop unused slots (SELECT * FROM pg_replication_slots)", err)
	case tooManyConnections: // may be temporary
		return fmt.Errorf("%w: raise max_wal_senders or max_connections if this persists", err)
	case wrongPassword, wrongLogin, noDatabase, undefinedObject, invalidParameter:
		return setupError("%w: check Config.ConnString and pg_hba.conf", err)
	case syntaxError, invalidName, notSupported:
		return setupError("%w: name each table as in SQL: products, shop.products, \"Big Table\"", err)
	}
	return err
}

// literal quotes a string for the replication protocol, which has no parameters.
func literal(text string) string { return "'" + strings.ReplaceAll(text, "'", "''") + "'" }
