package suite

import (
	"cmp"
	"context"
	"errors"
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
	V0 = "value-zero"
	V1 = "value-one"
	V2 = "value-two"
	V3 = "value-three"
)

// World is the Redis, source and namespace that the instances of a test share.
type World struct {
	*Source
	Server    *redistest.Server
	Fake      *cachetest.Redis // replaces server in fake time
	Namespace string
}

// InFakeWorld runs a test in fake time, with an in-memory Redis.
func InFakeWorld(t *testing.T, test func(t *testing.T, w *World)) {
	synctest.Test(t, func(t *testing.T) {
		test(t, &World{Source: &Source{Rows: map[string]string{}}, Fake: cachetest.NewRedis(t), Namespace: "test"})
	})
}

func NewWorld(t testing.TB) *World {
	t.Helper()
	return NewWorldOn(t, redistest.Shared(t))
}

func NewWorldOn(t testing.TB, server *redistest.Server) *World {
	return &World{Source: &Source{Rows: map[string]string{}}, Server: server, Namespace: server.Prefix(t)}
}

// Instance returns an instance with a separate Redis client, long budgets and a LocalTTL of one minute.
func (w *World) Instance(t testing.TB, change ...func(*Setup)) *Instance {
	t.Helper()
	s := Setup{
		Config: cache.Config{Namespace: w.Namespace, ReadBudget: Patience, WriteBudget: Patience},
		Policy: cache.Policy{TTL: 10 * time.Minute},
		Loader: w.Load,
	}
	if w.Fake == nil {
		s.Config = Patient(s.Config)
	}
	for _, c := range change {
		c(&s)
	}
	i := OpenInstance(t, w.dial(t, &s.Redis), s)
	t.Cleanup(func() {
		checked := Closed(i.Client) // closed by the test
		if err := i.Client.Close(); !checked && !onlyUnconfirmed(err) && !t.Failed() {
			t.Errorf("close: %v", err)
		}
	})
	return i
}

// dial returns a new Redis client. Only the Dialer applies to an in-memory server.
func (w *World) dial(t testing.TB, with *redis.Options) *redis.Client {
	if w.Fake != nil {
		rdb := w.Fake.Client()
		if with.Dialer != nil {
			options := *rdb.Options()
			options.Dialer, options.PushNotificationProcessor = with.Dialer, nil
			rdb = redis.NewClient(&options)
			t.Cleanup(func() { _ = rdb.Close() })
		}
		return rdb
	}
	return w.Server.Client(t, func(o *redis.Options) {
		o.Dialer, o.DialerRetries, o.ClientName, o.ReadTimeout = with.Dialer, with.DialerRetries, with.ClientName, cmp.Or(with.ReadTimeout, Patience)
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

// WarmUp loads the scripts and lets the client learn the server's clock.
func (w *World) WarmUp(t testing.TB, i *Instance) {
	t.Helper()
	LoadFillScripts(t, w.Server)
	const key = "warm-up"
	MustDo(t, i.Set(t.Context(), key, V0))
	MustDo(t, i.Invalidate(t.Context(), key))
	if _, err := i.Get(t.Context(), key); !errors.Is(err, cache.ErrNotFound) {
		t.Fatalf("warm-up: %v", err)
	}
	AwaitIdle(t, i.Client)
	MustDo(t, i.Invalidate(t.Context(), key))
}

// Raw returns the bytes that Redis holds for a key, "" if there are none.
func (w *World) Raw(t testing.TB, i *Instance, key string) string {
	t.Helper()
	admin := i.RDB
	if w.Fake == nil {
		admin = w.Server.Admin()
	}
	raw, err := admin.Get(context.Background(), i.PhysicalKey(t, key)).Result()
	if err != nil && !errors.Is(err, redis.Nil) {
		t.Fatal(err)
	}
	return raw
}

// Holds checks that Redis holds a value for a key.
func (w *World) Holds(t testing.TB, i *Instance, key, value string) {
	t.Helper()
	if raw := w.Raw(t, i, key); !strings.HasSuffix(raw, value) {
		t.Errorf("Redis holds %q for %q, want %s", raw, key, value)
	}
}

// Lacks checks that Redis does not hold a value for a key.
func (w *World) Lacks(t testing.TB, i *Instance, key, value string) {
	t.Helper()
	if raw := w.Raw(t, i, key); strings.Contains(raw, value) {
		t.Errorf("Redis holds %s for %q: %q", value, key, raw)
	}
}

// StartHeld starts a Get, and returns once its load has read the rows and is waiting at the gate.
func (w *World) StartHeld(t testing.TB, i *Instance, key string) (load *Gate, first <-chan Answer[string]) {
	t.Helper()
	load = w.Hold(t)
	first = i.StartGet(t.Context(), key)
	select {
	case <-load.Reached:
	case a := <-first:
		t.Fatalf("a Get returned %v without a load", a)
	case <-time.After(Patience):
		failWithStacks(t, "the load")
	}
	return load, first
}

// Change writes a row and invalidates it through an instance.
func (w *World) Change(t testing.TB, by *Instance, key, value string) {
	t.Helper()
	w.Put(key, value)
	MustDo(t, by.Invalidate(t.Context(), key))
}

// MakeGap forces the instance to resubscribe.
func (w *World) MakeGap(t testing.TB, i *Instance) {
	t.Helper()
	before := i.Client.Bus().Health().Gaps["subscribed"]
	w.Server.KillClients(t, "pubsub")
	Eventually(t, "a new subscription", func() bool { return i.Client.Bus().Health().Gaps["subscribed"] > before })
	i.AwaitLive(t)
}

// Unnotified returns a reader with a live bus, and a writer whose messages never reach it.
func (w *World) Unnotified(t *testing.T, options ...func(*Setup)) (reader, writer *Instance) {
	reader = w.Instance(t, append(options, Tagged, WithHeartbeat(SlowHeartbeat))...)
	reader.AwaitLive(t)
	w.Put("k", OldRow)
	return reader, w.Instance(t, Tagged)
}

// LiveInstance returns an instance whose bus has subscribed.
func (w *World) LiveInstance(t *testing.T, change ...func(*Setup)) *Instance {
	i := w.Instance(t, append(change, func(s *Setup) { s.Config.Heartbeat = 500 * time.Millisecond })...)
	synctest.Wait()
	return i
}

// The in-memory server does not identify itself, so each new subscription counts as a failover.
func (w *World) FakeFailover() {
	w.Fake.Mute()
	time.Sleep(2 * time.Second)
	w.Fake.Unmute()
	time.Sleep(5 * time.Second)
}

func (w *World) MustHaveLoaded(t testing.TB, want int) {
	t.Helper()
	if got := w.Loads(); got != want {
		t.Errorf("%d loads, want %d", got, want)
	}
}

// CutOff returns an instance behind a proxy, and the means to disconnect it.
func (w *World) CutOff(t testing.TB, change ...func(*Setup)) (i *Instance, proxy *redistest.Proxy, disconnect func()) {
	t.Helper()
	proxy = redistest.NewProxy(t, w.Server.Addr())
	return w.Instance(t, append(change, Through(proxy))...), proxy, func() { proxy.Refuse(true); proxy.Cut() }
}
