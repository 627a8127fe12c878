// Package debeziumcases lists changes of a database, with the entries that kafkafeed must invalidate for the events of
// Debezium. The module internal/dev/debezium runs them on real servers and records the events, which the tests of
// kafkafeed replay.
package debeziumcases

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/invalidation/feed"
)

// Case is a table named users, a configuration of Debezium, and changes.
type Case struct {
	Name      string
	MySQL     bool
	Setup     string            // SQL that creates the table
	Connector map[string]string // added to the configuration in the manual
	Topics    []string          // with PREFIX for the connector's; the default is that of users

	Rules       []Rule // the default is ByID and ByEmail
	TableOf     func(string) string
	PrimaryKeys map[string][]string

	Steps []Step // the connector starts after the SQL of the first, and takes a snapshot
}

// Step is a change and its effect.
type Step struct {
	SQL     string
	Want    string // the keys that are invalidated, in the order of the rules
	Finding string // a part of what Check reports
	Awaits  string // a part of a record that can arrive after those of later changes
}

// Rule is a cache whose key is a column.
type Rule struct {
	Column  string
	Integer bool
	Keys    string // that are cached before each step, separated by spaces
}

// No step changes the rows with the last keys of these rules, so those reveal the invalidation of a whole cache.
var (
	ByID    = Rule{Column: "id", Integer: true, Keys: "1 2 3"}
	ByEmail = Rule{Column: "email", Keys: "a b c"}
)

const everything = "1 2 3 a b c"

// All returns the cases.
func All() []Case { return slices.Concat(postgresCases(), mySQLCases()) }

// TopicsWith returns the topics that the feed reads, given the connector's prefix.
func (c *Case) TopicsWith(prefix string) []string {
	topics := c.Topics
	switch {
	case topics != nil:
	case c.MySQL:
		topics = []string{"PREFIX.shop.users"}
	default:
		topics = []string{"PREFIX.public.users"}
	}
	return strings.Fields(strings.ReplaceAll(strings.Join(topics, " "), "PREFIX", prefix))
}

// Entries holds the caches of a case.
type Entries struct {
	client *cache.Client
	rules  []Rule
	caches []*cache.Cache[string, bool]
}

// AddRules creates the caches of the case and adds their rules to a feed.
func (c *Case) AddRules(t testing.TB, f *feed.Feed) *Entries {
	t.Helper()
	server := redistest.Shared(t)
	client, err := cache.Open(server.Client(t), cache.Config{Namespace: server.Prefix(t), ReadBudget: time.Minute, WriteBudget: time.Minute, Heartbeat: cache.Off})
	must(t, err)
	t.Cleanup(func() { client.Close() })
	e := &Entries{client: client, rules: c.Rules}
	if e.rules == nil {
		e.rules = []Rule{ByID, ByEmail}
	}
	for _, rule := range e.rules {
		entries, err := cache.New[string, bool](client, rule.Column, nil, cache.Policy{TTL: time.Hour})
		must(t, err)
		feed.Keys(f, "users", entries, rule.key)
		e.caches = append(e.caches, entries)
	}
	return e
}

func (r Rule) key(row feed.Row) (string, error) {
	if r.Integer {
		n, err := row.Int64(r.Column)
		return fmt.Sprint(n), err
	}
	text, known := row.Lookup(r.Column)
	if !known {
		return "", feed.ErrSkip
	}
	return text, nil
}

// Fill stores all entries.
func (e *Entries) Fill(t testing.TB) {
	t.Helper()
	for i, rule := range e.rules {
		for _, key := range strings.Fields(rule.Keys) {
			must(t, e.caches[i].Set(t.Context(), key, true))
		}
	}
}

// Check compares the entries that are gone with those that a step should invalidate.
func (e *Entries) Check(t testing.TB, step Step) {
	t.Helper()
	var gone []string
	for i, rule := range e.rules {
		for _, key := range strings.Fields(rule.Keys) {
			if cached, _ := e.caches[i].GetCached(t.Context(), key); !cached {
				gone = append(gone, key)
			}
		}
	}
	if got := strings.Join(gone, " "); got != step.Want {
		t.Errorf("%.200q invalidated %q, want %q", step.SQL, got, step.Want)
	}
}

// Findings returns the result of Client.Check as text.
func (e *Entries) Findings(t testing.TB) string { return fmt.Sprint(e.client.Check(t.Context())) }

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
