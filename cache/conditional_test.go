package cache_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

func authoritative(s *setup) { s.loader, s.policy = nil, cache.Authoritative(time.Hour) }

func withLocalTier(s *setup) { s.policy.LocalTTL = time.Minute }

// outcome returns a function that checks the results of Add or Replace.
func outcome(t testing.TB, want bool) func(bool, error) {
	return func(applied bool, err error) {
		t.Helper()
		if applied != want || err != nil {
			t.Errorf("applied %v, %v; want %v", applied, err, want)
		}
	}
}

func (i *instance) mustMiss(t testing.TB, key string) {
	t.Helper()
	if v, err := i.Get(t.Context(), key); err != cache.ErrNotCached {
		t.Errorf("Get(%q) = %q, %v; want ErrNotCached", key, v, err)
	}
}

func mustRefuse(t testing.TB, err error) {
	t.Helper()
	if !errors.As(err, new(*cache.ConfigError)) {
		t.Errorf("got %v, want a ConfigError", err)
	}
}

func TestConditional_ActsOnlyIfItsConditionHolds(t *testing.T) {
	inBothModes(t, func(t *testing.T, _ *world, open opener) {
		i, ctx := open(authoritative, withLocalTier), t.Context()
		outcome(t, false)(i.Replace(ctx, "k", v0))
		i.mustMiss(t, "k")
		outcome(t, true)(i.Add(ctx, "k", v1))
		outcome(t, false)(i.Add(ctx, "k", v2))
		i.mustGet(t, "k", v1)
		outcome(t, true)(i.Replace(ctx, "k", v3))
		i.mustGet(t, "k", v3)
		if v, err := i.Take(ctx, "k"); v != v3 || err != nil {
			t.Errorf("Take = %q, %v", v, err)
		}
		_, err := i.Take(ctx, "k")
		mustBe(t, err, cache.ErrNotCached)
		i.mustMiss(t, "k")
	})
}

// An entry that a tag or an epoch has invalidated is still stored, but must count as absent.
func TestConditional_FollowsEveryKindOfInvalidation(t *testing.T) {
	for name, invalidate := range invalidationScopes {
		t.Run(name, func(t *testing.T) {
			inFakeWorld(t, func(t *testing.T, w *world) {
				i, other, ctx := w.liveInstance(t, withoutLoader, tagged), w.liveInstance(t, withoutLoader, tagged), t.Context()
				mustDo(t, i.Set(ctx, "k", oldRow))
				w.fake.Mute()
				synctest.Wait() // for the gap, which would discard a write in progress
				mustDo(t, invalidate(ctx, other))
				outcome(t, false)(i.Replace(ctx, "k", newRow))
				_, err := i.Take(ctx, "k")
				mustBe(t, err, cache.ErrNotCached)
				outcome(t, true)(i.Add(ctx, "k", newRow))
				other.mustGet(t, "k", newRow)
			})
		})
	}
}

func TestConditional_OneOfManyCallersWins(t *testing.T) {
	inBothModes(t, func(t *testing.T, _ *world, open opener) {
		fleet, ctx := []*instance{open(authoritative)}, t.Context()
		for !fleet[0].client.Local() && len(fleet) < 4 {
			fleet = append(fleet, open(authoritative))
		}
		race := func(call func(i *instance, value string) (bool, error)) int64 {
			var winners atomic.Int64
			var calls sync.WaitGroup
			for n := range 100 {
				calls.Go(func() {
					if won, err := call(fleet[n%len(fleet)], fmt.Sprint(n)); err != nil && err != cache.ErrNotCached {
						t.Error(err)
					} else if won {
						winners.Add(1)
					}
				})
			}
			calls.Wait()
			return winners.Load()
		}
		added := race(func(i *instance, v string) (bool, error) { return i.Add(ctx, "k", v) })
		replaced := race(func(i *instance, v string) (bool, error) { return i.Replace(ctx, "k", v) })
		taken := race(func(i *instance, _ string) (bool, error) { _, err := i.Take(ctx, "k"); return err == nil, err })
		if added != 1 || replaced != 100 || taken != 1 {
			t.Errorf("%d added, %d replaced and %d took the value", added, replaced, taken)
		}
	})
}

