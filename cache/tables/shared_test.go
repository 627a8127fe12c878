package tables_test

import (
	"database/sql"
	"encoding/json"
	"errors"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/tables"
	"github.com/go-nearside/nearside/internal/dev/fakelog"
)

func TestShared_OneQueryServesAllInstances(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		a, b := w.instance(tables.Shared()), w.instance(tables.Shared())
		if n := w.counting(func() { a.name() }) + w.counting(func() { b.name() }); n != 1 {
			t.Errorf("%d queries", n)
		}
		a.post(func() { w.rename("eve") })
		if got := b.name(); got != "eve" {
			t.Errorf("got %q", got)
		}
	})
}

// sharing returns a function that is shared under one name by all its callers.
func sharing[V any](w *world, value V) (*tables.Set, func() (V, error)) {
	set := w.newSet(cache.Config{})
	get := tables.Wrap(set, "get", func() (V, error) {
		w.queries.Add(1)
		return value, nil
	}, anyUser, tables.Shared())
	w.start(set)
	return set, get
}

func survives[V any](t *testing.T, value V, damage string) {
	t.Helper()
	inWorld(t, func(t *testing.T, w *world) {
		set, get := sharing(w, value)
		for range 2 {
			if got, err := get(); err != nil || !reflect.DeepEqual(got, value) {
				t.Errorf("got %#v, %v, want %#v", got, err, value)
			}
			synctest.Wait()
		}
		cached := w.queries.Load() == 1
		if got := findings(set); cached != (damage == "") || !strings.Contains(got, damage) {
			t.Errorf("%T: cached = %t, with the findings %s", value, cached, got)
		}
	})
}

type rounded struct{ text string }

func (r rounded) MarshalText() ([]byte, error) { return []byte(strings.TrimRight(r.text, "0")), nil }

func (r *rounded) UnmarshalText(text []byte) error {
	r.text = string(text)
	return nil
}

func TestShared_NeverServesWhatJSONChanges(t *testing.T) {
	survives(t, map[string][]sql.NullTime{"a": {{Time: time.Unix(1, 0).UTC(), Valid: true}}, "b": {}, "c": nil}, "")
	survives(t, []int(nil), "")
	survives(t, rounded{"1.5"}, "")
	survives(t, rounded{"1.50"}, "JSON changes the whole value")
	survives(t, struct{ hash string }{"x"}, "JSON changes .hash")
	survives(t, struct{ At time.Time }{time.Unix(1, 0).In(time.FixedZone("Somewhere", 3600))}, "JSON changes .At")
	survives(t, struct{ Raw json.RawMessage }{}, "JSON changes .Raw")
	survives(t, []any{int64(1)}, "JSON changes []")
	survives(t, "\xff", "JSON changes the whole value")
}

// The entry of the old release would decode without an error, but lack the new field.
func TestShared_ReleasesWithOtherFieldsDoNotShareEntries(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		{
			type account struct{ Name string }
			_, old := sharing(w, account{"ada"})
			w.counting(func() { _, _ = old() })
		}
		type account struct {
			Name   string
			Banned bool
		}
		_, next := sharing(w, account{"ada", true})
		if got, _ := next(); !got.Banned {
			t.Errorf("got %+v", got)
		}
	})
}

// One tenant got the row of another.
func TestShared_SetsWithDifferentFeedsShareNoEntry(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		tenant := func(name string) *world {
			return &world{t: t, redis: w.redis, log: fakelog.Log{History: name}, users: map[int64]*user{1: {ID: 1, Name: name}}}
		}
		withoutFeed := tenant("none").declare(cache.Config{}, tables.Shared())
		must(t, withoutFeed.Start(t.Context(), nil))
		instances := map[string]instance{"none": withoutFeed}
		for _, name := range []string{"first", "second"} {
			instances[name] = tenant(name).instance(tables.Shared(), tables.AllowStale())
		}
		for _, name := range []string{"third", "fourth"} {
			unknown := tenant(name)
			unknown.log.Fail(errors.New("no database"))
			instances[name] = unknown.instance(tables.Shared(), tables.AllowStale())
		}
		for range 2 {
			for want, in := range instances {
				if got := in.name(); got != want {
					t.Errorf("%s got the row of %s", want, got)
				}
				synctest.Wait()
			}
		}
	})
}
