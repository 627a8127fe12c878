package store

import (
	"context"
	"log/slog"
	"maps"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache/internal/frame"
	"github.com/go-nearside/nearside/cache/internal/keys"
	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/group"
	"github.com/go-nearside/nearside/internal/option"
	"github.com/go-nearside/nearside/internal/servertime"
	"github.com/go-nearside/nearside/internal/transport"
)

func TestMain(m *testing.M) { redistest.Run(m) }

// noEpochs is for caches that are never invalidated as a whole.
type noEpochs struct{}

func (noEpochs) Observe(uint64) {}
func (noEpochs) Seen() uint64   { return 0 }

// testStore is a store on a real Redis, with access to the frames that it writes.
type testStore struct {
	*redisStore
	t      testing.TB
	server *redistest.Server
	stale  time.Duration // of its fills
	faults *faults

	padding string // follows each value that it stores
}

// format is the format in which a testStore writes entries.
type format string

const (
	formatCompact format = "Compact"
	formatLong    format = "Long"
)

func inEachFormat(t *testing.T, test func(t *testing.T, in format)) {
	for _, in := range []format{formatCompact, formatLong} {
		t.Run(string(in), func(t *testing.T) { test(t, in) })
	}
}

// write selects the format of the store's values, which depends on their size.
func (t *testStore) write(in format) *testStore {
	if in == formatLong {
		t.padding = strings.Repeat(" ", frame.MaxCompactPayload)
	}
	return t
}

func (t *testStore) Fill(ctx context.Context, fills []*Fill, done func(from, to int)) {
	for _, f := range fills {
		f.Payload = append(f.Payload, t.padding...)
	}
	t.redisStore.Fill(ctx, fills, done)
}

func (t *testStore) Swap(ctx context.Context, swaps []*Swap) {
	for _, w := range swaps {
		w.Payload = append(w.Payload, t.padding...)
	}
	t.redisStore.Swap(ctx, swaps)
}

// newTestRedis returns a backend that fails the test on any Redis error.
func newTestRedis(t testing.TB, rdb *redis.Client) *Redis {
	calls := transport.New(rdb, time.Minute)
	closing := make(chan struct{})
	r := &Redis{
		Read: calls, Write: calls, Topology: calls.Topology(), Clock: servertime.NewClock(), Log: slog.New(slog.DiscardHandler),
		Deletes: new(group.Group), Retries: new(group.Group), Closing: closing,
		CountError: func(err error, command string) { t.Errorf("%s: %v", command, err) },
	}
	t.Cleanup(func() {
		close(closing)
		if left := r.Deletes.Close(time.Minute) + r.Retries.Close(time.Minute) + calls.Close(time.Minute); left > 0 {
			t.Errorf("%d goroutines are left", left)
		}
	})
	return r
}

func newTestStore(t testing.TB, change func(*Settings)) *testStore {
	return newTestStoreOn(t, redistest.Shared(t), change)
}

func newTestStoreOn(t testing.TB, server *redistest.Server, change func(*Settings)) *testStore {
	settings := Settings{
		Name: "test", Layout: keys.NewLayout(server.Prefix(t), "test"), Epochs: noEpochs{}, Counters: new(Counters),
		ShapeName: "text", Schema: 2, LeaseTTL: 10 * time.Second, MaxAge: new(atomic.Int64), CompressAbove: option.Off,
	}
	if change != nil {
		change(&settings)
	}
	hook, rdb := new(faults), server.Client(t)
	rdb.AddHook(hook)
	s := newTestRedis(t, rdb).NewStore(settings).(*redisStore)
	return &testStore{redisStore: s, t: t, server: server, faults: hook}
}

// ask requests the lease of a key.
func (t *testStore) ask(mode LeaseMode, key string) *Request {
	r := &Request{Physical: t.Prefix + key, Epoch: 1}
	t.Lease(t.t.Context(), mode, []*Request{r})
	return r
}

// fill stores a value under a lease.
func (t *testStore) fill(value string, under *Request) error {
	f := &Fill{Request: under, Entry: &local.Entry{Origin: under.Granted.NewOrigin()}, Payload: []byte(value), TTL: time.Minute, Stale: t.stale}
	t.Fill(t.t.Context(), []*Fill{f}, func(int, int) {})
	return f.Err
}

// stored returns the entry of a key, as the scripts wrote it.
func (t *testStore) stored(key string) (f frame.Frame) {
	t.t.Helper()
	raw, err := t.server.Admin().Get(context.Background(), t.Prefix+key).Result()
	if err == nil {
		err = t.parse(&f, t.Prefix+key, raw)
	}
	if err != nil {
		t.t.Fatal(err)
	}
	f.Payload = strings.TrimSuffix(f.Payload, t.padding)
	return f
}

func (t *testStore) is(found *Request, want State, what string) *Request {
	t.t.Helper()
	if found.State != want {
		t.t.Errorf("%s: state %d, want %d", what, found.State, want)
	}
	return found
}

// counts maps the names of counters to their values.
type counts map[string]uint64

// counted checks that exactly some counters have grown since the last check.
func (t *testStore) counted(what string, want counts) {
	t.t.Helper()
	got := counts{}
	counters := reflect.ValueOf(t.Counters).Elem()
	for i := range counters.NumField() {
		n := counters.Field(i).Addr().Interface().(*atomic.Uint64).Swap(0)
		if n > 0 {
			got[counters.Type().Field(i).Name] = n
		}
	}
	if !maps.Equal(got, want) {
		t.t.Errorf("%s: counted %v, want %v", what, got, want)
	}
}

func (t *testStore) read(key string) *Request {
	r := &Request{Physical: t.Prefix + key, Epoch: 1}
	t.Read(t.t.Context(), []*Request{r}, ReadOptions{Final: true})
	return r
}

