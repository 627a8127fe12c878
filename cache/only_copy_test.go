package cache_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/cachetest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// Without a loader, an entry is the only copy of its value.

func numbers(from, to int) (keys []int) {
	for n := from; n < to; n++ {
		keys = append(keys, n)
	}
	return keys
}

func setAll(t *testing.T, c *cache.Cache[int, int], keys []int) {
	t.Helper()
	values := make(map[int]int, len(keys))
	for _, key := range keys {
		values[key] = key
	}
	mustDo(t, c.SetMany(t.Context(), values))
}

func mustRetain(t *testing.T, c *cache.Cache[int, int], keys []int) {
	t.Helper()
	if values, err := c.GetMany(t.Context(), keys); len(values) != len(keys) || err != nil {
		t.Errorf("%d of %d values remain: %v", len(values), len(keys), err)
	}
}

func TestOpenLocal_RetainsValuesBelowItsLimits_Long(t *testing.T) {
	redistest.Slow(t)
	client, policy := openLocal(t), cache.Policy{TTL: time.Hour, LocalEntries: 100_000}
	c, other := mustNew[int, int](t, client, "kept", nil, policy), mustNew[int, int](t, client, "other", nil, policy)
	kept := numbers(0, 50_000)
	setAll(t, c, kept)
	mustRetain(t, c, kept)
	mustDo(t, errors.Join(other.Invalidate(t.Context(), kept...), c.Invalidate(t.Context(), numbers(50_000, 100_000)...)))
	mustRetain(t, c, kept)
	setAll(t, c, numbers(50_000, 100_000))
	mustRetain(t, c, numbers(0, 100_000))
}

func TestOpenLocal_DeadEntriesMakeRoomFirst(t *testing.T) {
	dying := numbers(1000, 2000)
	for name, kill := range map[string]func(context.Context, *cache.Cache[int, int]) error{
		"expired":     func(context.Context, *cache.Cache[int, int]) error { time.Sleep(time.Minute); return nil },
		"invalidated": func(ctx context.Context, c *cache.Cache[int, int]) error { return c.Invalidate(ctx, dying...) },
		"by a tag": func(ctx context.Context, c *cache.Cache[int, int]) error {
			return c.Client().InvalidateTags(ctx, "true")
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dies := func(key int) bool { return key >= 1000 && key < 2000 }
				c := mustNew(t, openLocal(t), "kept", nil, cache.Policy{TTL: time.Hour, LocalEntries: 2000}, cache.Hooks[int, int]{
					Tags: func(key, _ int) []string { return []string{fmt.Sprint(dies(key))} },
					TTLFor: func(key, _ int) time.Duration {
						return map[bool]time.Duration{true: time.Second, false: time.Hour}[dies(key)]
					},
				})
				setAll(t, c, dying)
				setAll(t, c, numbers(0, 1000))
				mustDo(t, kill(t.Context(), c))
				setAll(t, c, numbers(2000, 3000))
				mustRetain(t, c, slices.Concat(numbers(0, 1000), numbers(2000, 3000)))
			})
		})
	}
}

func TestOpenLocal_UnrelatedInvalidationsHaveNoEffect(t *testing.T) {
	client, ctx := openLocal(t), t.Context()
	client.KeepTags(100)
	c := mustNew(t, client, "kept", cache.Single(func(ctx context.Context, key int) (bool, error) {
		if key < 0 {
			return false, cache.ErrNotFound
		}
		return cache.RecentlyInvalidated(ctx), nil
	}), cache.Policy{TTL: time.Hour, NegativeTTL: time.Hour, ReplicaLag: time.Hour}, cache.Hooks[int, bool]{Tags: func(int, bool) []string { return []string{"kept"} }})
	read := func() {
		t.Helper()
		rows, err := c.GetMany(ctx, numbers(-500, 500))
		for key, recent := range rows {
			if recent {
				t.Fatalf("key %d counts as recently invalidated", key)
			}
		}
		if client.Idle(t); c.Stats().Loads != 1000 || err != nil {
			t.Fatalf("%d loads of 1000 keys: %v", c.Stats().Loads, err)
		}
	}
	mustDo(t, c.Invalidate(ctx, numbers(1000, 20_000)...))
	read()
	for range 300 {
		mustDo(t, client.InvalidateTags(ctx, "other"))
	}
	read()
}

