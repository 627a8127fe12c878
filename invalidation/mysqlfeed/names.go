package mysqlfeed

import (
	"regexp"
	"strings"
)

// tableName is a qualified table name.
type tableName struct{ database, table string }

func (n tableName) String() string { return quote(n.database) + "." + quote(n.table) }

func quote(name string) string { return "`" + strings.ReplaceAll(name, "`", "``") + "`" }

func unquote(name string) string {
	if strings.HasPrefix(name, "`") {
		return strings.ReplaceAll(name[1:len(name)-1], "``", "`")
	}
	return name
}

// literal quotes a string.
func literal(text string) string {
	return "'" + strings.NewReplacer(`'`, `''`, `\`, `\\`).Replace(text) + "'"
}

// Patterns for identifiers.
const (
	quoted     = "`(?:[^`]|``)+`"
	identifier = "(?:" + quoted + "|[^`.\"'\\s]+)"
)

var qualifiedName = regexp.MustCompile(`^(?:(` + identifier + `)\.)?(` + identifier + `)$`)

// parseName parses the name of a table as it is written in SQL.
func parseName(name, database string) (tableName, error) {
	match := qualifiedName.FindStringSubmatch(name)
	switch {
	case match == nil:
		return tableName{}, setupError("%q is not a table name: name each table as in SQL: products, shop.products, `big table`", name)
	case match[1] != "":
		database = unquote(match[1])
	case database == "":
		return tableName{}, setupError("Config.DSN has no database: add one, or name the table as in shop.%s", name)
	}
	return tableName{database, unquote(match[2])}, nil
}
