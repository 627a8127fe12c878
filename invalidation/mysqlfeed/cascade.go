package mysqlfeed

import (
	"slices"
	"strconv"
	"strings"

	"github.com/go-mysql-org/go-mysql/replication"
)

// foreignKey is a constraint of a child table. Its column names are in lowercase.
type foreignKey struct {
	columns, referenced []string
	parent              tableName

	deletes bool // deleting the parent row deletes the child row
	clears  bool // deleting the parent row updates the columns
	updates bool // updating the referenced columns updates the columns
}

// cascade describes the changes of a table that InnoDB may propagate to the table of a rule without logging them.
type cascade struct {
	rule     string
	onDelete bool
	onUpdate []string // of these columns
}

// addCascades records, in each ancestor of a rule's table, which changes can reach that table.
func addCascades(rule string, of *table, lookup func(tableName) (*table, error)) error {
	type step struct {
		key                *foreignKey
		onDelete, onUpdate bool
	}
	seen := map[step]bool{}
	// visit follows the keys that delete rows of child or update the given columns, as far as that matters.
	var visit func(child *table, deletes bool, matters func(column string) bool) error
	visit = func(child *table, deletes bool, matters func(string) bool) error {
		for i := range child.foreignKeys {
			key := &child.foreignKeys[i]
			changes := slices.ContainsFunc(key.columns, matters)
			deletesChild := key.deletes && deletes
			clearsChild := key.clears && changes
			s := step{key: key, onDelete: deletesChild || clearsChild, onUpdate: key.updates && changes}
			if seen[s] || !s.onDelete && !s.onUpdate {
				continue
			}
			seen[s] = true
			parent, err := lookup(key.parent)
			if err != nil && code(err) != noTable && code(err) != noDatabase { // a key can outlive its parent
				return err
			}
			c := cascade{rule: rule, onDelete: s.onDelete}
			if s.onUpdate {
				c.onUpdate = key.referenced
			}
			parent.cascades = append(parent.cascades, c)
			if err := visit(parent, c.onDelete, func(column string) bool { return slices.Contains(c.onUpdate, column) }); err != nil {
				return err
			}
		}
		return nil
	}
	return visit(of, true, func(string) bool { return true })
}

// cascaded returns the rules whose tables an event of t may have changed.
func (t *table) cascaded(e *replication.RowsEvent) (rules []string) {
	for _, c := range t.cascades {
		switch e.Type() {
		case replication.EnumRowsEventTypeInsert:
			continue
		case replication.EnumRowsEventTypeDelete:
			if !c.onDelete {
				continue
			}
		default:
			if !(c.onDelete && t.versioned) && !updatesAny(e, c.onUpdate) {
				continue
			}
		}
		rules = append(rules, c.rule)
	}
	return rules
}

// updatesAny reports whether an update may have changed one of the columns.
func updatesAny(e *replication.RowsEvent, columns []string) bool {
	for _, column := range columns {
		i := slices.IndexFunc(e.Table.ColumnNameString(), func(name string) bool { return strings.EqualFold(name, column) })
		if i < 0 {
			return true
		}
		for n := 0; n+1 < len(e.Rows); n += 2 {
			if !unchanged(e, n, i) {
				return true
			}
		}
	}
	return false
}

// logsCascades reports whether the changes that originate at a server include their cascades. That is known only
// for the server itself, and not for one that it replicates.
func (s *serverState) logsCascades(origin uint32) bool {
	return s.settings["innodb_native_foreign_keys"] == "OFF" && s.settings["server_id"] == strconv.FormatUint(uint64(origin), 10)
}
