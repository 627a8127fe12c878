package pgfeed

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/go-nearside/nearside/cache"
)

var qualifiedName = regexp.MustCompile(`^(?:"[^"]*"|[^".])+\.`)

// ambiguousNames reports the unqualified tables that exist in several schemas. The search_path of the application may lead
// to another one than that of the feed.
func (ts tables) ambiguousNames() (found []cache.Finding) {
	for _, t := range ts {
		names := t.family[0].Namesakes
		if len(names) < 2 || qualifiedName.MatchString(t.asked) {
			continue
		}
		listed := strings.Join(names[:min(len(names), maxNamesakes)], ", ")
		if len(names) > maxNamesakes {
			listed += fmt.Sprintf(" and %d more", len(names)-maxNamesakes)
		}
		found = append(found, cache.Finding{
			Severity: cache.SeverityWarning,
			What:     fmt.Sprintf("the table %s exists in several schemas, and the feed follows %s", t.asked, names[0]),
			Why:      "if the application reads another one, its changes are never invalidated",
			Do:       "name the table with its schema, as one of " + listed,
		})
	}
	return found
}

// maxNamesakes bounds the advice for a database with a schema for each tenant.
const maxNamesakes = 10
