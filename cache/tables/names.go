package tables

import (
	"regexp"
	"strings"
)

// identifier matches one part of a table's name, with the quotes of PostgreSQL or MySQL or without.
var identifier = regexp.MustCompile("\"(?:[^\"]|\"\")*\"|`(?:[^`]|``)*`|[^.\\s]+")

// maybeSameTable reports whether two names can refer to one table. They can if they differ only in case, quotes, or the
// qualifiers that one of them omits.
func maybeSameTable(a, b string) bool {
	if a == b {
		return true
	}
	partsA, partsB := identifier.FindAllString(a, -1), identifier.FindAllString(b, -1)
	common := min(len(partsA), len(partsB))
	for i := 1; i <= common; i++ {
		if !strings.EqualFold(unquote(partsA[len(partsA)-i]), unquote(partsB[len(partsB)-i])) {
			return false
		}
	}
	return common > 0
}

func unquote(part string) string { return strings.Trim(part, "\"`") }