// The invalidations during each Update advance most generation counters.
func TestOpenLocal_UpdateSurvivesGenerationCollisions(t *testing.T) {
	client := openLocal(t)
	c, other := mustNew[int, int](t, client, "kept", nil, cache.Policy{TTL: time.Hour}), mustNew[int, int](t, client, "other", nil, cache.Policy{TTL: time.Hour})
	var update func(key int) (int, error)
	update = func(key int) (int, error) {
		if key == 100 {
			return 0, other.Invalidate(t.Context(), numbers(0, 50_000)...)
		}
		return c.Update(t.Context(), key, func(context.Context) (int, error) { return update(key + 1) })
	}
	_, err := update(0)
	mustDo(t, err)
	mustRetain(t, c, numbers(0, 100))
}

func TestInvalidate_LeavesOtherCachesInOtherProcesses_Long(t *testing.T) {
	w := newWorldOn(t, redistest.Start(t))
	writer, reader := w.instance(t, withHeartbeat(slowHeartbeat)), w.instance(t, withHeartbeat(slowHeartbeat))
	writer.awaitLive(t)
	reader.awaitLive(t)
	policy, keys := cache.Policy{TTL: time.Hour, LocalTTL: time.Hour, LocalEntries: 20_000}, numbers(0, 10_000)
	kept, busy := mustNew(t, reader.client, "kept", loadText[int], policy), mustNew(t, reader.client, "busy", loadText[int], policy)
	_, err := kept.GetMany(t.Context(), keys)
	mustDo(t, err)
	reader.client.Idle(t)
	invalidated := mustNew(t, writer.client, "busy", loadText[int], policy)
	for batch := range slices.Chunk(numbers(0, 1_000_000), 10_000) {
		mustDo(t, invalidated.Invalidate(t.Context(), batch...))
		eventually(t, "the messages", func() bool { return busy.Stats().Received == invalidated.Stats().Invalidated })
	}
	if _, err := kept.GetMany(t.Context(), keys); kept.Stats().LocalHits != 10_000 || err != nil {
		t.Errorf("%d of 10,000 local entries remain: %v", kept.Stats().LocalHits, err)
	}
}

// aFill matches the script call that stores a value.
func aFill(value string) func(context.Context, redis.Cmder) bool {
	return func(_ context.Context, cmd redis.Cmder) bool {
		return slices.ContainsFunc(stringArgs(cmd), func(text string) bool {
			return len(text) > len(value) && text[len(text)-len(value):] == value
		})
	}
}

func TestRule13_FailedSetNeverReplacesALaterOne(t *testing.T) {
	onBothTransports(t, func(t *testing.T, valved func(*setup)) {
		// Each case holds a command of the first Set until that has failed, and releases it relative to the second.
		for _, late := range []string{"lease", "fill", "delete"} {
			for _, when := range []string{"during", "after"} {
				t.Run(late+" arrives "+when, func(t *testing.T) {
					w := newWorldOn(t, redistest.Start(t))
					a, b := w.instance(t, withoutLoader, valved, once), w.instance(t, withoutLoader, valved)
					mustDo(t, errors.Join(a.Set(t.Context(), "k", v0), a.Invalidate(t.Context(), "other")))
					loadFillScripts(t, w.server, a.client)
					ctx, cancel := context.WithCancel(t.Context())
					match := map[string]func(context.Context, redis.Cmder) bool{"lease": aScript, "fill": aFill(v1), "delete": aFill(v1)}[late]
					held := a.valve.before(t, match)
					first := start(func() (string, error) { return "", a.Set(ctx, "k", v1) })
					held.await(t, "the command of the first Set")
					if late == "delete" {
						defer held.open()
						held = a.valve.before(t, a.deleteOf(t, "k"))
					}
					cancel()
					if held.await(t, "the late command"); (<-first).err == nil {
						t.Fatal("the first Set succeeded")
					}
					if late != "delete" {
						eventually(t, "the first Set has removed the key", func() bool { return w.raw(t, a, "k") == "" })
					}
					arrive := func() {
						answered := a.valve.after(t, func(ctx context.Context, cmd redis.Cmder) bool {
							return late == "delete" && a.deleteOf(t, "k")(ctx, cmd) || late == "fill" && match(ctx, cmd) || late == "lease" && holds(cmd, "write")
						})
						held.open()
						answered.await(t, "the reply to the late command")
						answered.open()
					}
					fill := b.valve.before(t, aFill(v2))
					second := start(func() (string, error) { return "", b.Set(t.Context(), "k", v2) })
					fill.await(t, "the second fill")
					if when == "during" {
						arrive()
					}
					fill.open()
					if (<-second).must(t, ""); when == "after" {
						arrive()
					}
					w.holds(t, a, "k", v2)
				})
			}
		}
	})
}

