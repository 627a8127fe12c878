package feed_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/cachetest"
	"github.com/go-nearside/nearside/internal/dev/fakelog"
	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/invalidation/feed"
)

func TestUpdate_ConcernsOnlyRulesWhoseColumnsMayHaveChanged(t *testing.T) {
	columns := []string{"id", "name", "seen"}
	complete := feed.NewRow(columns, [][]byte{[]byte("1"), []byte("a"), []byte("2")}).Complete()
	tagOfID := func(r feed.Row) ([]string, error) {
		id, err := r.Text("id")
		return []string{id}, err
	}
	for name, test := range map[string]struct {
		options feed.Options
		row     feed.Row
		changed string
		rule    func(feed.Row) ([]string, error)
		skipped bool
	}{
		"no options":                 {feed.Options{}, complete, "seen", tagOfID, false},
		"unlisted column":            {feed.Options{Columns: []string{"name"}}, complete, "seen", tagOfID, true},
		"listed column":              {feed.Options{Columns: []string{"name"}}, complete, "name", tagOfID, false},
		"ignored column":             {feed.Options{Ignore: []string{"seen"}}, complete, "seen", tagOfID, true},
		"other than the ignored one": {feed.Options{Ignore: []string{"seen"}}, complete, "name", tagOfID, false},
		"unlisted key":               {feed.Options{Columns: []string{"name"}}, complete, "id", tagOfID, false},
		"ignored key":                {feed.Options{Ignore: []string{"id"}}, complete, "id", tagOfID, false},
		"unknown column":             {feed.Options{Columns: []string{"title"}}, complete, "seen", tagOfID, false},
		"other case":                 {feed.Options{Ignore: []string{"SEEN"}}, complete.IgnoreCase(), "seen", tagOfID, true},
		"omitted column":             {feed.Options{Ignore: []string{"seen"}}, complete.Complete("body"), "seen", tagOfID, false},
		"row that may lack columns":  {feed.Options{Ignore: []string{"seen"}}, feed.NewRow(columns, nil), "seen", tagOfID, false},
		"rule that panics":           {feed.Options{Ignore: []string{"seen"}}, complete, "seen", func(feed.Row) ([]string, error) { panic("rule") }, false},
	} {
		t.Run(name, func(t *testing.T) {
			_, sink := startSink(t, func(f *feed.Feed) { feed.TagsWith(f, "rows", openLocal(t), test.rule, test.options) })
			batch := sink.Batch()
			batch.Update("rows", func(column string) bool { return column != test.changed }, test.row)
			if batch.Empty() != test.skipped {
				t.Errorf("skipped = %t", batch.Empty())
			}
		})
	}
}

func TestOptions_IdentifyTheRuleInCheckpoints(t *testing.T) {
	client := openLocal(t)
	targetOf := func(options feed.Options) string {
		_, sink := startSink(t, func(f *feed.Feed) { feed.TagsWith(f, "rows", client, oneTag, options) })
		return sink.Targets()[0]
	}
	if got := targetOf(feed.Options{}); got != "rows > nearside, tags (local)" {
		t.Errorf("the name without options is %q, which stored checkpoints do not have", got)
	}
	if targetOf(feed.Options{Columns: []string{"a", "b"}}) != targetOf(feed.Options{Columns: []string{"b", "a", "a"}}) {
		t.Error("the order of the columns matters")
	}
	var targets []string
	for _, options := range []feed.Options{{}, {Columns: []string{"a"}}, {Columns: []string{"a", "b"}}, {Ignore: []string{"a"}}, {Keys: []string{"a"}}, {Version: "a"}} {
		target := targetOf(options)
		if slices.Contains(targets, target) {
			t.Errorf("%+v has the target of other options", options)
		}
		targets = append(targets, target)
	}
}

func oneTag(feed.Row) ([]string, error) { return []string{"tag"}, nil }

func TestOptions_InvalidOnesFailRun(t *testing.T) {
	for _, options := range []feed.Options{{Columns: []string{"a"}, Ignore: []string{"b"}}, {Keys: []string{""}}} {
		f := new(fakelog.Log).Feed(t)
		feed.TagsWith(f, "rows", openLocal(t), oneTag, options)
		if _, ok := errors.AsType[*cache.ConfigError](f.Run(t.Context())); !ok {
			t.Errorf("%+v was accepted", options)
		}
	}
}