func TestConditional_RoundTrips(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		i, ctx := w.liveInstance(t, authoritative), t.Context()
		add := func() (bool, error) { return i.Add(ctx, "k", v1) }
		replace := func() (bool, error) { return i.Replace(ctx, "k", v2) }
		take := func() (bool, error) { _, err := i.Take(ctx, "k"); return err == nil, nil }
		must(i.Add(ctx, "loads the script", v0))
		for n, step := range []struct {
			call  func() (bool, error)
			trips uint64
		}{{replace, 1}, {take, 1}, {add, 2}, {add, 1}, {replace, 2}, {take, 2}} {
			before := i.client.Stats().RoundTrips
			outcome(t, step.trips == 2)(step.call())
			if trips := i.client.Stats().RoundTrips - before; trips != step.trips {
				t.Errorf("step %d took %d round trips, want %d", n, trips, step.trips)
			}
		}
	})
}

func TestReplace_DoesNotUndoALogoutAfterItsRead(t *testing.T) {
	for name, invalidate := range invalidationScopes {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			i, other := w.instance(t, withoutLoader, tagged, valved, localTTL(cache.Off)), w.instance(t, withoutLoader, tagged)
			mustDo(t, i.Set(t.Context(), "k", oldRow))
			swap := i.valve.before(t, i.scriptOn(t, "k"))
			replaced := start(func() (bool, error) { return i.Replace(t.Context(), "k", newRow) })
			swap.await(t, "the swap")
			mustDo(t, invalidate(t.Context(), other))
			swap.open()
			mustDo(t, receive(t, "Replace", replaced).err)
			_, err := i.Get(cache.Consistent(t.Context()), "k")
			mustBe(t, err, cache.ErrNotCached)
		})
	}
}

func TestReplace_DoesNotCancelADelayedLogout(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		i, other, ctx := w.liveInstance(t, authoritative), w.liveInstance(t, authoritative), t.Context()
		mustDo(t, errors.Join(i.Set(ctx, "k", v1), i.Set(ctx, "kept", v1)))
		stored := w.raw(t, i, "k")
		time.Sleep(time.Second)
		mustDo(t, errors.Join(i.Invalidate(ctx, "k"), i.rdb.Set(ctx, i.PhysicalKey(t, "k"), stored, time.Hour).Err())) // a failover undoes it
		time.Sleep(time.Second)
		outcome(t, true)(other.ReplaceUntil(ctx, "k", v2, time.Now().Add(time.Hour)))
		outcome(t, true)(other.Replace(ctx, "kept", v2))
		w.fakeFailover()
		other.mustMiss(t, "k")
		other.mustGet(t, "kept", v2)
	})
}

func TestReplace_StartsAgainAfterATakeAndAnAdd(t *testing.T) {
	w := newWorld(t)
	i, other, ctx := w.instance(t, authoritative, valved), w.instance(t, authoritative), t.Context()
	mustDo(t, i.Set(ctx, "k", v0))
	swap := i.valve.before(t, i.scriptOn(t, "k"))
	replaced := start(func() (bool, error) { return i.Replace(ctx, "k", v1) })
	swap.await(t, "the swap")
	must(other.Take(ctx, "k"))
	outcome(t, true)(other.Add(ctx, "k", v2))
	swap.open()
	receive(t, "Replace", replaced).must(t, true)
	other.mustGet(t, "k", v1)
}

// A Set counts as done if a later write is stored, so an Add between its lease and its fill would win against it.
func TestAdd_WaitsForASetInProgress(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		i, other, ctx := w.instance(t, withoutLoader), w.instance(t, withoutLoader), t.Context()
		updated := start(func() (string, error) {
			return other.Update(ctx, "k", func(context.Context) (string, error) { time.Sleep(time.Second); return v1, nil })
		})
		synctest.Wait()
		outcome(t, false)(i.Add(ctx, "k", v2))
		(<-updated).must(t, v1)
		i.mustGet(t, "k", v1)
	})
}