// A cutoff that is sent as an age would move forward with the delay of the delete.
func TestRule13_FailedSetWithoutServerTimeSparesALaterOne(t *testing.T) {
	onBothTransports(t, func(t *testing.T, valved func(*setup)) {
		w := newWorldOn(t, redistest.Start(t))
		a, b := w.instance(t, withoutLoader, valved, once), w.instance(t, withoutLoader)
		mustDo(t, errors.Join(a.Set(t.Context(), "k", v0), a.Invalidate(t.Context(), "other")))
		ctx, cancel := context.WithCancel(t.Context())
		lease, removal := a.valve.before(t, func(_ context.Context, cmd redis.Cmder) bool { return holds(cmd, "write") }), a.valve.before(t, a.deleteOf(t, "k"))
		defer lease.open()
		a.client.ForgetServerClock()
		began := time.Now()
		first := start(func() (string, error) { return "", a.Set(ctx, "k", v1) })
		lease.await(t, "the lease of the first Set")
		cancel()
		if removal.await(t, "its delete"); (<-first).err == nil {
			t.Fatal("the first Set succeeded")
		}
		age := time.Since(began)
		mustDo(t, b.Set(t.Context(), "k", v2))
		time.Sleep(2 * age) // the delay of the delete
		answered := a.valve.after(t, a.deleteOf(t, "k"))
		removal.open()
		answered.await(t, "the reply to the delete")
		answered.open()
		w.holds(t, a, "k", v2)
	})
}

func TestNoLoader_RetrySparesOnlyLaterValues(t *testing.T) {
	inFakeWorld(t, testRetrySparesOnlyLaterValues)
}

// severableConn fails all writes while severed is set.
type severableConn struct {
	net.Conn
	severed *atomic.Bool
}

func (c severableConn) Write(b []byte) (int, error) {
	if c.severed.Load() {
		return 0, syscall.EPIPE
	}
	return c.Conn.Write(b)
}

// The time of a failed call is known only to within a round trip, which is zero in fake time.
func testRetrySparesOnlyLaterValues(t *testing.T, w *world) {
	var severed atomic.Bool
	dial := w.fake.Client().Options().Dialer
	cut, healthy := w.instance(t, withoutLoader, func(s *setup) {
		s.redis.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := dial(ctx, network, addr)
			return severableConn{conn, &severed}, err
		}
	}), w.instance(t, withoutLoader)
	mustDo(t, cut.SetMany(t.Context(), map[string]string{"invalidated": v0, "set": v0, "invalidated and set": v0, "set twice": v0}))
	time.Sleep(time.Millisecond)
	severed.Store(true)
	mustBe(t, cut.Invalidate(t.Context(), "invalidated", "invalidated and set"), cache.ErrUnconfirmed)
	mustBe(t, cut.SetMany(t.Context(), map[string]string{"set": v1, "set twice": v1}), cache.ErrUnconfirmed)
	time.Sleep(time.Millisecond)
	mustDo(t, healthy.SetMany(t.Context(), map[string]string{"invalidated and set": v2, "set twice": v2}))
	severed.Store(false)
	cut.awaitSettled(t)
	for key, want := range map[string]string{"invalidated": "", "set": "", "invalidated and set": v2, "set twice": v2} {
		if got, _ := cut.Get(t.Context(), key); got != want {
			t.Errorf("%s = %q, want %q", key, got, want)
		}
	}
}

// The in-memory server does not identify itself, so each new subscription counts as a failover. The first release
// required a loader, so its programs pass a stub.
func TestReplay_SparesValuesAfterEveryKindOfInvalidation_Long(t *testing.T) {
	loaders := map[string]cache.Loader[string, string]{
		"no loader":               nil,
		"a stub without rows":     cache.Single(func(context.Context, string) (string, error) { return "", cache.ErrNotFound }),
		"a stub with empty value": cache.Single(func(context.Context, string) (string, error) { return "", nil }),
	}
	for name, invalidate := range invalidationScopes {
		for kind, loader := range loaders {
			t.Run(name+", "+kind, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					server := cachetest.NewRedis(t)
					open := func() *instance {
						s := setup{policy: cache.Policy{TTL: time.Hour}}
						tagged(&s)
						client := server.Open(cache.Config{})
						i := &instance{Cache: mustNew(t, client, "users", loader, s.policy, s.hooks), client: client}
						_, _ = i.Get(cache.Bypass(t.Context()), "missing")
						_, err := i.Fetch(t.Context(), "other", func(context.Context) (string, error) { return oldRow, nil }) // makes it repair the keys of others
						mustDo(t, err)
						return i
					}
					a, b := open(), open()
					mustDo(t, invalidate(t.Context(), a))
					time.Sleep(time.Millisecond)
					mustDo(t, b.Set(t.Context(), "k", oldRow))
					synctest.Wait() // for the message
					for range 2 {
						server.Mute()
						time.Sleep(time.Second)
						server.Unmute()
						for range 40 { // also while the replay is pending
							if time.Sleep(100 * time.Millisecond); loader == nil {
								a.mustGet(t, "k", oldRow)
								b.mustGet(t, "k", oldRow)
							}
						}
					}
					if a, b := a.Stats().Replayed, b.Stats().Retried; a < 2 || b < 2 {
						t.Errorf("%d replays by the subscriber and %d by the writer, want at least 2 each", a, b)
					}
					open().mustGet(t, "k", oldRow)
				})
			})
		}
	}
}

