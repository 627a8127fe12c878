package cache_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/cachetest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// Row values, long enough not to appear by chance in the random parts of a frame.
const (
	v0 = "value-zero"
	v1 = "value-one"
	v2 = "value-two"
	v3 = "value-three"
)

// patience bounds waits for expected events. Budgets that are not under test use it too, so that a busy
// machine does not look like a failing Redis.
const patience = 15 * time.Second

// testEntries replaces the default of Policy.LocalEntries, whose tables are slow to allocate and clear
// under the race detector.
const testEntries = 10_000

// world is the Redis, source and namespace that the instances of a test share.
type world struct {
	*source
	server    *redistest.Server
	fake      *cachetest.Redis // replaces server in fake time
	namespace string
}

// inFakeWorld runs a test in fake time, with an in-memory Redis.
func inFakeWorld(t *testing.T, test func(t *testing.T, w *world)) {
	synctest.Test(t, func(t *testing.T) {
		test(t, &world{source: &source{rows: map[string]string{}}, fake: cachetest.NewRedis(t), namespace: "test"})
	})
}

func newWorld(t testing.TB) *world {
	t.Helper()
	return newWorldOn(t, redistest.Shared(t))
}

func newWorldOn(t testing.TB, server *redistest.Server) *world {
	return &world{source: &source{rows: map[string]string{}}, server: server, namespace: server.Prefix(t)}
}

// instance is a client with one cache. It simulates one process.
type instance struct {
	*cache.Cache[string, string]
	client *cache.Client
	rdb    *redis.Client
	valve  *valve // nil unless the instance is valved
}

// setup configures an instance.
type setup struct {
	hook    redis.Hook    // added to the Redis client
	redis   redis.Options // only Addr, Dialer, DialerRetries, ClientName and ReadTimeout are used
	config  cache.Config
	policy  cache.Policy
	loader  cache.Loader[string, string]
	hooks   cache.Hooks[string, string]
	valved  bool
	wrapped bool // hide the type of the Redis client
	local   bool // use OpenLocal
	once    bool // do not retry unconfirmed deletes
}

// instance returns an instance with a separate Redis client, long budgets and a LocalTTL of one minute.
func (w *world) instance(t testing.TB, change ...func(*setup)) *instance {
	t.Helper()
	s := setup{
		config: cache.Config{Namespace: w.namespace, ReadBudget: patience, WriteBudget: patience},
		policy: cache.Policy{TTL: 10 * time.Minute},
		loader: w.load,
	}
	for _, c := range change {
		c(&s)
	}
	i := openInstance(t, w.dial(t, &s.redis), s)
	t.Cleanup(func() {
		checked := i.client.Closed() // closed by the test
		if err := i.client.Close(); !checked && !onlyUnconfirmed(err) && !t.Failed() {
			t.Errorf("close: %v", err)
		}
	})
	return i
}

// dial returns a new Redis client. Only the Dialer applies to an in-memory server.
func (w *world) dial(t testing.TB, with *redis.Options) *redis.Client {
	if w.fake != nil {
		rdb := w.fake.Client()
		if with.Dialer != nil {
			options := *rdb.Options()
			options.Dialer, options.PushNotificationProcessor = with.Dialer, nil
			rdb = redis.NewClient(&options)
			t.Cleanup(func() { _ = rdb.Close() })
		}
		return rdb
	}
	return w.server.Client(t, func(o *redis.Options) {
		o.Dialer, o.DialerRetries, o.ClientName, o.ReadTimeout = with.Dialer, with.DialerRetries, with.ClientName, cmp.Or(with.ReadTimeout, patience)
		o.Addr = cmp.Or(with.Addr, o.Addr)
	})
}

// onlyUnconfirmed reports whether Close failed for no reason other than unconfirmed invalidations,
// which fault tests leave behind.
func onlyUnconfirmed(err error) bool {
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		return !slices.ContainsFunc(joined.Unwrap(), func(err error) bool { return !onlyUnconfirmed(err) })
	}
	return err == nil || errors.Is(err, cache.ErrUnconfirmed)
}

