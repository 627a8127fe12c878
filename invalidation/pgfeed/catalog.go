package pgfeed

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/go-nearside/nearside/invalidation/feed"
)

//go:embed tables.sql
var tablesSQL string

// catalogRow is a row of tables.sql.
type catalogRow struct {
	Asked, Schema, Name, Kind string
	OID, File                 uint32
	Root, Logged              bool
	Shape                     string        // of the root: a hash of its definition and publication
	Columns                   []feed.Column // of the root, without OldValue
	Namesakes                 []string      // of the root: the qualified names of the relations with its name in any schema, starting with itself

	ToastBytes, RowCount int64 // estimates

	Partition, BornPartition bool
	Attached                 string // the transaction that made it a child

	Membership                         uint32 // its entry in the publication, or 0
	AllTables, AllOperations, Filtered bool   // of the publication

	Identity     []string // the columns of its effective replica identity
	FullIdentity bool
	Generated    string // a column of Identity that cannot be published
}

// Values of pg_class.relkind.
const (
	ordinaryTable    = "r"
	partitionedTable = "p"
	foreignTable     = "f"
)

func (r *catalogRow) quoted() string { return pgx.Identifier{r.Schema, r.Name}.Sanitize() }

// unsafe returns an error if publishing the table would make its updates and deletes fail.
func (r *catalogRow) unsafe() error {
	switch {
	case r.Kind != ordinaryTable || !r.Logged:
	case len(r.Identity) == 0 && !r.FullIdentity:
		return setupError("%s has no replica identity, so publishing it makes UPDATE and DELETE fail: add a non-deferrable primary key and set "+
			"REPLICA IDENTITY DEFAULT, or, if it has no generated column, run ALTER TABLE %[1]s REPLICA IDENTITY FULL", r.quoted())
	case r.Generated != "":
		return setupError("the replica identity of %s includes the generated column %s, so publishing it makes UPDATE and DELETE fail: "+
			"use REPLICA IDENTITY DEFAULT or USING INDEX with a key that has no generated column", r.quoted(), r.Generated)
	}
	return nil
}

// catalog is the state of the requested tables at one time.
type catalog struct {
	tables   tables   // those that are safe to publish
	problems []error  // those that wrap feed.ErrSetup exclude a table
	harmful  []string // members of the publication that make the application's writes fail
}

// readCatalog looks up the named tables.
func (s *source) readCatalog(ctx context.Context, conn *pgx.Conn, names []string) (c catalog, err error) {
	result, _ := conn.Query(ctx, tablesSQL, names, s.slot) // CollectRows returns the error
	rows, err := pgx.CollectRows(result, pgx.RowToStructByName[catalogRow])
	if err != nil {
		return c, err
	}
	families := map[string][]catalogRow{}
	for _, row := range rows {
		families[row.Asked] = append(families[row.Asked], row)
		if row.unsafe() != nil {
			c.flagHarmful(&row) // a partition keeps the entry that it had before it was attached
			if row.Partition {
				c.flagHarmful(&families[row.Asked][0])
			}
		}
	}
	for _, name := range names {
		if err := c.add(name, families[name], s.publication()); err != nil {
			c.problems = append(c.problems, err)
		}
	}
	return c, nil
}

func (c *catalog) flagHarmful(r *catalogRow) {
	if r.Membership != 0 && !slices.Contains(c.harmful, r.quoted()) {
		c.harmful = append(c.harmful, r.quoted())
	}
}

// add adds a table, given with its descendants, or returns why it cannot be followed.
func (c *catalog) add(name string, family []catalogRow, publication string) error {
	if len(family) == 0 {
		return setupError("there is no table %s: create it, or name each table as in SQL: products, shop.products, \"Big Table\"", name)
	}
	root := &family[0]
	switch {
	case root.Kind != ordinaryTable && root.Kind != partitionedTable:
		return setupError("%s is not an ordinary or partitioned table: name the tables that it reads", name)
	case root.Partition:
		return setupError("%s is a partition: name the partitioned table instead", name)
	case !root.Logged:
		return setupError("changes to %s are not in the WAL: run ALTER TABLE %s SET LOGGED", name, root.quoted())
	}
	var problems []error
	for _, r := range family {
		if err := r.unsafe(); err != nil {
			problems = append(problems, err)
		}
		if r.Filtered {
			problems = append(problems, setupError("the publication leaves out rows or replica identity columns of %s: run ALTER PUBLICATION %s DROP TABLE ONLY %[1]s", r.quoted(), publication))
		}
		if !r.inWAL() {
			c.problems = append(c.problems, fmt.Errorf("%s, a part of %s, is unlogged or foreign, so its changes are not in the WAL: make it a logged table", r.quoted(), name))
		}
	}
	if shown := 10; len(problems) > shown {
		problems = append(problems[:shown], fmt.Errorf("and %d more parts of %s", len(problems)-shown, name))
	}
	if len(problems) == 0 {
		c.tables = append(c.tables, newTable(name, family))
	}
	return errors.Join(problems...)
}

func (r *catalogRow) inWAL() bool { return r.Logged && r.Kind != foreignTable }