func TestConditional_LostReplyIsUnknownAndNotRepeated(t *testing.T) {
	w := newWorld(t)
	proxy, ctx := redistest.NewProxy(t, w.server.Addr()), t.Context()
	i, other := w.instance(t, authoritative, through(proxy)), w.instance(t, authoritative)
	outcome(t, true)(i.Add(ctx, "warm-up", v0))
	proxy.DropReply(1, "evalsha", false)
	_, err := i.Add(ctx, "k", v1)
	mustBe(t, err, cache.ErrUnknown)
	other.mustGet(t, "k", v1)
	proxy.DropReply(1, "evalsha", false)
	if v, err := i.Take(ctx, "k"); v != "" || !errors.Is(err, cache.ErrUnknown) {
		t.Errorf("Take = %q, %v", v, err)
	}
	other.mustMiss(t, "k")
}

func TestAuthoritative_OutageIsNeverAMiss(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		i, ctx := w.liveInstance(t, authoritative), t.Context()
		mustDo(t, i.Set(ctx, "k", v1))
		w.fake.Down()
		for name, call := range map[string]func() error{
			"Get":       func() error { _, err := i.Get(ctx, "k"); return err },
			"GetCached": func() error { _, err := i.GetCached(ctx, "k"); return err },
			"GetMany":   func() error { _, err := i.GetMany(ctx, []string{"k"}); return err },
			"Add":       func() error { _, err := i.Add(ctx, "k", v2); return err },
			"Replace":   func() error { _, err := i.Replace(ctx, "k", v2); return err },
			"Take":      func() error { _, err := i.Take(ctx, "k"); return err },
		} {
			if err := call(); !errors.Is(err, cache.ErrUnavailable) {
				t.Errorf("%s: %v", name, err)
			}
		}
		w.fake.Up()
		time.Sleep(5 * time.Second)
		i.mustGet(t, "k", v1)
	})
}

func TestAuthoritative_UnreadableValueIsNeverAMiss(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		var broken atomic.Bool
		i, ctx := w.instance(t, authoritative, func(s *setup) {
			s.hooks.Codec = cache.NewCodec[string]("json", json.Marshal, func(data []byte, v any) error {
				if broken.Swap(false) {
					return errors.New("unknown encryption key")
				}
				return json.Unmarshal(data, v)
			})
		}), t.Context()
		mustDo(t, errors.Join(i.Set(ctx, "k", v1), w.instance(t, authoritative, func(s *setup) { s.policy.Schema = 1 }).Set(ctx, "newer", v1)))
		_, err := i.Get(ctx, "newer")
		mustBe(t, err, cache.ErrCodec)
		broken.Store(true)
		_, err = i.Get(ctx, "k")
		mustBe(t, err, cache.ErrCodec)
		broken.Store(true)
		_, err = i.Take(ctx, "k")
		mustBe(t, err, cache.ErrCodec)
		i.mustGet(t, "k", v1)
	})
}

func TestAuthoritative_SeesInvalidateAllWithoutItsMessage(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		i, other := w.liveInstance(t, authoritative), w.liveInstance(t, authoritative)
		mustDo(t, i.Set(t.Context(), "k", v1))
		w.fake.Mute()
		mustDo(t, other.InvalidateAll(t.Context()))
		i.mustMiss(t, "k")
	})
}

// Bypassing the cache would report a revoked token as absent, and would drop a revocation.
func TestAuthoritative_IgnoresTransactions(t *testing.T) {
	inBothModes(t, func(t *testing.T, _ *world, open opener) {
		i := open(authoritative)
		ctx, finish := cache.InTx(t.Context())
		mustDo(t, i.Set(ctx, "set", v1))
		outcome(t, true)(i.Add(ctx, "added", v2))
		mustDo(t, errors.Join(i.Set(ctx, "removed", v3), i.Invalidate(ctx, "removed")))
		if found, err := i.GetMany(ctx, []string{"set", "added", "removed"}); len(found) != 2 || err != nil {
			t.Errorf("GetMany = %v, %v", found, err)
		}
		mustDo(t, finish())
		if v, err := i.Get(cache.Bypass(ctx), "set"); v != v1 || err != nil {
			t.Errorf("Get = %q, %v", v, err)
		}
	})
}

