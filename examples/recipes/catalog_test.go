package recipes

import (
	"errors"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// catalog is one instance of a service.
type catalog struct {
	products  *Products
	templates *Templates
	pages     *cache.Cache[Page, string]
}

func newCatalog(t *testing.T, server *redistest.Server, db *pgxpool.Pool) (c catalog) {
	client := openClient(t, server)
	lists, err := newLists(client, db)
	must(t, err)
	c.products, err = newProducts(client, db)
	must(t, err)
	c.templates, err = newTemplates(client, db)
	must(t, err)
	c.pages, err = newPages(client, lists, c.products, c.templates)
	must(t, err)
	return c
}

func TestPages_FollowRowsListsAndTemplates(t *testing.T) {
	ctx, db, server := t.Context(), openDB(t), redistest.Start(t)
	writer, reader := newCatalog(t, server, db), newCatalog(t, server, db)
	expect := func(category, want string) {
		t.Helper()
		if html, err := writer.pages.Get(ctx, Page{category, 0}); html != want || err != nil {
			t.Fatalf("the writer's page is %q, %v; want %q", html, err, want)
		}
		redistest.Eventually(t, "the other instance has cached "+want, func() bool {
			r, err := reader.pages.GetResult(ctx, Page{category, 0})
			return r.Value == want && r.Tier == cache.TierLocal && err == nil
		})
	}
	if _, err := writer.pages.Get(ctx, Page{"toys", 0}); !errors.Is(err, cache.ErrNotFound) {
		t.Errorf("without a template: %v", err)
	}
	must(t, saveTemplate(ctx, db, writer.templates, "category", "{{range .}}{{.Name}} {{.Cents}};{{end}}"))
	expect("toys", "kite 100;ball 200;")
	expect("tools", "saw 300;")
	must(t, setPrice(ctx, db, writer.products, 2, 250))
	expect("toys", "kite 100;ball 250;")
	_, err := rename(ctx, db, writer.products, 1, "drone")
	must(t, err)
	expect("toys", "drone 100;ball 250;")
	must(t, move(ctx, db, writer.products, 1, "tools"))
	expect("toys", "ball 250;")
	expect("tools", "drone 100;saw 300;")
	if saveTemplate(ctx, db, writer.templates, "category", "{{") == nil {
		t.Error("an invalid template was saved")
	}
	must(t, saveTemplate(ctx, db, writer.templates, "category", "{{len .}}"))
	expect("tools", "2")
}

// Shadow mode compares every hit with the source, as an audit does.
func TestTemplates_AreComparedBySource(t *testing.T) {
	ctx, db := t.Context(), openDB(t)
	templates := newCatalog(t, redistest.Start(t), db).templates
	must(t, saveTemplate(ctx, db, templates, "category", "old"))
	must(t, templates.SetMode(cache.ModeShadow))
	redistest.Eventually(t, "an unchanged template matches", func() bool {
		_, err := templates.Get(ctx, "category")
		return err == nil && templates.Stats().AuditMatches > 0
	})
	_, err := db.Exec(ctx, "UPDATE templates SET source = 'new'")
	must(t, err)
	before := templates.Stats().AuditMatches
	if got, err := templates.Get(ctx, "category"); got.Source != "new" || err != nil {
		t.Fatalf("got %q, %v", got.Source, err)
	}
	if templates.Stats().AuditMatches != before {
		t.Error("a changed template matches")
	}
}

func TestProducts_WorkWithoutRedis(t *testing.T) {
	ctx, db, server := t.Context(), openDB(t), redistest.Start(t)
	products := newCatalog(t, server, db).products
	expect := func(want string) {
		t.Helper()
		if list, err := getInOrder(ctx, products, []int64{3, 404, 1}); fmt.Sprint(list) != want || err != nil {
			t.Errorf("got %v, %v; want %s", list, err, want)
		}
	}
	expect("[{3 saw tools 300} {1 kite toys 100}]")
	server.Kill(t)
	must(t, setPrice(ctx, db, products, 3, 350))
	if p, err := rename(ctx, db, products, 1, "drone"); p.Name != "drone" || err != nil {
		t.Errorf("rename returned %v, %v", p, err)
	}
	expect("[{3 saw tools 350} {1 drone toys 100}]")
	if _, err := rename(ctx, db, products, 404, "ghost"); !errors.Is(err, pgx.ErrNoRows) {
		t.Errorf("renaming a missing row: %v", err)
	}
}
