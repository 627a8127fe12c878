package tables_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/tables"
	"github.com/go-nearside/nearside/internal/dev/fakelog"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// reloads reports whether a change makes a cached call query the database again.
func (w *world) reloads(set *tables.Set, call, change func()) bool {
	w.t.Helper()
	w.counting(call)
	if n := w.counting(call); n != 0 {
		w.t.Fatal("the call is not cached")
	}
	change()
	must(w.t, set.Sync(w.t.Context()))
	return w.counting(call) > 0
}

func TestDependencies_InvalidateExactlyTheirRows(t *testing.T) {
	type filter struct{ Team int64 }
	ada := &user{ID: 1, Team: 7, Name: "ada"}
	changes := map[string]func(*world){
		"rename":   func(w *world) { w.rename("eve") },
		"see":      func(w *world) { w.write(1, &user{ID: 1, Team: 7, Name: "ada", SeenAt: 1}) },
		"leave":    func(w *world) { w.write(1, &user{ID: 1, Team: 9, Name: "ada"}) },
		"delete":   func(w *world) { w.write(1, nil) },
		"join":     func(w *world) { w.write(3, &user{ID: 3, Team: 7}) },
		"stranger": func(w *world) { w.write(2, &user{ID: 2, Team: 8, Name: "rob"}) },
		"avatar":   func(w *world) { w.log.Commit("avatars", nil, fakelog.Row{"user_id": fmt.Sprint(ada.ID)}) },
		"orphan":   func(w *world) { w.log.Commit("avatars", fakelog.Row{"user_id": "2"}, fakelog.Row{}) },
	}
	team := tables.Key("users", "team_id").Arg(2)
	many := func([]*user) []int { return append(make([]int, 1), sequence(cache.MaxTags)...) }
	for name, test := range map[string]struct {
		options []tables.Option
		want    string
	}{
		"Key":           {[]tables.Option{team}, "rename see leave delete join"},
		"Ignore":        {[]tables.Option{team.Ignore("seen_at")}, "rename leave delete join"},
		"Columns":       {[]tables.Option{team.Columns("seen_at")}, "see leave delete join"},
		"Field":         {[]tables.Option{tables.Field("users", "team_id", func(f filter) int64 { return f.Team })}, "rename see leave delete join"},
		"Table":         {[]tables.Option{tables.Table("users").Columns("name")}, "rename delete join stranger"},
		"Each":          {[]tables.Option{team.Columns("id"), tables.Each("avatars", "user_id", idOf)}, "leave delete join avatar"},
		"Result":        {[]tables.Option{tables.Table("none"), tables.Result("users", "id", func(us []*user) []int64 { return []int64{us[0].ID} })}, "rename see leave delete"},
		"array type":    {[]tables.Option{tables.Table("none"), tables.Result("users", "id", func([]*user) int64Array { return int64Array{5, 1} })}, "rename see leave delete"},
		"too many keys": {[]tables.Option{tables.Table("none"), tables.Result("avatars", "user_id", many)}, "avatar orphan"},
	} {
		for change, apply := range changes {
			t.Run(name+"/"+change, func(t *testing.T) {
				inWorld(t, func(t *testing.T, w *world) {
					set := w.newSet(cache.Config{})
					list := tables.Wrap(set, "list", func(_ filter, team int64) ([]*user, error) { return w.ofTeam(team) }, test.options...)
					w.start(set)
					got := w.reloads(set, func() { _, _ = list(filter{7}, 7) }, func() { apply(w) })
					if got != strings.Contains(test.want, change) {
						t.Errorf("reloaded = %t", got)
					}
				})
			})
		}
	}
}

// sequence returns n distinct keys that no row has.
func sequence(n int) (keys []int) {
	for i := range n {
		keys = append(keys, 100+i)
	}
	return keys
}

// int64Array is like pq.Int64Array.
type int64Array []int64

func (a int64Array) Value() (driver.Value, error) { return fmt.Sprintf("{%d,%d}", a[0], a[1]), nil }

type idPair struct{ A, B int64 }

func (p idPair) Value() (driver.Value, error) { return fmt.Sprintf("[%d,%d]", p.A, p.B), nil }

type status int

func (s status) Value() (driver.Value, error) { return []string{"draft", "sent"}[s], nil }

type opaque [2]byte

func (o *opaque) Value() (driver.Value, error) { return o[:], nil }

func matches[K any](t *testing.T, key K, column string, want bool) {
	t.Helper()
	inWorld(t, func(t *testing.T, w *world) {
		set := w.newSet(cache.Config{})
		get := tables.Wrap(set, "get", func(K) (int64, error) { return w.queries.Add(1), nil }, tables.Key("t", "c"))
		w.start(set)
		if got := w.reloads(set, func() { _, _ = get(key) }, func() { w.log.Commit("t", nil, fakelog.Row{"c": column}) }); got != want {
			t.Errorf("the key %.50v and the column %.50q: reloaded = %t", key, column, got)
		}
	})
}