// openInstance opens an instance on a Redis client, and the caller closes it. It has a bus only if the setup
// has a heartbeat.
func openInstance(t testing.TB, rdb *redis.Client, s setup) *instance {
	t.Helper()
	if s.config.Logger == nil {
		s.config.Logger = slog.New(slog.DiscardHandler)
	}
	if s.config.Heartbeat == 0 {
		s.config.Heartbeat = cache.Off
	}
	i := &instance{rdb: rdb}
	if s.valved {
		i.valve = &valve{}
		t.Cleanup(i.valve.releaseAll)
		rdb.AddHook(i.valve)
	}
	if s.hook != nil {
		rdb.AddHook(s.hook)
	}
	var universal redis.UniversalClient = rdb
	if s.wrapped {
		universal = struct{ redis.UniversalClient }{rdb}
	}
	var err error
	if s.local {
		i.client, err = cache.OpenLocal(s.config)
	} else {
		i.client, err = cache.Open(universal, s.config)
	}
	if err != nil {
		t.Fatal(err)
	}
	if s.once {
		i.client.RetryEvery(time.Hour)
	}
	s.policy.LocalEntries = cmp.Or(s.policy.LocalEntries, testEntries)
	if i.Cache, err = cache.New(i.client, "users", s.loader, s.policy, s.hooks); err != nil {
		i.client.Close()
		t.Fatal(err)
	}
	return i
}

// localTTL bounds how long an instance may serve a value that another has invalidated.
func localTTL(d time.Duration) func(*setup) { return func(s *setup) { s.policy.LocalTTL = d } }

// valved gives an instance a valve.
func valved(s *setup) { s.valved = true }

// wrapped hides the type of an instance's Redis client. The cache then uses its generic transport,
// without direct calls, MGET, its own connections or multi-key scripts.
func wrapped(s *setup) { s.wrapped = true }

// onBothTransports runs a test with a plain and with a wrapped *redis.Client. The test's second
// argument selects the transport and adds a valve.
func onBothTransports(t *testing.T, test func(t *testing.T, valved func(*setup))) {
	t.Run("plain", func(t *testing.T) { test(t, valved) })
	t.Run("wrapped", func(t *testing.T) { test(t, func(s *setup) { s.valved, s.wrapped = true, true }) })
}

// shortDegradedTTL effectively disables the caching of values loaded without Redis.
func shortDegradedTTL(s *setup) { s.config.DegradedTTL = time.Millisecond }

// once disables the retries of deletes.
func once(s *setup) { s.once = true }

// through points an instance at a proxy.
func through(p *redistest.Proxy) func(*setup) { return func(s *setup) { s.redis.Addr = p.Addr() } }

// loadFillScripts loads both fill scripts, since the choice depends on the age of the clock estimate. It also
// makes a client use only those, so that its commands are the same on every server.
func loadFillScripts(t testing.TB, server *redistest.Server, client *cache.Client) {
	t.Helper()
	client.DisableSwap()
	for _, source := range cache.FillScripts {
		mustDo(t, server.Admin().ScriptLoad(t.Context(), source).Err())
	}
}

// warmUp loads the scripts and lets the client learn the server's clock.
func (w *world) warmUp(t testing.TB, i *instance) {
	t.Helper()
	loadFillScripts(t, w.server, i.client)
	const key = "warm-up"
	mustDo(t, i.Set(t.Context(), key, v0))
	mustDo(t, i.Invalidate(t.Context(), key))
	if _, err := i.Get(t.Context(), key); !errors.Is(err, cache.ErrNotFound) {
		t.Fatalf("warm-up: %v", err)
	}
	i.client.Idle(t)
	mustDo(t, i.Invalidate(t.Context(), key))
}

// raw returns the bytes that Redis holds for a key, "" if there are none.
func (w *world) raw(t testing.TB, i *instance, key string) string {
	t.Helper()
	admin := i.rdb
	if w.fake == nil {
		admin = w.server.Admin()
	}
	raw, err := admin.Get(context.Background(), i.PhysicalKey(t, key)).Result()
	if err != nil && !errors.Is(err, redis.Nil) {
		t.Fatal(err)
	}
	return raw
}

// holds checks that Redis holds a value for a key.
func (w *world) holds(t testing.TB, i *instance, key, value string) {
	t.Helper()
	if raw := w.raw(t, i, key); !strings.HasSuffix(raw, value) {
		t.Errorf("Redis holds %q for %q, want %s", raw, key, value)
	}
}

