package tables_test

import (
	"context"
	"database/sql"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/cachetest"
	"github.com/go-nearside/nearside/cache/internal/caller"
	"github.com/go-nearside/nearside/cache/tables"
	"github.com/go-nearside/nearside/internal/dev/fakelog"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/invalidation/feed"
)

func TestMain(m *testing.M) { redistest.Run(m) }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

type user struct {
	ID     int64
	Team   int64
	Name   string
	SeenAt int
}

func (u *user) row() fakelog.Row {
	if u == nil {
		return nil
	}
	return fakelog.Row{"id": fmt.Sprint(u.ID), "team_id": fmt.Sprint(u.Team), "name": u.Name, "seen_at": fmt.Sprint(u.SeenAt)}
}

func idOf(u *user) int64 { return u.ID }

// world is a table of users with a log, and a Redis, in fake time.
type world struct {
	t       *testing.T
	redis   *cachetest.Redis
	log     fakelog.Log
	queries atomic.Int64

	mu    sync.Mutex
	users map[int64]*user // guarded by mu
}

// inWorld runs a test as a job that only reads, so that its own calls are cached.
func inWorld(t *testing.T, test func(*testing.T, *world)) {
	caller.Enable()
	asJob(t, func(t *testing.T, w *world) {
		caller.Run(t.Context(), caller.Reader, func(context.Context) { test(t, w) })
	})
}

// asJob runs a test without a scope.
func asJob(t *testing.T, test func(*testing.T, *world)) {
	synctest.Test(t, func(t *testing.T) {
		test(t, &world{t: t, redis: cachetest.NewRedis(t), users: map[int64]*user{1: {ID: 1, Team: 7, Name: "ada"}, 2: {ID: 2, Team: 8, Name: "bob"}}})
	})
}

// write replaces a user, or deletes it if u is nil.
func (w *world) write(id int64, u *user) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.users[id] == nil && u == nil {
		return
	}
	w.log.Commit("users", w.users[id].row(), u.row())
	w.users[id] = u
}

// commit is write, and waits until a set sees it.
func (w *world) commit(set *tables.Set, id int64, u *user) {
	w.write(id, u)
	must(w.t, set.Sync(w.t.Context()))
}

func (w *world) rename(name string) { w.write(1, &user{ID: 1, Team: 7, Name: name}) }

func (w *world) where(matches func(*user) bool) (found []*user) {
	w.queries.Add(1)
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(w.users)) {
		if u := w.users[id]; u != nil && matches(u) {
			found = append(found, new(*u))
		}
	}
	return found
}

func (w *world) byID(_ context.Context, id int64) (*user, error) {
	for _, u := range w.where(func(u *user) bool { return u.ID == id }) {
		return u, nil
	}
	return nil, sql.ErrNoRows
}

func (w *world) byName(name string) (*user, error) {
	return append(w.where(func(u *user) bool { return u.Name == name }), nil)[0], nil
}

func (w *world) ofTeam(team int64) ([]*user, error) {
	return w.where(func(u *user) bool { return u.Team == team }), nil
}

// counting returns the number of queries that f makes, once its fills have ended.
func (w *world) counting(f func()) int64 {
	before := w.queries.Load()
	f()
	synctest.Wait()
	return w.queries.Load() - before
}

// misses returns the number of all queries, except for those of a set's audits.
func (w *world) misses(set *tables.Set) int64 {
	n := w.queries.Load()
	for _, c := range set.Client().Caches() {
		n -= int64(c.Stats().AuditLoads)
	}
	return n
}

func (w *world) newSet(config cache.Config) *tables.Set {
	set, err := tables.New(w.redis.Open(config))
	must(w.t, err)
	w.t.Cleanup(func() { set.Close() })
	return set
}

func (w *world) start(set *tables.Set) *feed.Feed {
	f := w.log.Feed(w.t)
	must(w.t, set.Start(w.t.Context(), f))
	return f
}

// instance is a process of the service.
type instance struct {
	*tables.Set
	byID   func(context.Context, int64) (*user, error)
	byName func(string) (*user, error)
	ofTeam func(int64) ([]*user, error)

	tracked *cache.Cache[int, string] // set only by the tests that need it; see track
}

// track returns a cache of the name of user 1, which tracks its dependency on byID.
func (in instance) track(t *testing.T) *cache.Cache[int, string] {
	loader := cache.Single(func(ctx context.Context, _ int) (string, error) { return nameOf(ctx, in), nil })
	c, err := cache.New(in.Client(), "above", loader, cache.Policy{TTL: time.Hour, TrackDependencies: true})
	must(t, err)
	return c
}

// declare returns an instance that has yet to start.
func (w *world) declare(config cache.Config, options ...tables.Option) instance {
	set := w.newSet(config)
	with := func(d tables.Dependency) []tables.Option {
		return append([]tables.Option{d.Ignore("seen_at")}, options...)
	}
	return instance{
		Set:    set,
		byID:   tables.Wrap(set, "by id", w.byID, with(tables.Key("users", "id"))...),
		byName: tables.Wrap(set, "by name", w.byName, with(tables.Result("users", "id", idOf))...),
		ofTeam: tables.Wrap(set, "of team", w.ofTeam, with(tables.Key("users", "team_id"))...),
	}
}

func (w *world) instance(options ...tables.Option) instance {
	in := w.declare(cache.Config{}, options...)
	w.start(in.Set)
	return in
}

func (in instance) serve(method string, handler http.HandlerFunc) *httptest.ResponseRecorder {
	recorder := httptest.NewRecorder()
	in.Middleware(handler).ServeHTTP(recorder, httptest.NewRequest(method, "/", nil))
	return recorder
}

// name returns the name of user 1, as a request sees it.
func (in instance) name() string {
	return in.serve("GET", func(w http.ResponseWriter, r *http.Request) {
		if u, err := in.byID(r.Context(), 1); err != nil {
			fmt.Fprint(w, err)
		} else {
			fmt.Fprint(w, u.Name)
		}
	}).Body.String()
}

// post makes a write in a request, and returns how long that took.
func (in instance) post(write func()) time.Duration {
	began := time.Now()
	in.serve("POST", func(http.ResponseWriter, *http.Request) { write() })
	return time.Since(began)
}

func (w *world) caches(in instance) bool {
	w.counting(func() { in.name() })
	return w.counting(func() { in.name() }) == 0
}

// wrapSlowQuery returns a function whose result is the number of its queries that were running when it began.
func wrapSlowQuery(set *tables.Set, takes time.Duration) func() (int64, error) {
	var running atomic.Int64
	return tables.Wrap(set, "get", func() (int64, error) {
		defer running.Add(-1)
		n := running.Add(1)
		time.Sleep(takes)
		return n, nil
	}, anyUser)
}

func findings(set *tables.Set) string { return fmt.Sprint(set.Client().Check(context.Background())) }