func TestAuthoritative_CheckReportsEviction(t *testing.T) {
	w := newWorldOn(t, redistest.Start(t, "--maxmemory", "100mb"))
	i := w.instance(t, authoritative)
	for policy, want := range map[string]bool{"noeviction": false, "allkeys-lru": true, "volatile-ttl": true} {
		w.server.Config(t, "maxmemory-policy", policy)
		found := i.client.Check(t.Context())
		if got := slices.ContainsFunc(found, func(f cache.Finding) bool { return strings.Contains(f.What, "maxmemory-policy") }); got != want {
			t.Errorf("%s: %v", policy, found)
		}
	}
}

func TestAuthoritative_CheckReportsEvictionUnderOpenLocal(t *testing.T) {
	client := openLocal(t)
	codes := must(cache.New[int, int](client, "code", nil, cache.Policy{TTL: time.Hour, Authoritative: true, LocalEntries: 100}))
	for key := range 200 {
		if found := client.Check(t.Context()); key == 100 && len(found) != 0 || key == 199 && len(found) != 1 {
			t.Errorf("after %d values: %v", key, found)
		}
		mustDo(t, codes.Set(t.Context(), key, key))
	}
}

func TestReplace_TooLargeValueLeavesThePreviousOne(t *testing.T) {
	inFakeModes(t, func(t *testing.T, _ *world, open opener) {
		i := open(authoritative, func(s *setup) {
			if s.policy.LocalBytes = 10_000; !strings.HasSuffix(t.Name(), "OpenLocal") {
				s.policy.MaxValueBytes = 10_000
			}
		})
		mustDo(t, i.Set(t.Context(), "k", v1))
		_, err := i.Replace(t.Context(), "k", strings.Repeat("x", 20_000))
		mustBe(t, err, cache.ErrNotKept)
		i.mustGet(t, "k", v1)
	})
}

func TestConditional_RejectsMisleadingUses(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		rows, ctx := w.instance(t), t.Context()
		_, err := rows.Replace(ctx, "k", v1)
		mustRefuse(t, err)
		_, err = rows.Take(ctx, "k")
		mustRefuse(t, err)
		_, err = w.instance(t, withoutLoader).Take(cache.Bypass(ctx), "k")
		mustRefuse(t, err)
		_, err = w.instance(t, withoutLoader, localOnly).Add(ctx, "k", v1)
		mustRefuse(t, err)
		_, err = w.instance(t, authoritative).Update(ctx, "k", func(context.Context) (string, error) { return v1, nil })
		mustRefuse(t, err)
		_, err = w.instance(t, authoritative).FetchMany(ctx, []string{"k"}, w.load)
		mustRefuse(t, err)
		_, err = cache.New(rows.client, "loader", w.load, cache.Authoritative(time.Hour))
		mustRefuse(t, err)
		_, err = cache.New(rows.client, "tags", nil, cache.Authoritative(time.Hour), cache.Hooks[string, string]{Tags: func(string, string) []string { return nil }})
		mustRefuse(t, err)
		for _, p := range []cache.Policy{{Jitter: 0.1}, {Fallback: cache.FallbackLoader}, {StaleTTL: time.Hour}, {RefreshAfter: 0.5}, {TrackDependencies: true}, {LocalOnly: true}} {
			p.TTL, p.Authoritative = time.Hour, true
			_, err = cache.New[string, string](rows.client, "conflict", nil, p)
			mustRefuse(t, err)
		}
	})
}

func TestTake_IsReplayedAfterAFailover(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		i, ctx := w.liveInstance(t, authoritative), t.Context()
		mustDo(t, i.Set(ctx, "k", v1))
		stored := w.raw(t, i, "k")
		time.Sleep(time.Second)
		_, err := i.Take(ctx, "k")
		mustDo(t, errors.Join(err, i.rdb.Set(ctx, i.PhysicalKey(t, "k"), stored, time.Hour).Err()))
		w.fakeFailover()
		w.instance(t, authoritative).mustMiss(t, "k")
	})
}

