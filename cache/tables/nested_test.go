package tables_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/tables"
	"github.com/go-nearside/nearside/internal/dev/fakelog"
)

func TestWrap_AResultDependsOnTheRowsOfItsInnerCalls(t *testing.T) {
	changes := map[string]func(*world){
		"rename":   func(w *world) { w.rename("eve") },
		"see":      func(w *world) { w.write(1, &user{ID: 1, Team: 7, Name: "ada", SeenAt: 1}) },
		"insert":   func(w *world) { w.write(3, &user{ID: 3, Team: 9, Name: "cy"}) },
		"stranger": func(w *world) { w.write(2, &user{ID: 2, Team: 8, Name: "rob"}) },
		"page":     func(w *world) { w.log.Commit("pages", nil, fakelog.Row{"id": "5"}) },
	}
	for name, test := range map[string]struct {
		inner func(context.Context, instance)
		want  string
	}{
		"with the context":          {func(ctx context.Context, in instance) { _, _ = in.byID(ctx, 1) }, "page rename"},
		"in a goroutine with it":    {func(ctx context.Context, in instance) { inGoroutine(func() { _, _ = in.byID(ctx, 1) }) }, "page rename"},
		"without it":                {func(_ context.Context, in instance) { _, _ = in.byName("ada") }, "page rename"},
		"in a goroutine without it": {func(_ context.Context, in instance) { inGoroutine(func() { _, _ = in.byName("ada") }) }, "page rename"},
		"several":                   {func(ctx context.Context, in instance) { _, _ = in.ofTeam(9); _, _ = in.byID(ctx, 2) }, "page insert stranger"},
		"a missing key":             {func(ctx context.Context, in instance) { _, _ = in.byID(ctx, 3) }, "page insert"},
		"a missing name":            {func(_ context.Context, in instance) { _, _ = in.byName("cy") }, "page rename insert stranger"},
		"a modified result": {func(_ context.Context, in instance) {
			u, _ := in.byName("ada")
			if u != nil {
				u.ID = 2
			}
		}, "page rename"},
	} {
		for change, apply := range changes {
			t.Run(name+"/"+change, func(t *testing.T) {
				inWorld(t, func(t *testing.T, w *world) {
					in := w.declare(cache.Config{})
					middle := tables.Wrap(in.Set, "middle", func(ctx context.Context) (int, error) {
						test.inner(ctx, in)
						return 1, nil
					}, tables.Table("none"))
					page := tables.Wrap(in.Set, "page", func(ctx context.Context, _ int) (int, error) { return middle(ctx) }, tables.Key("pages", "id"))
					w.start(in.Set)
					got := w.reloads(in.Set, func() { _, _ = page(t.Context(), 5) }, func() { apply(w) })
					if got != strings.Contains(test.want, change) || findings(in.Set) != "[]" {
						t.Errorf("reloaded = %t, with the findings %s", got, findings(in.Set))
					}
				})
			})
		}
	}
}

func TestWrap_ManyInnerCallsDependOnTheWholeTable(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		in := w.declare(cache.Config{})
		all := tables.Wrap(in.Set, "all", func(ctx context.Context) (int, error) {
			for _, id := range sequence(2 * cache.MaxTags) {
				_, _ = in.byID(ctx, int64(id))
			}
			return 1, nil
		}, tables.Table("none"))
		w.start(in.Set)
		if !w.reloads(in.Set, func() { _, _ = all(t.Context()) }, func() { w.rename("eve") }) {
			t.Error("the result was kept")
		}
	})
}

func TestWrap_ReportsInnerDeclarationsThatCannotApply(t *testing.T) {
	for name, test := range map[string]struct {
		otherSet bool
		options  []tables.Option
		cached   bool
	}{
		"shared":                {false, []tables.Option{tables.Table("pages"), tables.Shared()}, false},
		"shared, repeated":      {false, []tables.Option{tables.Table("public.users"), tables.Shared()}, true},
		"another set":           {true, []tables.Option{tables.Table("pages")}, false},
		"another set, repeated": {true, []tables.Option{anyUser}, true},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				in := w.declare(cache.Config{})
				set := in.Set
				if test.otherSet {
					must(t, in.Start(t.Context(), nil))
					set = w.newSet(cache.Config{Namespace: "other"})
				}
				page := tables.Wrap(set, "page", func() (*user, error) { return in.byName("ada") }, test.options...)
				must(t, set.Start(t.Context(), nil))
				w.counting(func() { _, _ = page() })
				cached := w.counting(func() { _, _ = page() }) == 0
				reported := strings.Contains(findings(set), `"page" is not cached, because it calls a wrapped function that reads users`)
				if cached != test.cached || reported == cached {
					t.Errorf("cached = %t, with the findings %s", cached, findings(set))
				}
			})
		})
	}
}

func TestWrap_DoesNotCacheAResultAfterAnInnerPanic(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		set := w.newSet(cache.Config{})
		inner := tables.Wrap(set, "inner", func() (int, error) { panic(w.queries.Add(1)) }, anyUser)
		outer := tables.Wrap(set, "outer", func() (int, error) {
			defer func() { _ = recover() }()
			return inner()
		}, tables.Table("pages"))
		w.start(set)
		for range 2 {
			if n := w.counting(func() { _, _ = outer() }); n != 1 {
				t.Errorf("%d queries", n)
			}
		}
	})
}

func TestAudit_SkipsTheColumnsThatAnInnerFunctionIgnores(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		in := w.declare(cache.Config{})
		page := tables.Wrap(in.Set, "page", func() (*user, error) { return in.byName("ada") }, tables.Table("pages"))
		w.start(in.Set)
		w.counting(func() { _, _ = page() })
		w.write(1, &user{ID: 1, Team: 7, Name: "ada", SeenAt: 5})
		steadily(time.Minute, func() { _, _ = page() })
		if got := findings(in.Set); got != "[]" || w.queries.Load() < 5 {
			t.Errorf("%d queries, with the findings %s", w.queries.Load(), got)
		}
	})
}
