package pgfeed

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/go-nearside/nearside/internal/errlist"
	"github.com/go-nearside/nearside/invalidation/feed"
)

// publication is the quoted name of the publication.
func (s *source) publication() string { return pgx.Identifier{s.slot}.Sanitize() }

// prefix identifies the advisory locks of this feed.
func (s *source) prefix() string { return "nearside " + s.slot }

// setup checks the server and the tables, updates the publication, and returns the tables that can
// be followed. The first time, all problems are returned together. Later, a problem with one table
// is only a finding, so that the others continue.
func (s *source) setup(ctx context.Context, db *database, to *feed.Sink) (follow tables, err error) {
	names := to.Tables()
	err = db.do(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		errs, err := s.checkServer(ctx, conn)
		if err != nil {
			return err
		}
		if !s.worked {
			refusal, err := s.claimSlot(ctx, conn, to)
			if err != nil {
				return err
			}
			if refusal != nil {
				errs = append(errs, refusal)
			}
		}
		found, err := s.readCatalog(ctx, conn, names)
		if err != nil {
			return err
		}
		if _, err := found.tables.checkColumns(to); err != nil && !s.worked { // later, a missing column counts as changed
			errs = append(errs, err)
		}
		problems := append(found.problems, s.unpublish(ctx, conn, found.harmful)...)
		if len(errs) == 0 {
			problems = append(problems, s.publish(ctx, conn, found.tables)...)
		}
		for _, w := range problems {
			if !s.worked && errors.Is(w, feed.ErrSetup) {
				errs = append(errs, w)
			}
		}
		if len(errs) > 0 {
			return errlist.Join(errs...)
		}
		found, err = s.readCatalog(ctx, conn, names)
		follow, _ = found.tables.split()
		return err
	})
	s.worked = s.worked || err == nil
	return follow, err
}

const options = `(publish = 'insert, update, delete, truncate', publish_via_partition_root = true)`

// publish creates the publication or completes it. Tables are added one at a time, because one may
// be locked for long.
func (s *source) publish(ctx context.Context, conn *pgx.Conn, all tables) (errs []error) {
	_, rest := all.split()
	if len(rest) == 0 {
		return nil
	}
	var exists, complete bool
	if err := conn.QueryRow(ctx, `
		SELECT count(*) > 0, coalesce(bool_and(pubinsert AND pubupdate AND pubdelete AND pubtruncate AND pubviaroot), false) FROM pg_publication WHERE pubname = $1`, s.slot).
		Scan(&exists, &complete); err != nil {
		return []error{err}
	}
	var do []string
	if exists && !complete {
		if err := s.checkOtherMembers(ctx, conn, all); err != nil {
			return []error{err}
		}
		do = append(do, fmt.Sprintf("ALTER PUBLICATION %s SET %s", s.publication(), options))
	} else if !exists {
		do = append(do, fmt.Sprintf("CREATE PUBLICATION %s WITH %s", s.publication(), options))
	}
	for _, t := range rest {
		for _, name := range t.missing {
			do = append(do, fmt.Sprintf("ALTER PUBLICATION %s ADD TABLE ONLY %s", s.publication(), name))
		}
	}
	for i, statement := range do {
		switch err := execDDL(ctx, conn, statement); code(err) {
		case insufficientPrivilege:
			return append(errs, s.missingPrivileges(ctx, conn, err, rest, do[i:]))
		case duplicateObject: // another instance did it first
		case lockNotAvailable:
			errs = append(errs, fmt.Errorf("%s is blocked by a lock, possibly from VACUUM or CREATE INDEX, and will be retried: %w", statement, err))
		default:
			if err != nil {
				errs = append(errs, err)
			}
		}
	}
	return errs
}

// checkOtherMembers returns an error if completing the publication would start publishing updates or
// deletes of tables whose replica identity has not been checked.
func (s *source) checkOtherMembers(ctx context.Context, conn *pgx.Conn, checked tables) error {
	var oids []uint32
	for _, t := range checked {
		oids = slices.AppendSeq(oids, maps.Keys(t.oids))
	}
	var others bool
	// pg_depend has a row for each published table or schema.
	err := conn.QueryRow(ctx, `
		SELECT NOT (pubupdate AND pubdelete) AND (puballtables OR
			(SELECT count(*) FROM pg_depend WHERE refclassid = p.tableoid AND refobjid = p.oid) >
			(SELECT count(*) FROM pg_publication_rel WHERE prpubid = p.oid AND prrelid = ANY ($2)))
		FROM pg_publication p WHERE pubname = $1`, s.slot, oids).Scan(&others)
	if others {
		return setupError("the publication %s omits updates or deletes and includes other tables: choose another Config.Slot, "+
			"or make sure that they all have a replica identity and run ALTER PUBLICATION %[1]s SET %s", s.publication(), options)
	}
	return err
}

// unpublish removes tables from the publication, so that the application can write to them again.
func (s *source) unpublish(ctx context.Context, conn *pgx.Conn, names []string) (errs []error) {
	for _, name := range names {
		statement := fmt.Sprintf("ALTER PUBLICATION %s DROP TABLE ONLY %s", s.publication(), name)
		if err := execDDL(ctx, conn, statement); err != nil && code(err) != undefinedObject {
			errs = append(errs, setupError("updates of %s are failing, and the feed cannot unpublish it (%w): run %s", name, err, statement))
		}
	}
	return errs
}

// execDDL changes the publication. Its lock does not block writers, but VACUUM can hold it for long.
func execDDL(ctx context.Context, conn *pgx.Conn, statement string) error {
	return conn.PgConn().Exec(ctx, "SET LOCAL lock_timeout = '1s'; "+statement).Close()
}

// missingPrivileges returns a setup error with the statements that a superuser must run.
func (s *source) missingPrivileges(ctx context.Context, conn *pgx.Conn, denied error, of tables, statements []string) error {
	var role, in string
	var creates, exists, ownsPublication, ownsTables bool
	var names []string
	for _, t := range of {
		names = append(names, t.missing...)
	}
	if err := conn.QueryRow(ctx, `
		SELECT quote_ident(current_user), quote_ident(current_database()), has_database_privilege(current_database(), 'CREATE'),
			EXISTS (SELECT FROM pg_publication WHERE pubname = $1),
			EXISTS (SELECT FROM pg_publication WHERE pubname = $1 AND pg_has_role(pubowner, 'USAGE')),
			(SELECT coalesce(bool_and(pg_has_role(relowner, 'USAGE')), true) FROM pg_class WHERE oid IN (SELECT to_regclass(n) FROM unnest($2::text[]) n))`, s.slot, names).
		Scan(&role, &in, &creates, &exists, &ownsPublication, &ownsTables); err != nil {
		return err
	}
	var do []string
	if !creates {
		do = append(do, fmt.Sprintf("GRANT CREATE ON DATABASE %s TO %s", in, role))
	}
	// Only the owner of the publication can unpublish a table whose writes fail.
	transfer := fmt.Sprintf("ALTER PUBLICATION %s OWNER TO %s", s.publication(), role)
	if exists && !ownsPublication {
		do = append(do, transfer)
	}
	if !ownsTables || len(do) == 0 {
		do = append(do, statements...)
		if !exists {
			do = append(do, transfer)
		}
	}
	return setupError("%w: run this as a superuser: %s", denied, strings.Join(do, "; "))
}

func setupError(format string, args ...any) error {
	return fmt.Errorf("%w: %w", feed.ErrSetup, fmt.Errorf(format, args...))
}
