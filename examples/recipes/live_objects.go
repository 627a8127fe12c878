package recipes

import (
	"context"
	"errors"
	"html/template"
	"log"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/go-nearside/nearside/cache"
)

// Template is a compiled html/template with its source.
type Template struct {
	*template.Template
	Source string
}

// Templates caches them by name.
type Templates = cache.Cache[string, Template]

func newTemplates(client *cache.Client, db *pgxpool.Pool) (*Templates, error) {
	compile := func(ctx context.Context, name string) (t Template, err error) {
		err = db.QueryRow(ctx, "SELECT source FROM templates WHERE name = $1", name).Scan(&t.Source)
		if errors.Is(err, pgx.ErrNoRows) {
			return t, cache.ErrNotFound
		} else if err != nil {
			return t, err
		}
		t.Template, err = template.New(name).Parse(t.Source)
		return t, err
	}
	return cache.New(client, "template", cache.Single(compile), cache.Policy{TTL: 24 * time.Hour, LocalOnly: true}, cache.Hooks[string, Template]{
		Equal: func(cached, loaded Template) bool { return cached.Source == loaded.Source }, // needed only for audits
	})
}

func saveTemplate(ctx context.Context, db *pgxpool.Pool, templates *Templates, name, source string) error {
	if _, err := template.New(name).Parse(source); err != nil {
		return err // loader errors are not cached, so every read would query and parse it again
	}
	_, err := db.Exec(ctx, "INSERT INTO templates VALUES ($1, $2) ON CONFLICT (name) DO UPDATE SET source = $2", name, source)
	if err := templates.Invalidate(context.WithoutCancel(ctx), name); err != nil { // reaches every instance
		log.Print(err)
	}
	return err
}