// lacks checks that Redis does not hold a value for a key.
func (w *world) lacks(t testing.TB, i *instance, key, value string) {
	t.Helper()
	if raw := w.raw(t, i, key); strings.Contains(raw, value) {
		t.Errorf("Redis holds %s for %q: %q", value, key, raw)
	}
}

// mustGet checks the value of a Get.
func (i *instance) mustGet(t testing.TB, key, want string) {
	t.Helper()
	if v, err := i.Get(t.Context(), key); v != want || err != nil {
		t.Errorf("Get(%q) = %q, %v; want %s", key, v, err, want)
	}
}

// mustGetFrom checks the value and tier of a Get.
func (i *instance) mustGetFrom(t testing.TB, key, want string, tier cache.Tier) {
	t.Helper()
	r, err := i.GetResult(t.Context(), key)
	if r.Value != want || r.Tier != tier || err != nil {
		t.Errorf("GetResult(%q) = %q from %v (%s), %v; want %s from %v", key, r.Value, r.Tier, r.Why, err, want, tier)
	}
}

// redisErrors returns the number of Redis errors that the client has counted.
func (i *instance) redisErrors() (n uint64) {
	for _, count := range i.client.Stats().RedisErrors {
		n += count
	}
	return n
}

// answer is the result of a background call.
type answer[V any] struct {
	value V
	err   error
}

func (a answer[V]) String() string { return fmt.Sprintf("%+v, %v", a.value, a.err) }

func (a answer[V]) must(t testing.TB, want V) {
	t.Helper()
	if any(a.value) != any(want) || a.err != nil {
		t.Errorf("a Get returned %v, want %v", a, want)
	}
}

// oneOf checks that the call succeeded with one of the values.
func (a answer[V]) oneOf(t testing.TB, values ...V) {
	t.Helper()
	if a.err != nil || !slices.ContainsFunc(values, func(v V) bool { return any(v) == any(a.value) }) {
		t.Errorf("a Get returned %v, want one of %v", a, values)
	}
}

// start calls f in the background.
func start[V any](f func() (V, error)) <-chan answer[V] {
	out := make(chan answer[V], 1)
	go func() {
		v, err := f()
		out <- answer[V]{v, err}
	}()
	return out
}

// startGet calls Get in the background.
func (i *instance) startGet(ctx context.Context, key string) <-chan answer[string] {
	return start(func() (string, error) { return i.Get(ctx, key) })
}

// startHeld starts a Get, and returns once its load has read the rows and is waiting at the gate.
func (w *world) startHeld(t testing.TB, i *instance, key string) (load *gate, first <-chan answer[string]) {
	t.Helper()
	load = w.hold(t)
	first = i.startGet(t.Context(), key)
	select {
	case <-load.reached:
	case a := <-first:
		t.Fatalf("a Get returned %v without a load", a)
	case <-time.After(patience):
		failWithStacks(t, "the load")
	}
	return load, first
}

// startInvalidate calls Invalidate in the background.
func (i *instance) startInvalidate(ctx context.Context, key string) <-chan answer[string] {
	return start(func() (string, error) { return "", i.Invalidate(ctx, key) })
}

// receive returns the next value from a channel, or fails the test after a timeout.
func receive[T any](t testing.TB, what string, from <-chan T) T {
	t.Helper()
	select {
	case v := <-from:
		return v
	case <-time.After(patience):
		failWithStacks(t, what)
		panic("not reached")
	}
}

// failWithStacks fails a test that timed out, and prints all goroutines.
func failWithStacks(t testing.TB, what string) {
	t.Helper()
	stacks := make([]byte, 1<<20)
	t.Fatalf("not within %v: %s\n%s", patience, what, stacks[:runtime.Stack(stacks, true)])
}

// eventually is [redistest.Eventually] with a goroutine dump on timeout.
func eventually(t testing.TB, what string, ok func() bool) {
	t.Helper()
	if !redistest.Within(patience, ok) {
		failWithStacks(t, what)
	}
}

func mustDo(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestMain(m *testing.M) {
	if role := os.Getenv(roleVariable); role != "" {
		os.Exit(play(role))
	}
	slog.SetDefault(slog.New(slog.DiscardHandler)) // expected warnings would bury failures
	redistest.Run(m)
}
