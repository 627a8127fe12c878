package tablestest

import (
	"context"
	"database/sql"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/cachetest"
	"github.com/go-nearside/nearside/cache/tables"
	"github.com/go-nearside/nearside/internal/dev/fakelog"
	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/invalidation/feed"
)

var (
	seedFlag   = flag.Uint64("tables.seed", 0, "the seed of the comparison of wrapped functions; 0 picks one")
	writesFlag = flag.Int("tables.writes", 40, "the writes after each fault in that comparison")
)

// fleet is a service with several instances.
type fleet struct {
	t         *testing.T
	db        *sql.DB
	redis     *redistest.Server
	newFeed   func() *feed.Feed
	random    *rand.Rand
	instances [3]*instance
	history   []string
	settled   bool // no fault is in progress, so the caches above the functions are current too
}

type instance struct {
	set      *tables.Set
	feed     *feed.Feed
	wrapped  *store
	original *store
	stop     func()

	// These caches load from wrapped functions. Writers invalidate only the first.
	above, tracking *cache.Cache[int64, string]
	visits          *cache.Cache[int64, visits]
}

// Compare makes random writes through random instances. After each, the wrapped functions of every instance must return what
// the originals do. Meanwhile other goroutines read, Redis restarts, the feed's reader exits, an instance loses its feed and
// the declarations change. db must have the Schema, and log the old rows.
func Compare(t *testing.T, db *sql.DB, newFeed func() *feed.Feed) {
	seed := *seedFlag
	if seed == 0 {
		seed = rand.Uint64()
	}
	t.Logf("-tables.seed %d", seed)
	f := &fleet{t: t, db: db, redis: redistest.Start(t, "--appendonly", "yes"), newFeed: newFeed, random: rand.New(rand.NewPCG(seed, 0))}
	for i := range f.instances {
		f.instances[i] = f.start(1, newFeed())
	}
	f.settle()

	events := []func(){f.restartRedis, f.emptyRedis, f.replaceReader, func() { f.rollOut(2) }, f.replaceReader, func() { f.rollOut(1) }, f.breakInstance}
	f.random.Shuffle(len(events), func(i, j int) { events[i], events[j] = events[j], events[i] })
	for _, event := range events {
		event()
		f.exercise(*writesFlag)
		f.settle()
	}
}

func (f *fleet) note(format string, args ...any) {
	f.history = append(f.history, time.Now().Format("04:05.000 ")+fmt.Sprintf(format, args...))
}

func (f *fleet) start(release int, changes *feed.Feed) *instance {
	config := cache.Config{ReadBudget: time.Second, WriteBudget: time.Second, Logger: slog.New(slog.DiscardHandler)}
	set, err := tables.Open("redis://"+f.redis.Addr(), config)
	if err != nil {
		f.t.Fatal(err)
	}
	in := &instance{set: set, feed: changes, wrapped: newStore(f.db, release), original: newStore(f.db, release)}
	in.wrapped.wrap(set)
	in.above = f.newCache(set, "above", in.wrapped.describeUser, cache.Policy{TTL: time.Hour})
	in.tracking = f.newCache(set, "tracking", in.wrapped.countOrders, cache.Policy{TTL: time.Hour, TrackDependencies: true})
	stale := cache.Hooks[int64, visits]{Equal: func(_, _ visits) bool { return true }}
	loadVisits := func(ctx context.Context, _ int64) (visits, error) { return in.wrapped.visits(ctx) }
	in.visits, err = cache.New(set.Client(), "tracked visits", cache.Single(loadVisits), cache.Policy{TTL: time.Hour, TrackDependencies: true}, stale)
	if err != nil {
		f.t.Fatal(err)
	}

	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	in.stop = sync.OnceFunc(func() {
		cancel()
		running.Wait()
		_ = set.Close() // it fails while Redis is down
	})
	f.t.Cleanup(in.stop)
	noWait, expire := context.WithCancel(ctx) // the instance serves requests while it catches up
	expire()
	if err := set.Start(noWait, in.feed); err != nil && !errors.Is(err, context.Canceled) {
		f.t.Fatal(err)
	}
	running.Go(func() { // these loads race with the writes
		for ctx.Err() == nil {
			in.serve(http.MethodGet, func(context.Context) {
				in.wrapped.readAll(ctx)
				_, _ = in.tracking.GetMany(ctx, allUsers)
				_, _ = in.visits.Get(ctx, 0)
			})
			_, _ = in.above.GetMany(ctx, allUsers)
			time.Sleep(5 * time.Millisecond)
		}
	})
	return in
}

