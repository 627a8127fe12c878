package suite

import (
	"cmp"
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/servertime"
)

// Instance is a client with one cache. It simulates one process.
type Instance struct {
	*cache.Cache[string, string]
	Client *cache.Client
	RDB    *redis.Client
	Valve  *Valve // nil unless the instance is valved
}

// OpenInstance opens an instance on a Redis client, and the caller closes it. It has a bus only if the setup
// has a heartbeat.
func OpenInstance(t testing.TB, rdb *redis.Client, s Setup) *Instance {
	t.Helper()
	if s.Config.Logger == nil {
		s.Config.Logger = slog.New(slog.DiscardHandler)
	}
	if s.Config.Heartbeat == 0 {
		s.Config.Heartbeat = cache.Off
	}
	i := &Instance{RDB: rdb}
	if s.Valved {
		i.Valve = &Valve{}
		t.Cleanup(i.Valve.releaseAll)
		rdb.AddHook(i.Valve)
	}
	if s.Hook != nil {
		rdb.AddHook(s.Hook)
	}
	var universal redis.UniversalClient = rdb
	if s.Wrapped {
		universal = struct{ redis.UniversalClient }{rdb}
	}
	var err error
	if s.Local {
		i.Client, err = cache.OpenLocal(s.Config)
	} else {
		i.Client, err = cache.Open(universal, s.Config)
	}
	if err != nil {
		t.Fatal(err)
	}
	if s.Once {
		RetryEvery(i.Client, time.Hour)
	}
	s.Policy.LocalEntries = cmp.Or(s.Policy.LocalEntries, testEntries)
	i.Cache, err = cache.New(i.Client, "users", s.Loader, s.Policy, s.Hooks)
	if err != nil {
		i.Client.Close()
		t.Fatal(err)
	}
	return i
}

// MustGet checks the value of a Get.
func (i *Instance) MustGet(t testing.TB, key, want string) {
	t.Helper()
	if v, err := i.Get(t.Context(), key); v != want || err != nil {
		t.Errorf("Get(%q) = %q, %v; want %s", key, v, err, want)
	}
}

// MustGetFrom checks the value and tier of a Get.
func (i *Instance) MustGetFrom(t testing.TB, key, want string, tier cache.Tier) {
	t.Helper()
	r, err := i.GetResult(t.Context(), key)
	if r.Value != want || r.Tier != tier || err != nil {
		t.Errorf("GetResult(%q) = %q from %v (%s), %v; want %s from %v", key, r.Value, r.Tier, r.Why, err, want, tier)
	}
}

// RedisErrors returns the number of Redis errors that the client has counted.
func (i *Instance) RedisErrors() (n uint64) {
	for _, count := range i.Client.Stats().RedisErrors {
		n += count
	}
	return n
}

// StartGet calls Get in the background.
func (i *Instance) StartGet(ctx context.Context, key string) <-chan Answer[string] {
	return Start(func() (string, error) { return i.Get(ctx, key) })
}

// StartInvalidate calls Invalidate in the background.
func (i *Instance) StartInvalidate(ctx context.Context, key string) <-chan Answer[string] {
	return Start(func() (string, error) { return "", i.Invalidate(ctx, key) })
}

// AwaitBusDown waits until the instance's bus is no longer live, and the cache has handled the gap that follows.
func (i *Instance) AwaitBusDown(t testing.TB) {
	t.Helper()
	Eventually(t, "the bus is down", func() bool { return !i.Client.Bus().Live() && !TrustsEpoch(i.Cache) })
}

// AwaitLocal returns when the local tier of an instance holds a value.
func (i *Instance) AwaitLocal(t testing.TB, key, want string) {
	t.Helper()
	Eventually(t, "the local tier holds "+want, func() bool {
		r, err := i.GetResult(t.Context(), key)
		return r.Value == want && r.Tier == cache.TierLocal && err == nil
	})
}

