package mysqlfeed

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/go-nearside/nearside/invalidation/feed"
)

// catalog describes the tables of the rules, and those whose changes cascade to them. It may be newer than the
// events being read. That is safe, because the DDL in between invalidates the tables when it is reached.
type catalog struct {
	foldCase bool // the server ignores the case of table names
	tables   map[tableName]*table
	problems map[string]error // by rule, why its changes may be missed
	read     time.Time

	columnErrors []error
}

// table is a table whose changes matter.
type table struct {
	definition
	rules    []string  // its names in the rules
	cascades []cascade // from it to the tables of rules
}

// definition holds the parts of SHOW CREATE TABLE that the binary log lacks.
type definition struct {
	columns     []feed.Column
	foreignKeys []foreignKey
	types       map[string]string // by column, zeroFill or a type of MariaDB that is logged as a binary string
	versioned   bool              // a delete is logged as an update
	engine      string
	text        string // without the parts that change no rows
}

const zeroFill = "zerofill"

// affected returns the rules that a change to the table may concern.
func (t *table) affected() []string {
	rules := slices.Clone(t.rules)
	for _, c := range t.cascades {
		rules = append(rules, c.rule)
	}
	return rules
}

func (c *catalog) key(name tableName) tableName {
	if c.foldCase {
		return tableName{strings.ToLower(name.database), strings.ToLower(name.table)}
	}
	return name
}

// readCatalog looks up the tables of the rules.
func (s *session) readCatalog(ctx context.Context, server *serverState) (*catalog, error) {
	c := &catalog{foldCase: server.settings["lower_case_table_names"] != "0", tables: map[tableName]*table{}, problems: map[string]error{}, read: time.Now()}
	failures := map[tableName]error{}
	lookup := func(name tableName) (*table, error) {
		name = c.key(name)
		if c.tables[name] == nil {
			t := new(table)
			t.definition, failures[name] = s.db.readDefinition(ctx, name)
			c.tables[name] = t
			if !server.logs(name.database) {
				failures[name] = setupError("the binary log omits the database of %v: change binlog-do-db or binlog-ignore-db, and restart the server", name)
			}
		}
		return c.tables[name], failures[name]
	}
	for _, rule := range s.to.Tables() {
		name, err := parseName(rule, s.config.DBName)
		if err == nil {
			var t *table
			t, err = lookup(name)
			t.rules = append(t.rules, rule)
			if err == nil {
				err = addCascades(rule, t, lookup)
			}
		}
		if errors.Is(err, feed.ErrSetup) {
			c.problems[rule] = err
		} else if err != nil {
			return nil, err
		}
	}
	c.columnErrors = c.checkColumns(s.to) // always, because that also tells the rules the types of their keys
	return c, nil
}

// checkColumns compares the options of the rules with the tables that can be followed.
func (c *catalog) checkColumns(to *feed.Sink) (errs []error) {
	for _, t := range c.tables {
		for _, rule := range t.rules {
			if c.problems[rule] == nil {
				_, err := to.CheckColumns(rule, t.columns, true) // formatProblems covers the old values
				errs = append(errs, err)
			}
		}
	}
	return errs
}

func (s *serverState) logs(database string) bool {
	if len(s.only) > 0 {
		return slices.Contains(s.only, database)
	}
	return !slices.Contains(s.ignored, database)
}

// resolves reports whether a problem of an earlier catalog has gone.
func (c *catalog) resolves(earlier *catalog) bool {
	for rule := range earlier.problems {
		if c.problems[rule] == nil {
			return true
		}
	}
	return false
}

// changedSince returns the rules that are affected by a table whose definition differs in an earlier catalog.
func (c *catalog) changedSince(earlier *catalog) (rules []string) {
	for name, t := range earlier.tables {
		if now := c.tables[name]; now != nil && now.text != t.text {
			rules = append(rules, t.affected()...)
		}
	}
	return rules
}

// unloggedEngines store their rows elsewhere, so these can change without events under the table's name.
var unloggedEngines = []string{"FEDERATED", "MRG_MYISAM", "CONNECT", "SPIDER"}