func TestQueue_SkippedTransactionNeedsNoVisibilityCheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := new(fakelog.Log)
		client := openLocal(t)
		f := log.Feed(t)
		feed.Tags(f, "skipped", client, func(feed.Row) ([]string, error) { return nil, feed.ErrSkip })
		feed.Tags(f, "no tags", client, func(feed.Row) ([]string, error) { return nil, nil })
		feed.TagsWith(f, "ignored", client, oneTag, feed.Options{Ignore: []string{"seen"}})
		feedtest.Run(t, f)
		for _, table := range []string{"skipped", "no tags", "ignored"} {
			log.Commit(table, fakelog.Row{"seen": "1"}, fakelog.Row{"seen": "2"})
		}
		synctest.Wait()
		must(t, f.Sync(t.Context()))
		if n := log.Checks.Load(); n != 0 || f.Stats().Rows != 0 {
			t.Errorf("%d checks for %d rows", n, f.Stats().Rows)
		}
	})
}

// A rule on a table whose last_login_at changes with each request made a service slower than it was without a cache.
func TestCheck_ReportsEntriesThatAreInvalidatedConstantly(t *testing.T) {
	for name, test := range map[string]struct {
		policy        cache.Policy
		changes       bool // the value, with each write
		readsPerWrite int
		want          string
	}{
		"unchanged":                 {cache.Policy{TTL: time.Hour}, false, 3, "come back unchanged"},
		"unchanged live objects":    {cache.Policy{TTL: time.Hour, LocalOnly: true}, false, 3, "come back unchanged"},
		"changed, but never reused": {cache.Policy{TTL: time.Hour}, true, 1, "over 20 times a minute:"},
		"changed and reused":        {cache.Policy{TTL: time.Hour}, true, 3, ""},
		"unchanged, but many hits":  {cache.Policy{TTL: time.Hour}, false, 20, ""},
		"short TTL":                 {cache.Policy{TTL: time.Second}, false, 3, ""},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				client := cachetest.NewRedis(t).Open(cache.Config{})
				rows := cachetest.NewSource(map[int64]int{1: 0})
				users, err := cache.New(client, "users", rows.Load, test.policy, cache.Hooks[int64, int]{Equal: func(a, b int) bool { return a == b }})
				must(t, err)
				log := new(fakelog.Log)
				f := log.Feed(t)
				feed.Keys(f, "users", users, byID)
				feedtest.Run(t, f)
				for i := range 25 {
					for range test.readsPerWrite {
						_, err := users.Get(t.Context(), 1)
						must(t, err)
						synctest.Wait()
					}
					if test.changes {
						rows.Put(1, i+1)
					}
					log.Commit("users", fakelog.Row{"id": "1"}, fakelog.Row{"id": "1"})
					must(t, f.Sync(t.Context()))
				}
				got := fmt.Sprint(client.Check(context.Background()))
				if strings.Contains(got, "invalidated over") != (test.want != "") || !strings.Contains(got, test.want) {
					t.Errorf("got %s, want %q", got, test.want)
				}
			})
		})
	}
}

func TestKeysWith_IgnoredColumnKeepsTheEntry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rows := cachetest.NewSource(map[int64]string{1: "ada"})
		users, err := cache.New(openLocal(t), "users", rows.Load, cache.Policy{TTL: time.Hour})
		must(t, err)
		log := new(fakelog.Log)
		f := log.Feed(t)
		feed.KeysWith(f, "users", users, byID, feed.Options{Ignore: []string{"last_login_at"}})
		feedtest.Run(t, f)
		synctest.Wait()
		for _, column := range []string{"last_login_at", "last_login_at", "name", "last_login_at"} {
			log.Commit("users", fakelog.Row{"id": "1", column: "old"}, fakelog.Row{"id": "1", column: "new"})
			must(t, f.Sync(t.Context()))
			_, err := users.Get(t.Context(), 1)
			must(t, err)
			synctest.Wait()
		}
		if n := rows.Loads(1); n != 2 {
			t.Errorf("%d loads", n)
		}
	})
}

// In PostgreSQL 14 and 15, a child table can generate a column that is an ordinary one in its parent.
func TestUpdate_CountsAColumnThatTheRowLacks(t *testing.T) {
	w := newWorld(t, redistest.Shared(t))
	_, sink := startSink(t, func(f *feed.Feed) {
		feed.KeysWith(f, "rows", w.rows, func(r feed.Row) (int64, error) { return r.Int64("id") }, feed.Options{Ignore: []string{"views"}})
	})
	if _, err := sink.CheckColumns("rows", []feed.Column{{Name: "id"}, {Name: "views"}, {Name: "score"}}, false); err != nil {
		t.Fatal(err)
	}
	for _, columns := range [][]string{{"id", "views", "score"}, {"id", "views"}} {
		batch := sink.Batch()
		batch.Update("rows", func(column string) bool { return column != "views" }, feed.NewRow(columns, [][]byte{[]byte("1")}).Complete())
		if complete := len(columns) == 3; batch.Empty() != complete {
			t.Errorf("%v: empty is %v", columns, batch.Empty())
		}
	}
}