// AwaitValue waits until an instance serves a value, and checks that it keeps doing so.
func (i *Instance) AwaitValue(t testing.TB, key, want string) {
	t.Helper()
	last := ""
	if !redistest.Within(10*time.Second, func() bool { last, _ = i.Get(t.Context(), key); return last == want }) {
		t.Fatalf("%q is %s after 10 s, want %s: %+v", key, last, want, i.Client.Bus().Health())
	}
	for range 3 {
		i.MustGet(t, key, want)
	}
}

// AwaitLive waits until the instance's bus is live.
func (i *Instance) AwaitLive(t testing.TB) {
	t.Helper()
	Eventually(t, "the bus is live", i.Client.Bus().Live)
}

// AwaitBeats waits for n heartbeats. A publisher stops announcing its sequence number after a few, so any
// missed message has been detected by then.
func (i *Instance) AwaitBeats(t testing.TB, n int) {
	t.Helper()
	for range n {
		last := i.Client.Bus().Health().LastBeat
		Eventually(t, "a heartbeat", func() bool { return i.Client.Bus().Health().LastBeat.After(last) })
	}
}

func (i *Instance) MustMiss(t testing.TB, key string) {
	t.Helper()
	if v, err := i.Get(t.Context(), key); err != cache.ErrNotCached {
		t.Errorf("Get(%q) = %q, %v; want ErrNotCached", key, v, err)
	}
}

// Tracked is a cache with Policy.TrackDependencies that counts its loads.
type Tracked struct {
	*Instance
	Loads atomic.Int64
}

// Track adds a tracked cache to the client of an instance.
func Track(t testing.TB, i *Instance, name string, load func(context.Context, string) (string, error), change ...func(*Setup)) *Tracked {
	t.Helper()
	s, outer := Setup{Policy: cache.Policy{TTL: 10 * time.Minute, LocalEntries: testEntries, TrackDependencies: true}}, new(Tracked)
	for _, c := range change {
		c(&s)
	}
	c, err := cache.New(i.Client, name, cache.Single(func(ctx context.Context, key string) (string, error) {
		outer.Loads.Add(1)
		return load(ctx, key)
	}), s.Policy, s.Hooks)
	MustDo(t, err)
	outer.Instance = &Instance{Cache: c, Client: i.Client, RDB: i.RDB}
	return outer
}

// Expect checks a read, and waits for its fill and for the messages that are on their way.
func (c *Tracked) Expect(t *testing.T, key, want string, tier cache.Tier) {
	t.Helper()
	synctest.Wait()
	c.MustGetFrom(t, key, want, tier)
	synctest.Wait()
}

func (i *Instance) Live() bool { return i.Client.Bus().Live() }

// Gaps returns the number of gaps on the instance's bus.
func (i *Instance) Gaps() (n uint64) {
	for _, count := range i.Client.Bus().Health().Gaps {
		n += count
	}
	return n
}

// PTTL returns the time for which Redis keeps a key. It is negative for a missing key.
func (i *Instance) PTTL(t *testing.T, key string) time.Duration {
	t.Helper()
	d, err := i.RDB.PTTL(t.Context(), i.PhysicalKey(t, key)).Result()
	MustDo(t, err)
	return d
}

// MustExpireWithRedis advances fake time to the expiry of a key in Redis. The local tier must serve the
// value until its safety margin of one clock tick begins, and no longer once Redis has dropped the key.
func (i *Instance) MustExpireWithRedis(t *testing.T, key, value string) {
	t.Helper()
	const margin = servertime.Tick + 2*time.Millisecond // one for rounding in Redis, and one for assumed clock drift
	time.Sleep(i.PTTL(t, key) - margin)
	i.MustGetFrom(t, key, value, cache.TierLocal)
	time.Sleep(margin)
	if d := i.PTTL(t, key); d >= 0 {
		t.Fatalf("Redis keeps %q for another %v", key, d)
	}
	r, err := i.GetResult(t.Context(), key)
	if r.Tier != cache.TierLoader || err != nil {
		t.Errorf("GetResult(%q) = %q from %v, %v when Redis drops the key; want a load", key, r.Value, r.Tier, err)
	}
}

// PhysicalKey returns the key under which Redis holds an entry.
func (i *Instance) PhysicalKey(t testing.TB, key string) string {
	t.Helper()
	return PhysicalKey(t, i.Cache, key)
}