func TestAddMany_FillsRowsWithoutEvictingCopies(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		lister, reader, ctx := w.liveInstance(t), w.liveInstance(t), t.Context()
		w.put("cached", v1)
		reader.mustGet(t, "cached", v1)
		_, err := reader.Get(ctx, "deleted")
		mustBe(t, err, cache.ErrNotFound)
		reader.client.Idle(t)
		listed := map[string]string{"cached": v0, "deleted": v0, "new": v2}
		mustDo(t, lister.AddMany(ctx, listed))
		synctest.Wait()
		reader.mustGetFrom(t, "cached", v1, cache.TierLocal)
		reader.mustGetFrom(t, "new", v2, cache.TierRedis)
		_, err = lister.Get(ctx, "deleted")
		mustBe(t, err, cache.ErrNotFound)
		before := lister.client.Stats().RoundTrips
		mustDo(t, lister.AddMany(ctx, listed))
		if trips, received := lister.client.Stats().RoundTrips-before, reader.Stats().Received; trips != 0 || received != 0 {
			t.Errorf("local rows took %d round trips, and the reader received %d invalidations", trips, received)
		}
	})
}

func TestAdd_SkipsRowsThatMayBeOutdated(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world, open opener) {
		i, ctx := open(func(s *setup) { s.policy.ReplicaLag = time.Hour }), t.Context()
		w.change(t, i, "lagging", v1)
		outcome(t, false)(i.Add(ctx, "lagging", v0))
		outcome(t, false)(i.Add(cache.Bypass(ctx), "uncommitted", v0))
		_, err := i.Update(ctx, "updated", func(context.Context) (string, error) {
			outcome(t, false)(i.Add(ctx, "updated", v0))
			return v1, nil
		})
		mustDo(t, err)
		outcome(t, true)(i.Add(ctx, "quiet", v0))
	})
}

func TestConditional_OnACluster(t *testing.T) {
	client, err := cache.Open(redistest.SharedCluster(t).Client(t), cache.Config{Namespace: newNamespace(t), ReadBudget: patience, WriteBudget: patience})
	mustDo(t, err)
	defer client.Close()
	codes, ctx, values := must(cache.New[int, int](client, "code", nil, cache.Authoritative(time.Hour))), t.Context(), map[int]int{}
	for key := range 30 {
		values[key] = key
	}
	mustDo(t, codes.AddMany(ctx, values))
	live := must(cache.New(client, "live", cache.Single(func(_ context.Context, key int) (*int, error) { return &key, nil }), cache.Policy{TTL: time.Hour, LocalOnly: true}))
	for key := range values {
		outcome(t, true)(codes.Replace(ctx, key, -key))
		if v, err := codes.Take(ctx, key); v != -key || err != nil {
			t.Errorf("Take(%d) = %d, %v", key, v, err)
		}
		if r, err := live.GetResult(ctx, key); r.Why != cache.WhyMiss || err != nil {
			t.Errorf("live object %d: %+v, %v", key, r, err)
		}
	}
}

// The writer replays all of its writes on the new primary, which must remove only what was taken.
func TestConditional_SurvivesASentinelFailover(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	s, ctx := redistest.StartSentinel(t), t.Context()
	p := newPair(t, sentinelOf(s, time.Second), mode{bus: true}, authoritative)
	for _, key := range []string{"added", "replaced", "taken"} {
		outcome(t, true)(p.a.Add(ctx, key, v1))
	}
	outcome(t, true)(p.a.Replace(ctx, "replaced", v2))
	replica := s.Replica()
	replica.CatchUp(t)
	mustDo(t, replica.Admin().ReplicaOf(ctx, "127.0.0.1", "1").Err()) // the Take is not replicated
	_, err := p.a.Take(ctx, "taken")
	mustDo(t, err)
	s.KillMaster(t)
	eventually(t, "the replay", func() bool { return p.a.Stats().Retried >= 3 && p.a.Stats().UnconfirmedKeys == 0 })
	late := p.open(t, new(dialGate), 0)
	late.mustMiss(t, "taken")
	late.mustGet(t, "replaced", v2)
	outcome(t, false)(late.Add(ctx, "added", v3))
	if v, err := late.Take(ctx, "added"); v != v1 || err != nil {
		t.Errorf("Take = %q, %v", v, err)
	}
}