func TestKey_MatchesEverySpellingThatADatabaseMay(t *testing.T) {
	redistest.Slow(t)
	for _, spelling := range []string{"7", "007", " 7", "+7", "7.0", "7e0", "0.7e1", "7abc", "0x7", "0b111"} {
		matches(t, spelling, "7", true)
	}
	matches(t, 7, "0000007", true) // ZEROFILL
	matches(t, uint64(1<<63), "9223372036854775808", true)
	matches(t, -7, "-7", true)
	matches(t, 70, "7", false)
	matches(t, "Ada@Example.com ", "ada@example.com", true)
	matches(t, "josé", "jose", true)
	matches(t, "jose", "josé", true)
	matches(t, "7abc", "7def", false)
	matches(t, strings.Repeat("a", 900), strings.Repeat("A", 900), true)
	matches(t, "{0A000000000000000000000000000001}", "0a000000-0000-0000-0000-000000000001", true)
	matches(t, [16]byte{0: 10, 15: 1}, "0a000000-0000-0000-0000-000000000001", true)
	matches(t, [16]byte{0: 10, 15: 2}, "0a000000-0000-0000-0000-000000000001", false)
	matches(t, sql.NullInt64{Int64: 7, Valid: true}, "7", true)
	matches(t, status(1), "sent", true)
	matches(t, status(1), "draft", false)
	matches(t, idPair{1, 2}, "2", true)
	matches(t, opaque{1, 2}, "anything", true)
}

// "0 means all" is a common convention, and a filter that is not set reads the rows of every key.
func TestKey_ThatIsNotSetDependsOnTheWholeTable(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		set, key := w.newSet(cache.Config{}), tables.Key("users", "team_id")
		count := func() (int64, error) { return w.queries.Add(1), nil }
		number := tables.Wrap(set, "number", func(int64) (int64, error) { return count() }, key)
		shared := tables.Wrap(set, "shared", func(int64) (int64, error) { return count() }, key, tables.Shared())
		text := tables.Wrap(set, "text", func(string) (int64, error) { return count() }, key)
		uuid := tables.Wrap(set, "uuid", func([16]byte) (int64, error) { return count() }, key)
		null := tables.Wrap(set, "null", func(sql.NullInt64) (int64, error) { return count() }, key)
		outer := tables.Wrap(set, "outer", func(int64) (int64, error) { return number(0) }, tables.Key("teams", "id"))
		either := tables.Wrap(set, "either", func(sql.NullInt64, int64) (int64, error) { return count() }, key.Arg(1), tables.Key("users", "id").Arg(2))
		w.start(set)
		for name, read := range map[string]func(){
			"NULL beside a key": func() { _, _ = either(sql.NullInt64{}, 7) },
			"zero":              func() { _, _ = number(0) },
			"shared":            func() { _, _ = shared(0) },
			"empty":             func() { _, _ = text("") },
			"UUID":              func() { _, _ = uuid([16]byte{}) },
			"NULL":              func() { _, _ = null(sql.NullInt64{}) },
			"nested":            func() { _, _ = outer(1) },
		} {
			w.counting(read)
			cached := w.counting(read) == 0
			w.commit(set, 3, &user{ID: 3, Team: 9, Name: name})
			if reloaded := w.counting(read) == 1; !cached || !reloaded {
				t.Errorf("%s: cached %t, and reloaded after a change %t", name, cached, reloaded)
			}
		}
	})
}

func TestChanged_InvalidatesWhatTheRowMayAffect(t *testing.T) {
	for _, test := range []struct {
		arguments []any
		want      string
	}{
		{[]any{"id", 1, "team_id", 7}, "user team"},
		{[]any{"id", 2, "team_id", 8}, ""},
		{[]any{"id", 2, "team_id", 8, "team_id", 7}, "team"},
		{[]any{"id", []int{2, 1}, "team_id", nil}, "user"},
		{[]any{"id", 2}, "team"},
		{[]any{"team_id", "8", "name", "x"}, "user"},
		{nil, "user team"},
		{[]any{"id", 2, "team_id"}, "user team"},
		{[]any{2, 8}, "user team"},
		{[]any{"id", 2.5, "team_id", struct{}{}}, "user team"},
	} {
		inWorld(t, func(t *testing.T, w *world) {
			writer := w.declare(cache.Config{}) // it need not start
			reader := w.declare(cache.Config{})
			must(t, reader.Start(t.Context(), nil))
			change := func() { writer.Changed(t.Context(), "users", test.arguments...) }
			for name, call := range map[string]func(){"user": func() { _, _ = reader.byName("ada") }, "team": func() { _, _ = reader.ofTeam(7) }} {
				if got := w.reloads(reader.Set, call, change); got != strings.Contains(test.want, name) {
					t.Errorf("%v: reloaded the %s = %t", test.arguments, name, got)
				}
			}
		})
	}
}

func TestChanged_InvalidatesEachSpellingOfATable(t *testing.T) {
	declared := []string{"users", "public.users", `"public"."users"`, "`Users`", "audit.users", `"public.users"`, "users_old"}
	for changed, want := range map[string][]string{
		"users":             declared[:5],
		"USERS":             declared[:5],
		"public.users":      declared[:4],
		"shop.public.users": declared[:4],
		`"public.users"`:    declared[5:6],
	} {
		inWorld(t, func(t *testing.T, w *world) {
			set := w.newSet(cache.Config{})
			functions := map[string]func(context.Context, int64) (*user, error){}
			for _, table := range declared {
				functions[table] = tables.Wrap(set, table, w.byID, tables.Key(table, "id"))
			}
			must(t, set.Start(t.Context(), nil))
			for table, get := range functions {
				got := w.reloads(set, func() { _, _ = get(t.Context(), 1) }, func() { set.Changed(t.Context(), changed, "id", 1) })
				if got != slices.Contains(want, table) {
					t.Errorf("a change of %s: reloaded %s = %t", changed, table, got)
				}
			}
		})
	}
}