// fillWith changes the result of fillOf, and stores it.
func (t *testStore) fillWith(under *Request, change func(*Fill)) *Fill {
	f := fillOf(under)
	change(f)
	t.Fill(t.t.Context(), []*Fill{f}, func(int, int) {})
	return f
}

func fillOf(under *Request) *Fill {
	return &Fill{Request: under, Entry: &local.Entry{Origin: under.Granted.NewOrigin()}, Payload: []byte("value"), TTL: time.Hour}
}

// now returns the server's time, and lets the store learn it.
func (t *testStore) now() servertime.Server {
	t.t.Helper()
	if err := t.redis.ReadTime(t.t.Context()); err != nil {
		t.t.Fatal(err)
	}
	return t.redis.Clock.Reading().Earliest
}

// The tests damage stored entries at these positions. They repeat the stored formats, which never change.
const (
	offLayout, offKind, offFlags, offCompanion, offEpoch, offVersion = 3, 4, 5, 56, 64, 104
	offCompactFlags, offCompactEpoch                                 = 4, 20
	compactBytes, shortHeaderBytes, headerBytes                      = 32, 104, 112
	layoutTagged, layoutLeased                                       = '2', '4'

	writtenPrefix = 0xff57 << 48
)

var sectionCount = byte(frame.LuaConstants.Numbers["SECTION_COUNT"])

func parseFrame(raw string) (f frame.Frame, err error) {
	err = f.Parse(raw)
	return f, err
}

// hour is in the unit of the server's clock.
const hour = servertime.Server(time.Hour / time.Microsecond)

// frame returns a loaded value that is an hour old, is fresh for another, and stale for a third.
func (t *testStore) frame(key string, changes ...func(*frame.Frame)) frame.Frame {
	now := t.now()
	f := t.newFrame(&Request{Epoch: 1}, t.Prefix+key)
	f.Kind, f.Payload, f.Fill, f.LeaseExpiry = frame.KindValue, "value", 7, frame.Unused
	f.LoadedAt, f.FreshUntil, f.Expires = now-hour, now+hour, now+2*hour
	for _, change := range changes {
		change(&f)
	}
	return f
}

// put stores the result of frame for a day.
func (t *testStore) put(key string, changes ...func(*frame.Frame)) frame.Frame {
	f := t.frame(key, changes...)
	t.putText(key, f.Text())
	return f
}

func (t *testStore) putText(key, raw string) {
	t.server.Admin().Set(t.t.Context(), t.Prefix+key, raw, 24*time.Hour)
}

// putList gives a key another type.
func (t *testStore) putList(physical string) {
	t.server.Admin().Del(t.t.Context(), physical)
	t.server.Admin().RPush(t.t.Context(), physical, "element")
}

func (t *testStore) exists(key string) bool {
	return t.server.Admin().Exists(t.t.Context(), t.Prefix+key).Val() == 1
}

func (t *testStore) ttl(key string) time.Duration {
	return t.server.Admin().PTTL(t.t.Context(), t.Prefix+key).Val()
}

func (t *testStore) physical(keys ...string) (all []string) {
	for _, key := range keys {
		all = append(all, t.Prefix+key)
	}
	return all
}

func (t *testStore) mustDelete(cutoffs []Cutoff, keys ...string) []Outcome {
	t.t.Helper()
	outcomes, err := t.Delete(t.t.Context(), t.redis.Write.Do, t.physical(keys...), cutoffs)
	equal(t.t, "the error of the delete", err, nil)
	for _, outcome := range outcomes {
		equal(t.t, "the error of a key", outcome.Err, nil)
	}
	return outcomes
}

// lose deletes a key without a message.
func (t *testStore) lose(key string) {
	t.t.Helper()
	err := t.server.Admin().Del(t.t.Context(), t.Prefix+key).Err()
	equal(t.t, "the error of DEL", err, nil)
}

func changes(all ...func(*frame.Frame)) []func(*frame.Frame) { return all }

// These functions change the result of frame.

func asCompact(f *frame.Frame)  { f.Compact = true }
func asWritten(f *frame.Frame)  { f.Fill |= writtenPrefix }
func asNegative(f *frame.Frame) { f.Kind, f.Payload = frame.KindNegative, "" }
func asAwaited(f *frame.Frame)  { f.Flags |= frame.FlagAwaited }
func asNewer(f *frame.Frame)    { f.Schema++ }
func asStale(f *frame.Frame)    { f.FreshUntil -= hour + hour/2 }
func asGone(f *frame.Frame)     { f.FreshUntil, f.Expires = f.LoadedAt, f.LoadedAt }
func asFuture(f *frame.Frame)   { f.LoadedAt += hour + hour/2 }

// leasedUntil adds a lease that ends at an offset from now.
func leasedUntil(mode LeaseMode, end servertime.Server) func(*frame.Frame) {
	return func(f *frame.Frame) { f.Lease, f.LeaseExpiry = mode.newToken(), servertime.FromWall(time.Now())+end }
}

// asLease makes it a lease frame whose TTL covers that of put.
func asLease(f *frame.Frame) {
	f.Kind, f.Payload, f.FreshUntil, f.Expires = frame.KindLease, "", 24*hour, frame.Unused
}

func longLeases(s *Settings) { s.LeaseTTL = 10 * time.Hour }

func withLag(s *Settings) { s.ReplicaLag = time.Hour }

func equal[T comparable](t testing.TB, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

// near compares durations of hours, and allows for a stall of the machine.
func near(t testing.TB, what string, got, want time.Duration) {
	t.Helper()
	if (got - want).Abs() > 5*time.Minute {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

func micros(n servertime.Server) time.Duration { return time.Duration(n) * time.Microsecond }