func TestReplay_CleanSentinelFailoverKeepsValues(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	s := redistest.StartSentinel(t)
	p := newPair(t, sentinelOf(s, time.Second), mode{local: true, bus: true}, withoutLoader)
	keys := bulk("k", 100)
	for _, key := range keys {
		mustDo(t, p.a.Set(t.Context(), key, v1))
	}
	s.Replica().CatchUp(t)
	s.Failover(t)
	eventually(t, "the replay", func() bool { return p.a.Stats().Retried >= 100 })
	if values, err := p.open(t, new(dialGate), 0).GetMany(t.Context(), keys); len(values) != 100 || err != nil {
		t.Errorf("%d of 100 values remain: %v", len(values), err)
	}
}

func TestReplay_RemovesValuesThatAFailoverRestored(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	w := newWorldOn(t, redistest.Start(t))
	i := w.instance(t, withoutLoader, withHeartbeat(100*time.Millisecond))
	mustDo(t, i.SetMany(t.Context(), map[string]string{"kept": v0, "replaced": v0, "invalidated": v0}))
	mustDo(t, w.server.Admin().Save(t.Context()).Err())
	mustDo(t, errors.Join(i.Set(t.Context(), "replaced", v1), i.Invalidate(t.Context(), "invalidated")))
	w.server.Kill(t)
	w.server.StartAgain(t)
	eventually(t, "the replay", func() bool { return i.Stats().Retried >= 3 })
	if values, err := w.instance(t, withoutLoader).GetMany(t.Context(), []string{"kept", "replaced", "invalidated"}); len(values) != 1 || values["kept"] != v0 || err != nil {
		t.Errorf("GetMany = %v, %v", values, err)
	}
}

func TestNoLoader_WriteAfterAnInvalidationWhoseMessageHasNotArrived(t *testing.T) {
	for name, invalidate := range invalidationScopes {
		t.Run(name, func(t *testing.T) {
			w, ctx := newWorld(t), t.Context()
			writer, other := w.instance(t, withoutLoader, tagged), w.instance(t, withoutLoader, tagged) // without a bus
			mustDo(t, errors.Join(writer.Set(ctx, "k", oldRow), invalidate(ctx, other), writer.Set(ctx, "k", oldRow)))
			(<-other.startGet(cache.Consistent(ctx), "k")).must(t, oldRow)
			mustDo(t, invalidate(ctx, other))
			_, err := writer.Update(ctx, "k", func(context.Context) (string, error) { return oldRow, nil })
			mustDo(t, err)
			(<-other.startGet(cache.Consistent(ctx), "k")).must(t, oldRow)
		})
	}
}

func TestSet_RejectedValueRemovesOnlyEarlierOnes(t *testing.T) {
	inBothModes(t, func(t *testing.T, _ *world, open opener) {
		hook := newGate(t)
		i := open(withoutLoader, func(s *setup) {
			s.hooks.TTLFor = func(_, value string) time.Duration {
				if value == v1 {
					_ = hook.pass(t.Context())
				}
				return map[string]time.Duration{v2: time.Hour}[value]
			}
		})
		first := start(func() (string, error) { return "", i.Set(t.Context(), "k", v1) })
		hook.await(t, "the first Set")
		mustDo(t, i.Set(t.Context(), "k", v2))
		hook.open()
		mustBe(t, (<-first).err, cache.ErrNotKept)
		i.mustGet(t, "k", v2)
		mustBe(t, i.Set(t.Context(), "k", v3), cache.ErrNotKept)
		mustBe(t, (<-i.startGet(t.Context(), "k")).err, cache.ErrNotCached)
	})
}

