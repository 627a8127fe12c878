package kafkafeed

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/go-nearside/nearside/cache"
)

// tableID is the name of a table in an event.
type tableID struct{ db, schema, table string }

// tableOf derives the table from a topic, which Debezium names prefix.schema.table or
// prefix.database.table.
func tableOf(topic string) tableID {
	parts := append([]string{"", ""}, strings.Split(topic, ".")...)
	parts = parts[len(parts)-3:]
	return tableID{parts[0], parts[1], parts[2]}
}

// matcher finds the rules for a table, and remembers the tables that a rule probably should have matched.
type matcher struct {
	rules   []string
	tableOf func(string) string // Config.TableOf

	routed     bool // a topic has carried a table with another name
	matched    map[string]bool
	nearMisses map[string]string // the likely table, by rule
	partitions map[string]string // a likely partition, by rule
	panics     map[string]string // of tableOf, by table
}

func newMatcher(rules []string, tableOf func(string) string) matcher {
	return matcher{
		rules: rules, tableOf: tableOf,
		matched: map[string]bool{}, nearMisses: map[string]string{}, partitions: map[string]string{}, panics: map[string]string{},
	}
}

// mapped applies Config.TableOf. If that panics, it records the panic and returns the table unchanged.
func (m *matcher) mapped(id tableID) (mapped tableID) {
	mapped = id
	if m.tableOf != nil && id.table != "" {
		delete(m.panics, id.table)
		defer func() {
			if value := recover(); value != nil {
				m.panics[id.table] = fmt.Sprint("panic: ", value)
			}
		}()
		mapped.table = m.tableOf(id.table)
	}
	return mapped
}

// exact returns the rules that name a table.
func (m *matcher) exact(id tableID) (rules []string) {
	names := []string{id.table, id.schema + "." + id.table, id.db + "." + id.table, id.db + "." + id.schema + "." + id.table}
	for _, rule := range m.rules {
		if slices.Contains(names, rule) {
			rules = append(rules, rule)
		}
	}
	return rules
}

// partitionSuffix matches the usual endings of a partition's name, such as _2026_12, _p3, _y2026m12 and _default.
var partitionSuffix = regexp.MustCompile(`(?i)^_((p|y|part|partition)_?)?\d+(_?[mdwq]?\d+)*$|^_default$`)

// likelyParents returns the rules for the tables of which id is a partition, judging by its name.
func (m *matcher) likelyParents(id tableID) (rules []string) {
	for _, rule := range m.rules {
		parent := tableID{id.db, id.schema, tableOf(rule).table}
		if suffix, ok := strings.CutPrefix(id.table, parent.table); ok && partitionSuffix.MatchString(suffix) && slices.Contains(m.exact(parent), rule) {
			rules = append(rules, rule)
		}
	}
	return rules
}

// match returns the rules for the table of an event. A likely partition gets the rules of its table, because
// a wrong guess only invalidates more.
func (m *matcher) match(event tableID) []string {
	id := m.mapped(event)
	if m.panics[event.table] != "" { // it may be a partition of any table
		return m.rules
	}
	if id.table == "" { // a rule for the very name outranks Config.TableOf
		id = event
		if len(m.exact(event)) == 0 {
			return nil
		}
	}
	rules := m.exact(id)
	if id != event {
		rules = append(rules, m.exact(event)...)
	}
	for _, rule := range rules {
		m.matched[rule] = true
		delete(m.nearMisses, rule)
	}
	for _, rule := range m.rules {
		table := strings.Trim(tableOf(rule).table, "\"`")
		likePartition := len(rules) == 0 && strings.HasPrefix(id.table, table+"_")
		similar := strings.EqualFold(table, id.table) || likePartition
		if similar && !m.matched[rule] {
			m.nearMisses[rule] = cmp.Or(id.schema, id.db) + "." + id.table
		}
	}
	if len(rules) == 0 {
		rules = m.likelyParents(id)
		for _, rule := range rules {
			m.partitions[rule] = id.table
		}
	}
	return rules
}

// withoutTopic returns the rules that have matched no event, and whose table is not in the name of a topic. That shows
// nothing if the topics are not named after their tables.
func (m *matcher) withoutTopic(topics []string) []string {
	hasDefaultName := func(topic string) bool { return tableOf(topic).db != "" }
	if m.routed || !slices.ContainsFunc(topics, hasDefaultName) {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(m.rules), func(rule string) bool {
		table := tableOf(rule).table
		return m.matched[rule] || slices.ContainsFunc(topics, func(topic string) bool {
			id := tableOf(topic)
			return id.table == table || m.mapped(id).table == table || slices.Contains(m.likelyParents(id), rule)
		})
	})
}

const partitionAdvice = `map partitions to their table in Config.TableOf, or return "" there for an unrelated table`

func (m *matcher) findings() (found []cache.Finding) {
	if tables := slices.Sorted(maps.Keys(m.panics)); len(tables) > 0 {
		found = append(found, cache.Finding{
			Severity: cache.SeverityError, What: fmt.Sprintf("Config.TableOf failed for %s: %s", tables[0], m.panics[tables[0]]),
			Why: "its events are passed to all rules, and its topic is read only if it is in Config.Topics", Do: "return unknown names unchanged",
		})
	}
	for _, rule := range slices.Sorted(maps.Keys(m.nearMisses)) {
		if m.partitions[rule] == "" {
			found = append(found, cache.Finding{
				Severity: cache.SeverityWarning, What: fmt.Sprintf("the rule for %s has matched no event", rule), Why: "table names are compared exactly",
				Do: "if you meant " + m.nearMisses[rule] + ", use that name, or map it in Config.TableOf if it is a partition",
			})
		}
	}
	for _, rule := range slices.Sorted(maps.Keys(m.partitions)) {
		found = append(found, cache.Finding{
			Severity: cache.SeverityWarning, What: fmt.Sprintf("%s looks like a partition of %s, and is treated as one", m.partitions[rule], rule),
			Why: "the topics of further partitions are not read", Do: partitionAdvice,
		})
	}
	return found
}
