package tables_test

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/tables"
	"github.com/go-nearside/nearside/internal/dev/fakelog"
)

// filter selects the users that match all fields that are set.
type filter struct {
	ID   int64
	IDs  []int64
	Team *int64
}

func (w *world) find(f *filter) ([]*user, error) {
	return w.where(func(u *user) bool {
		return f == nil || (f.ID == 0 || f.ID == u.ID) && (len(f.IDs) == 0 || slices.Contains(f.IDs, u.ID)) && (f.Team == nil || *f.Team == u.Team)
	}), nil
}

var byFilter = []tables.Option{
	tables.Field("users", "id", func(f *filter) int64 { return f.ID }).Ignore("seen_at"),
	tables.Field("users", "id", func(f *filter) []int64 { return f.IDs }).Ignore("seen_at"),
	tables.Field("users", "team_id", func(f *filter) *int64 { return f.Team }).Ignore("seen_at"),
}

func TestField_DependsOnTheFieldsThatAreSetOrOnTheWholeTable(t *testing.T) {
	filters := map[string]*filter{
		"nil": nil, "none": {}, "empty": {IDs: []int64{}}, "id": {ID: 1}, "ids": {IDs: []int64{2, 3}}, "team": {Team: new(int64(7))}, "both": {ID: 2, Team: new(int64(9))},
	}
	changes := []struct {
		user *user
		want string
	}{
		{&user{ID: 1, Team: 7, Name: "ada", SeenAt: 1}, "[]"},
		{&user{ID: 1, Team: 7, Name: "eve"}, "[empty id nil none team]"},
		{&user{ID: 3, Team: 9}, "[both empty ids nil none]"},
		{&user{ID: 4, Team: 4}, "[empty nil none]"},
	}
	for name, options := range map[string][]tables.Option{"local": nil, "shared": {tables.Shared()}} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				set := w.newSet(cache.Config{})
				find := tables.Wrap(set, "find", w.find, slices.Concat(byFilter, options)...)
				w.start(set)
				reloaded := func() (names []string) {
					for name, f := range filters {
						if w.counting(func() { _, _ = find(f) }) > 0 {
							names = append(names, name)
						}
					}
					slices.Sort(names)
					return names
				}
				reloaded()
				for _, change := range changes {
					w.commit(set, change.user.ID, change.user)
					if got := fmt.Sprint(reloaded()); got != change.want {
						t.Errorf("%+v has invalidated %s, want %s", change.user, got, change.want)
					}
				}
			})
		})
	}
}

func TestField_ThatIsZeroInAPlainFilterDependsOnTheWholeTable(t *testing.T) {
	type plain struct{ Team int64 }
	inWorld(t, func(t *testing.T, w *world) {
		team := tables.Field("users", "team_id", func(p plain) int64 { return p.Team })
		list := func(p plain) ([]*user, error) { return w.ofTeam(p.Team) }
		set := w.newSet(cache.Config{})
		single := tables.Wrap(set, "single", list, team)
		total := tables.Wrap(set, "total", func(p plain) ([]*user, int, error) {
			users, err := list(p)
			return users, len(users), err
		}, team)
		many := tables.Wrap(set, "many", func(p plain, _, _, _ int) ([]*user, error) { return list(p) }, team)
		pointer := tables.Wrap(set, "pointer", func(p plain, _ *int) ([]*user, error) { return list(p) }, team)
		tenant := tables.Wrap(set, "tenant", func(_ context.Context, p plain) ([]*user, error) { return list(p) }, team, byTenant)
		copied := tables.Wrap(set, "copied", list, team, tables.Copy((*cart).clone))
		w.start(set)
		for name, read := range map[string]func(plain){
			"single":  func(p plain) { _, _ = single(p) },
			"total":   func(p plain) { _, _, _ = total(p) },
			"many":    func(p plain) { _, _ = many(p, 1, 2, 3) },
			"pointer": func(p plain) { _, _ = pointer(p, nil) },
			"tenant":  func(p plain) { _, _ = tenant(asTenant("a"), p) },
			"copied":  func(p plain) { _, _ = copied(p) },
		} {
			unset, seven := func() { read(plain{}) }, func() { read(plain{Team: 7}) }
			w.counting(unset)
			w.counting(seven)
			w.commit(set, 3, &user{ID: 3, Team: 9, Name: name})
			if reloaded := w.counting(unset) == 1; !reloaded || w.counting(seven) != 0 {
				t.Errorf("%s: the call without a key was reloaded: %t", name, reloaded)
			}
		}
	})
}

// The rule of a column skips the rows in which it is NULL.
func TestKey_ThatIsNotSetCoversRowsWithNull(t *testing.T) {
	for name, teams := range map[string][]*int64{"nil": nil, "a list with NULL": {new(int64(7)), nil}} {
		inWorld(t, func(t *testing.T, w *world) {
			set := w.newSet(cache.Config{})
			count := tables.Wrap(set, "count", func(...*int64) ([]*user, error) { return w.ofTeam(0) }, tables.Key("users", "team_id").Columns("name"))
			outer := tables.Wrap(set, "outer", func() ([]*user, error) { return count(teams...) }, tables.Table("teams"))
			w.start(set)
			read := func() {
				_, _ = count(teams...)
				_, _ = outer()
			}
			if first, second := w.counting(read), w.counting(read); first != 2 || second != 0 {
				t.Errorf("%s: %d and %d queries", name, first, second)
			}
			w.log.Commit("users", nil, fakelog.Row{"id": "5", "name": "no team", "team_id": fakelog.Null})
			must(t, set.Sync(t.Context()))
			if n := w.counting(read); n != 2 {
				t.Errorf("%s: %d queries after the insert", name, n)
			}
		})
	}
}

func TestKey_WithNullInAListDependsOnTheWholeTableBesideAnotherKey(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		set := w.newSet(cache.Config{})
		either := tables.Wrap(set, "either", func(int64, []*int64) ([]*user, error) { return w.ofTeam(0) },
			tables.Key("users", "id").Arg(1), tables.Key("users", "team_id").Arg(2))
		w.start(set)
		read := func() { _, _ = either(1, []*int64{nil}) }
		w.counting(read)
		w.log.Commit("users", nil, fakelog.Row{"id": "5", "team_id": fakelog.Null})
		must(t, set.Sync(t.Context()))
		if n := w.counting(read); n != 1 {
			t.Errorf("%d queries after the insert", n)
		}
	})
}

func TestKey_CachesAPageOfIDs(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		var page []string
		for i := range 500 {
			page = append(page, fmt.Sprintf("7d444840-9dc0-11d1-b245-%012d", i))
		}
		set := w.newSet(cache.Config{})
		get := tables.Wrap(set, "get", func([]string) ([]*user, error) { return w.ofTeam(7) }, tables.Key("users", "name"))
		w.start(set)
		for _, ids := range [][]string{page[:50], page} {
			read := func() { _, _ = get(ids) }
			w.counting(read)
			w.commit(set, 3, &user{ID: 3, Name: fmt.Sprint("other", len(ids))})
			if n := w.counting(read); n != 0 {
				t.Errorf("%d queries for %d IDs after another row has changed", n, len(ids))
			}
			w.commit(set, 4, &user{ID: 4, Name: ids[len(ids)-1]})
			if n := w.counting(read); n != 1 {
				t.Errorf("%d queries for %d IDs after one has changed", n, len(ids))
			}
		}
	})
}