var allUsers = []int64{0, 1, 2, users - 1}

func (f *fleet) newCache(set *tables.Set, name string, load func(context.Context, int64) (string, error), policy cache.Policy) *cache.Cache[int64, string] {
	c, err := cache.New(set.Client(), name, cache.Single(load), policy)
	if err != nil {
		f.t.Fatal(err)
	}
	return c
}

func (in *instance) serve(method string, handle func(context.Context)) {
	handler := http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { handle(r.Context()) })
	in.set.Middleware(handler).ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(method, "/", nil))
}

// run is serve, or at random its counterpart without HTTP.
func (f *fleet) run(in *instance, method string, handle func(context.Context)) {
	plain := in.set.Write
	if method == http.MethodGet {
		plain = in.set.Read
	}
	if f.random.IntN(2) == 0 {
		in.serve(method, handle)
		return
	}
	_ = plain(f.t.Context(), func(ctx context.Context) error {
		handle(ctx)
		return nil
	})
}

func (in *instance) hits() (n uint64) {
	for _, c := range in.set.Client().Caches() {
		if !slices.Contains([]string{in.above.Name(), in.tracking.Name(), in.visits.Name()}, c.Name()) {
			n += c.Stats().LocalHits
		}
	}
	return n
}

// settle waits until every instance is caching, so that the comparison is not one of the database with itself.
func (f *fleet) settle() {
	f.note("settle")
	f.exercise(3 * users)
	for _, in := range f.instances {
		f.awaitHits(in)
	}
	f.settled = true
	f.exercise(*writesFlag)
	f.settled = false
	for _, in := range f.instances {
		cachetest.Verify(f.t, in.set.Client())
		if found := fmt.Sprint(in.set.Client().Check(f.t.Context())); strings.Contains(found, "has returned a cached result") {
			f.t.Errorf("an audit has blamed a correct declaration: %s", found)
		}
	}
}

func (f *fleet) awaitHits(in *instance) {
	before := in.hits()
	feedtest.Eventually(f.t, "the instance serves cached results", func() bool { return in.hits() > before+100 })
}

// breakInstance makes writes while one instance cannot reach the feed.
func (f *fleet) breakInstance() {
	i := f.random.IntN(len(f.instances))
	f.note("instance %d restarts without its feed", i)
	unreachable := new(fakelog.Log)
	unreachable.Fail(errors.New("no route to the database"))
	release := f.instances[i].wrapped.release
	f.instances[i].stop()
	f.instances[i] = f.start(release, unreachable.Feed(f.t))
	f.awaitHits(f.instances[(i+1)%len(f.instances)])
	f.exercise(*writesFlag)
	f.replace(i, release)
}

func (f *fleet) restartRedis() {
	f.note("Redis stops")
	f.redis.Kill(f.t)
	f.exercise(5)
	f.redis.StartAgain(f.t)
	f.note("Redis is back")
}

func (f *fleet) emptyRedis() {
	f.note("Redis restarts without data")
	f.redis.RestartEmpty(f.t)
}

func (f *fleet) replaceReader() {
	for i, in := range f.instances {
		if in.feed.Stats().Active {
			f.replace(i, in.wrapped.release)
			return
		}
	}
}

func (f *fleet) rollOut(release int) {
	for _, i := range f.random.Perm(len(f.instances)) {
		f.replace(i, release)
		f.exercise(*writesFlag / 2)
	}
}

func (f *fleet) replace(i, release int) {
	f.note("instance %d restarts with release %d", i, release)
	f.instances[i].stop()
	f.instances[i] = f.start(release, f.newFeed())
}

// exercise makes writes, and compares all results after each.
func (f *fleet) exercise(writes int) {
	for range writes {
		at := f.random.IntN(len(f.instances))
		writer := f.instances[at]
		statement := f.randomWrite()
		f.run(writer, http.MethodPost, func(ctx context.Context) {
			_, err := f.db.ExecContext(ctx, statement) // many violate a constraint
			f.note("instance %d: %s (failed: %t)", at, statement, err != nil)
			_ = writer.above.Invalidate(ctx, allUsers...) // before the feed does; it fails only during a fault
		})
		for _, i := range f.random.Perm(len(f.instances)) {
			f.compare(i, writer)
		}
		f.compareContexts(writer)
		f.countVisit(f.instances[f.random.IntN(len(f.instances))])
	}
}