// readDefinition uses SHOW CREATE TABLE, because information_schema silently omits what the user may not see.
func (d *database) readDefinition(ctx context.Context, name tableName) (definition, error) {
	row, err := d.row(ctx, "SHOW CREATE TABLE "+name.String())
	const view = "%v is a view: name the tables that it reads"
	switch {
	case code(err) == tableDenied && strings.Contains(err.Error(), "SHOW VIEW"), err == nil && len(row) > 2:
		return definition{}, setupError(view, name)
	case code(err) == tableDenied, code(err) == databaseDenied:
		return definition{}, setupError("%w: check the name, and run GRANT SELECT ON %v TO %s", err, name, d.account(ctx))
	case code(err) == noTable, code(err) == noDatabase, code(err) == badTableName:
		return definition{}, setupError("there is no table %v: %w", name, err)
	case err != nil:
		return definition{}, fmt.Errorf("reading the definition of %v: %w", name, err)
	}
	def := parseDefinition(row[1], name.database)
	if slices.Contains(unloggedEngines, def.engine) {
		return def, setupError("%v has the engine %s, whose changes may not be logged: name the tables that store its rows", name, def.engine)
	}
	return def, nil
}

var (
	quotedName     = regexp.MustCompile(quoted)
	quotedList     = `\(((?:` + quoted + `(?:, ?)?)+)\)`
	foreignKeyLine = regexp.MustCompile(`(?m)^  CONSTRAINT ` + quoted + ` FOREIGN KEY ` + quotedList + ` REFERENCES (?:(` + quoted + `)\.)?(` + quoted + `) ` + quotedList + `(.*)`)
	typedColumn    = regexp.MustCompile(`(?m)^  (` + quoted + `) (?:decimal\S+ unsigned )?(uuid|inet4|inet6|zerofill)\b`)
	columnLine     = regexp.MustCompile(`(?m)^  (` + quoted + `) (\w+(?:\([\d,]+\))?)(.*)`)
	keyType        = regexp.MustCompile(`^((tiny|small|medium|big)?int|(var)?char|(tiny|medium|long)?text|uuid)\b|^decimal\(\d+,0\)`) // an enum also equals its number
	harmlessPart   = regexp.MustCompile(` AUTO_INCREMENT=\d+|,\n  (?:\w+ )?KEY ` + quoted + `.*[^,\n]`)                               // and secondary indexes
	optionsLine    = regexp.MustCompile(`(?m)^\).*? ENGINE=(\w+).*`)
)

// parseDefinition parses the output of SHOW CREATE TABLE, which has one line for each column and constraint.
func parseDefinition(text, database string) definition {
	def := definition{types: map[string]string{}, text: harmlessPart.ReplaceAllString(text, "")}
	columns := func(list string) (names []string) {
		for _, name := range quotedName.FindAllString(list, -1) {
			names = append(names, strings.ToLower(unquote(name)))
		}
		return names
	}
	for _, m := range foreignKeyLine.FindAllStringSubmatch(text, -1) {
		key := foreignKey{columns: columns(m[1]), parent: tableName{cmp.Or(unquote(m[2]), database), unquote(m[3])}, referenced: columns(m[4])}
		key.deletes = strings.Contains(m[5], "ON DELETE CASCADE")
		key.clears = strings.Contains(m[5], "ON DELETE SET")
		key.updates = strings.Contains(m[5], "ON UPDATE CASCADE") || strings.Contains(m[5], "ON UPDATE SET")
		def.foreignKeys = append(def.foreignKeys, key)
	}
	options := optionsLine.FindString(text)
	for _, m := range columnLine.FindAllStringSubmatch(text, -1) {
		def.columns = append(def.columns, feed.Column{
			Name: unquote(m[1]), Type: m[2], Key: keyType.MatchString(m[2]), OldValue: true, Inexact: isInexact(m[2], m[3], options),
		})
	}
	for _, m := range typedColumn.FindAllStringSubmatch(text, -1) {
		def.types[unquote(m[1])] = m[2]
	}
	if m := optionsLine.FindStringSubmatch(text); m != nil {
		def.engine = strings.ToUpper(m[1])
		def.versioned = strings.Contains(m[0], "WITH SYSTEM VERSIONING")
	}
	return def
}
