package pgfeed_test

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"
	"uuid"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/tables"
	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/internal/dev/tablestest"
	"github.com/go-nearside/nearside/invalidation/feed"
	"github.com/go-nearside/nearside/invalidation/pgfeed"
)

const topicsSchema = `
	CREATE EXTENSION citext; CREATE DOMAIN email AS citext;
	CREATE COLLATION caseless (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
	CREATE TABLE topics (id BIGINT PRIMARY KEY, title TEXT, exact VARCHAR(9) COLLATE "C",
		slug CITEXT, owner email, label TEXT COLLATE caseless, code CHAR(9), token UUID, device UUID, host INET);
	ALTER TABLE topics REPLICA IDENTITY FULL;
	INSERT INTO topics (id, title, slug, token, device) VALUES (7, 'old', 'NEWS', gen_random_uuid(), gen_random_uuid())`

func (p *process) topics(t *testing.T, name string, normalize func(string) string) *cache.Cache[string, string] {
	load := func(ctx context.Context, slug string) (title string, err error) {
		err = p.pool.QueryRow(ctx, "SELECT title FROM topics WHERE slug = $1", slug).Scan(&title)
		return title, err
	}
	c, err := cache.New(p.client, name, cache.Single(load), cache.Policy{TTL: time.Hour}, cache.Hooks[string, string]{Normalize: normalize})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func textOf(column string) func(pgfeed.Row) (string, error) {
	return func(r pgfeed.Row) (string, error) { return r.Text(column) }
}

func TestKeys_RefusesAnInexactColumnWithoutNormalize(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.postgres.SQL(t, topicsSchema)
	p := w.process(t)
	plain := p.topics(t, "plain", nil)
	for _, column := range []string{"slug", "owner", "label", "code", "token", "host"} {
		f := w.feed(t, slog.DiscardHandler)
		pgfeed.Keys(f, "topics", plain, textOf(column))
		mustRefuse(t, f, "Hooks.Normalize")
	}

	type key struct {
		ID    int64
		Token uuid.UUID
		Slug  string
	}
	composite, err := cache.New[key, string](p.client, "composite", nil, cache.Policy{TTL: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	withText := func(column string) *pgfeed.Feed {
		f := w.feed(t, slog.DiscardHandler)
		pgfeed.Keys(f, "topics", composite, func(r pgfeed.Row) (k key, err error) {
			if k.ID, err = r.Int64("id"); err != nil {
				return k, err
			}
			token, _ := r.Lookup("token")
			if k.Token, err = uuid.Parse(token); err != nil {
				return k, err
			}
			k.Slug, err = r.Text(column)
			return k, err
		})
		return f
	}
	mustRefuse(t, withText("slug"), `"slug"`)
	mustRefuse(t, withText("device"), `"device"`)
	mustRefuse(t, withText("token"), `"token"`)
	exact := withText("title")
	feedtest.Run(t, exact)
	reads(t, exact)
}

// The function skips the row of placeholders, so only real rows show what it does with each UUID.
func TestKeys_ChecksEachUUIDOfARow(t *testing.T) {
	t.Parallel()
	type key struct {
		Token uuid.UUID
		Text  string
	}
	for _, c := range []struct {
		column, update string
		whole          bool
	}{
		{"title", "id = id", false}, {"title", "title = 'files/' || token", false},
		{"device", "id = id", true}, {"device", "device = token", true}, {"device", "device = NULL", false},
	} {
		w := newWorld(t)
		w.postgres.SQL(t, topicsSchema+"; UPDATE topics SET "+c.update)
		p := w.process(t)
		composite, err := cache.New[key, string](p.client, "composite", nil, cache.Policy{TTL: time.Hour})
		if err != nil {
			t.Fatal(err)
		}
		f := w.feed(t, slog.DiscardHandler)
		pgfeed.Keys(f, "topics", composite, func(r pgfeed.Row) (k key, err error) {
			token, _ := r.Lookup("token")
			r.Lookup("device") // as a filter would
			k.Text, _ = r.Lookup(c.column)
			if id, _ := r.Int64("id"); id != 7 {
				return k, feed.ErrSkip
			}
			k.Token, err = uuid.Parse(token)
			return k, err
		})
		feedtest.Run(t, f)
		awaitCaughtUp(t, f)
		before := f.Stats().Whole
		w.postgres.SQL(t, "UPDATE topics SET exact = 'new'")
		if err := f.Sync(t.Context()); err != nil {
			t.Fatal(err)
		}
		if whole := f.Stats().Whole > before; whole != c.whole {
			t.Errorf("%+v: invalidated the whole cache: %v", c, whole)
		}
	}
}

func TestKeys_NoSpellingStaysStale(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.postgres.SQL(t, topicsSchema)
	p := w.process(t)
	normalized, conditional := p.topics(t, "normalized", strings.ToLower), p.topics(t, "conditional", nil)
	f := w.feed(t, slog.DiscardHandler)
	pgfeed.Keys(f, "topics", normalized, textOf("slug"))
	pgfeed.Keys(f, "topics", p.topics(t, "exact", nil), func(r pgfeed.Row) (string, error) {
		r.Lookup("exact")
		return r.Text("title")
	})
	pgfeed.Keys(f, "topics", p.products, func(r pgfeed.Row) (int64, error) { // its key has no text
		r.Lookup("slug")
		return byID(r)
	})
	pgfeed.Keys(f, "topics", conditional, func(r pgfeed.Row) (string, error) { // the check at startup does not reach the column
		if id, _ := r.Int64("id"); id != 7 {
			return "", nil
		}
		return r.Text("slug")
	})
	feedtest.Run(t, f)
	feedtest.Eventually(t, "the feed catches up", func() bool { return f.Stats().CaughtUp })
	whole := f.Stats().Whole
	for _, want := range []string{"old", "new"} {
		for _, c := range []*cache.Cache[string, string]{normalized, conditional} {
			feedtest.Eventually(t, c.Name()+" has cached "+want, func() bool {
				r, _ := c.GetResult(t.Context(), "news")
				return r.Value == want && r.Tier != cache.TierLoader
			})
		}
		if want == "old" {
			w.postgres.SQL(t, "UPDATE topics SET title = 'new'")
		}
	}
	if found := fmt.Sprint(p.client.Check(t.Context())); f.Stats().Whole != whole+1 || !strings.Contains(found, "Hooks.Normalize") {
		t.Errorf("%d full invalidations, want 1; Check = %s", f.Stats().Whole-whole, found)
	}
}

func TestIgnore_CountsTheInputsOfGeneratedColumns(t *testing.T) {
	t.Parallel()
	t.Run("a table", func(t *testing.T) {
		w := newWorld(t)
		w.postgres.SQL(t, postsTable("posts", "views + likes", ""))
		checkGeneratedScore(t, w)
	})
	t.Run("a partition", func(t *testing.T) {
		w, ofParent := newWorld(t), "views + likes"
		if w.postgres.SQL(t, "SELECT current_setting('server_version_num')::int >= 160000") == "t" {
			ofParent = "views" // earlier versions require the same expression
		}
		w.postgres.SQL(t, postsTable("posts", ofParent, "PARTITION BY LIST (id)")+postsTable("part", "views + likes", "")+"ALTER TABLE posts ATTACH PARTITION part DEFAULT")
		checkGeneratedScore(t, w)
	})
}

func postsTable(name, score, options string) string {
	return fmt.Sprintf(`
		CREATE TABLE %s (id BIGINT PRIMARY KEY, views INT NOT NULL, likes INT NOT NULL, seen INT NOT NULL,
			score INT GENERATED ALWAYS AS (%s) STORED, fresh BOOL GENERATED ALWAYS AS (seen = 0) STORED) %s;
		CREATE UNIQUE INDEX %[1]s_identity ON %[1]s (id, views, likes, seen);
		ALTER TABLE %[1]s REPLICA IDENTITY USING INDEX %[1]s_identity;`, name, score, options)
}

func checkGeneratedScore(t *testing.T, w *world) {
	w.postgres.SQL(t, "INSERT INTO posts VALUES (1, 0, 0, 0)")
	p := w.process(t)
	set := p.newSet(t)
	var queries atomic.Int64
	original := selecting[int64](p.pool, &queries, "SELECT score::text FROM posts WHERE id = $1")
	score := tablestest.Reading(set, tables.Wrap(set, "score", original,
		tables.Key("posts", "id").Ignore("views", "likes", "seen", "fresh"), tables.AuditRate(cache.Off)))
	w.startSet(t, set)
	for _, step := range []struct {
		column, want string
		queries      int64
	}{{"views", "1", 1}, {"likes", "2", 1}, {"seen", "2", 0}} {
		awaitHit(t, &queries, func() { _, _ = score(1) })
		before := queries.Load()
		w.write(t, set, "UPDATE posts SET "+step.column+" = 1")
		if got, err := score(1); got != step.want || queries.Load()-before != step.queries {
			t.Errorf("after a change of %s: %q, %v, with %d queries", step.column, got, err, queries.Load()-before)
		}
	}
}