func (f *fleet) compare(i int, writer *instance) {
	in := f.instances[i]
	if in.wrapped.release != writer.wrapped.release { // a writer waits only for its own declarations
		_ = in.set.Sync(f.t.Context())
	}
	var got []string
	f.run(in, http.MethodGet, func(ctx context.Context) { got = in.wrapped.readAll(ctx) })
	want := in.original.readAll(f.t.Context())
	if f.settled {
		consistent := cache.Consistent(f.t.Context())
		got = slices.Concat(got, describeAll(consistent, "above", in.above.Get))
		f.run(in, http.MethodGet, func(context.Context) { got = slices.Concat(got, describeAll(consistent, "tracking", in.tracking.Get)) })
		want = slices.Concat(want, describeAll(consistent, "above", in.original.describeUser), describeAll(consistent, "tracking", in.original.countOrders))
	}
	if slices.Equal(got, want) {
		return
	}
	for n := range want {
		if got[n] != want[n] {
			f.t.Errorf("instance %d:\n got %s\nwant %s", i, got[n], want[n])
		}
	}
	for _, line := range f.history[max(0, len(f.history)-30):] {
		f.t.Log(line)
	}
	f.t.FailNow()
}

func describeAll(ctx context.Context, name string, get func(context.Context, int64) (string, error)) (results []string) {
	for _, id := range allUsers {
		value, err := get(ctx, id)
		results = append(results, fmt.Sprintf("%s %d = %s, %v", name, id, value, err))
	}
	return results
}

func (f *fleet) randomWrite() string {
	n := f.random.IntN
	choices := []string{
		fmt.Sprintf("INSERT INTO users (id, email) VALUES (%d, 'u%d@example.com')", n(users), n(users)),
		fmt.Sprintf("INSERT INTO users (id, email) VALUES (%d, 'u%[1]d@example.com')", n(users)),
		fmt.Sprintf("UPDATE users SET name = NULLIF('n%d', 'n0') WHERE id = %d", n(3), n(users)),
		fmt.Sprintf("UPDATE users SET email = 'u%d@example.com' WHERE id = %d", n(users), n(users)),
		"UPDATE users SET seen = seen + 1",
		fmt.Sprintf("INSERT INTO items VALUES (%d, 't%d')", n(items), n(100)),
		fmt.Sprintf("UPDATE items SET title = 't%d' WHERE id = %d", n(100), n(items)),
		fmt.Sprintf("INSERT INTO orders VALUES (%d, %d, %d, %d, NULL)", n(orders), n(users), n(items), n(9)),
		fmt.Sprintf("INSERT INTO orders VALUES (%d, %d, %d, %d, 'new')", n(orders), n(users), n(items), n(9)),
		fmt.Sprintf("UPDATE orders SET total = %d WHERE id = %d", n(9), n(orders)),
		fmt.Sprintf("UPDATE orders SET note = 'n%d' WHERE item_id = %d", n(100), n(items)),
		fmt.Sprintf("UPDATE orders SET user_id = NULLIF(%d, %d) WHERE id = %d", n(users+1), users, n(orders)),
		fmt.Sprintf("UPDATE orders SET id = %d, item_id = %d WHERE id = %d", n(orders), n(items), n(orders)),
		fmt.Sprintf("INSERT INTO bans VALUES (%d, %d, 'r%d')", n(users), n(users), n(100)),
		fmt.Sprintf("UPDATE bans SET user_id = %d WHERE id = %d", n(users), n(users)),
	}
	rare := []string{
		fmt.Sprintf("DELETE FROM users WHERE id = %d", n(users)),
		fmt.Sprintf("DELETE FROM items WHERE id = %d", n(items)),
		fmt.Sprintf("DELETE FROM bans WHERE user_id = %d", n(users)),
		fmt.Sprintf("DELETE FROM orders WHERE id = %d", n(orders)),
	}
	if n(10) == 0 {
		choices = rare
	}
	return choices[n(len(choices))]
}