// A proxy that retries commands can deliver the lease and the fill of a Set again.
func TestSet_DuplicatedCommandsDoNotReplaceALaterValue(t *testing.T) {
	onBothTransports(t, func(t *testing.T, valved func(*setup)) {
		w, ctx := newWorld(t), t.Context()
		i := w.instance(t, withoutLoader, valved)
		mustDo(t, i.Set(ctx, "other", v0)) // loads the scripts
		var sent [][]any
		record := i.valve.after(t, func(ctx context.Context, cmd redis.Cmder) bool {
			if holds(cmd, i.PhysicalKey(t, "k")) {
				sent = append(sent, slices.Clone(cmd.Args()))
			}
			return len(sent) == 2
		})
		record.open()
		mustDo(t, errors.Join(i.Set(ctx, "k", v1), i.Set(ctx, "k", v2)))
		if len(sent) != 2 {
			t.Fatalf("%d commands were recorded", len(sent))
		}
		for _, command := range sent {
			mustDo(t, w.server.Admin().Do(ctx, command...).Err())
		}
		w.holds(t, i, "k", v2)
	})
}

func TestSet_LateFillDoesNotUndoAnInvalidation(t *testing.T) {
	onBothTransports(t, func(t *testing.T, valved func(*setup)) {
		w := newWorldOn(t, redistest.Start(t))
		a, b := w.instance(t, withoutLoader, valved), w.instance(t, withoutLoader, valved)
		loadFillScripts(t, w.server, a.client)
		ctx, cancel := context.WithCancel(t.Context())
		late, answered, fill := a.valve.before(t, aFill(v1)), a.valve.after(t, aFill(v1)), b.valve.before(t, aFill(v2))
		first := start(func() (string, error) { return "", a.Set(ctx, "k", v1) })
		late.await(t, "the first fill")
		cancel()
		mustBe(t, (<-first).err, context.Canceled)
		a.client.Idle(t)
		mustDo(t, b.Invalidate(t.Context(), "k"))
		second := start(func() (string, error) { return "", b.Set(t.Context(), "k", v2) })
		fill.await(t, "the second fill")
		late.open()
		answered.await(t, "the reply to the first fill")
		answered.open()
		w.lacks(t, a, "k", v1)
		fill.open()
		(<-second).must(t, "")
	})
}

// A process that skips a backlog of tag invalidations cannot tell whether they affect a Set that is in progress.
func TestSet_RepeatsAfterSkippedTagInvalidations(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		var i *instance
		other := w.instance(t, withoutLoader, tagged)
		skip := sync.OnceFunc(func() {
			time.Sleep(3 * time.Second) // without a bus, a long pause counts as a gap
			for call := range 3 {
				var tags []string
				for n := range 1000 {
					tags = append(tags, fmt.Sprint("unrelated-", call, "-", n))
				}
				mustDo(t, other.client.InvalidateTags(t.Context(), tags...))
			}
			_, _ = i.GetCached(cache.Consistent(t.Context()), "other")
		})
		i = w.instance(t, withoutLoader, func(s *setup) {
			s.hooks.Tags = func(_, _ string) []string { skip(); return []string{"red"} }
		})
		mustDo(t, i.Set(t.Context(), "k", v1))
		other.mustGet(t, "k", v1)
	})
}

// A Set that began before an InvalidateAll has an outdated epoch. If its lease arrives after a later Set, it must not
// replace that value with one that is invalid from the start.
func TestSet_WithAnOutdatedEpochKeepsALaterValue(t *testing.T) {
	for _, notified := range []bool{true, false} {
		for _, format := range []cache.EntryFormat{cache.FormatCompact, cache.FormatCompatible} {
			w, ctx := newWorld(t), t.Context()
			plain := func(s *setup) {
				s.config.Heartbeat, s.config.EntryFormat, s.policy.LocalTTL = cache.Off, format, cache.Off
			}
			a, b := w.instance(t, withoutLoader, plain, valved), w.instance(t, withoutLoader, plain)
			mustDo(t, a.Set(ctx, "k", v0))
			isLease := func(ctx context.Context, cmd redis.Cmder) bool {
				return a.scriptOn(t, "k")(ctx, cmd) && holds(cmd, "write")
			}
			first := a.valve.before(t, isLease)
			delayed := start(func() (string, error) { return v1, a.Set(ctx, "k", v1) })
			first.await(t, "the lease of the delayed Set")
			mustDo(t, map[bool]*instance{true: a, false: b}[notified].InvalidateAll(ctx))
			mustDo(t, b.Set(ctx, "k", v2))

			second := a.valve.before(t, isLease)
			first.open()
			second.await(t, "its second attempt")
			b.mustGet(t, "k", v2)
			second.open()
			(<-delayed).must(t, v1)
			b.mustGet(t, "k", v1)
		}
	}
}
