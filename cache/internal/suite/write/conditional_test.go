package write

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
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

func withLocalTier(s *Setup) { s.Policy.LocalTTL = time.Minute }

func TestConditional_ActsOnlyIfItsConditionHolds(t *testing.T) {
	InBothModes(t, func(t *testing.T, _ *World, open Opener) {
		i, ctx := open(Authoritative, withLocalTier), t.Context()
		Outcome(t, false)(i.Replace(ctx, "k", V0))
		i.MustMiss(t, "k")
		Outcome(t, true)(i.Add(ctx, "k", V1))
		Outcome(t, false)(i.Add(ctx, "k", V2))
		i.MustGet(t, "k", V1)
		Outcome(t, true)(i.Replace(ctx, "k", V3))
		i.MustGet(t, "k", V3)
		if v, err := i.Take(ctx, "k"); v != V3 || err != nil {
			t.Errorf("Take = %q, %v", v, err)
		}
		_, err := i.Take(ctx, "k")
		MustBe(t, err, cache.ErrNotCached)
		i.MustMiss(t, "k")
	})
}

// An entry that a tag or an epoch has invalidated is still stored, but must count as absent.
func TestConditional_FollowsEveryKindOfInvalidation(t *testing.T) {
	for name, invalidate := range InvalidationScopes {
		t.Run(name, func(t *testing.T) {
			InFakeWorld(t, func(t *testing.T, w *World) {
				i, other, ctx := w.LiveInstance(t, WithoutLoader, Tagged), w.LiveInstance(t, WithoutLoader, Tagged), t.Context()
				MustDo(t, i.Set(ctx, "k", OldRow))
				w.Fake.Mute()
				synctest.Wait() // for the gap, which would discard a write in progress
				MustDo(t, invalidate(ctx, other))
				Outcome(t, false)(i.Replace(ctx, "k", NewRow))
				_, err := i.Take(ctx, "k")
				MustBe(t, err, cache.ErrNotCached)
				Outcome(t, true)(i.Add(ctx, "k", NewRow))
				other.MustGet(t, "k", NewRow)
			})
		})
	}
}

func TestConditional_OneOfManyCallersWins(t *testing.T) {
	InBothModes(t, func(t *testing.T, _ *World, open Opener) {
		fleet, ctx := []*Instance{open(Authoritative)}, t.Context()
		for !fleet[0].Client.Local() && len(fleet) < 4 {
			fleet = append(fleet, open(Authoritative))
		}
		race := func(call func(i *Instance, value string) (bool, error)) int64 {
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
		added := race(func(i *Instance, v string) (bool, error) { return i.Add(ctx, "k", v) })
		replaced := race(func(i *Instance, v string) (bool, error) { return i.Replace(ctx, "k", v) })
		taken := race(func(i *Instance, _ string) (bool, error) { _, err := i.Take(ctx, "k"); return err == nil, err })
		if added != 1 || replaced != 100 || taken != 1 {
			t.Errorf("%d added, %d replaced and %d took the value", added, replaced, taken)
		}
	})
}

func TestConditional_RoundTrips(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		i, ctx := w.LiveInstance(t, Authoritative), t.Context()
		add := func() (bool, error) { return i.Add(ctx, "k", V1) }
		replace := func() (bool, error) { return i.Replace(ctx, "k", V2) }
		take := func() (bool, error) { _, err := i.Take(ctx, "k"); return err == nil, nil }
		Must(i.Add(ctx, "loads the script", V0))
		for n, step := range []struct {
			call  func() (bool, error)
			trips uint64
		}{{replace, 1}, {take, 1}, {add, 2}, {add, 1}, {replace, 2}, {take, 2}} {
			before := i.Client.Stats().RoundTrips
			Outcome(t, step.trips == 2)(step.call())
			if trips := i.Client.Stats().RoundTrips - before; trips != step.trips {
				t.Errorf("step %d took %d round trips, want %d", n, trips, step.trips)
			}
		}
	})
}

func TestReplace_DoesNotUndoALogoutAfterItsRead(t *testing.T) {
	for name, invalidate := range InvalidationScopes {
		t.Run(name, func(t *testing.T) {
			w := NewWorld(t)
			i, other := w.Instance(t, WithoutLoader, Tagged, Valved, LocalTTL(cache.Off)), w.Instance(t, WithoutLoader, Tagged)
			MustDo(t, i.Set(t.Context(), "k", OldRow))
			swap := i.Valve.Before(t, i.ScriptOn(t, "k"))
			replaced := Start(func() (bool, error) { return i.Replace(t.Context(), "k", NewRow) })
			swap.Await(t, "the swap")
			MustDo(t, invalidate(t.Context(), other))
			swap.Open()
			MustDo(t, Receive(t, "Replace", replaced).Err)
			_, err := i.Get(cache.Consistent(t.Context()), "k")
			MustBe(t, err, cache.ErrNotCached)
		})
	}
}

func TestReplace_DoesNotCancelADelayedLogout(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		i, other, ctx := w.LiveInstance(t, Authoritative), w.LiveInstance(t, Authoritative), t.Context()
		MustDo(t, errors.Join(i.Set(ctx, "k", V1), i.Set(ctx, "kept", V1)))
		stored := w.Raw(t, i, "k")
		time.Sleep(time.Second)
		MustDo(t, errors.Join(i.Invalidate(ctx, "k"), i.RDB.Set(ctx, i.PhysicalKey(t, "k"), stored, time.Hour).Err())) // a failover undoes it
		time.Sleep(time.Second)
		Outcome(t, true)(other.ReplaceUntil(ctx, "k", V2, time.Now().Add(time.Hour)))
		Outcome(t, true)(other.Replace(ctx, "kept", V2))
		w.FakeFailover()
		other.MustMiss(t, "k")
		other.MustGet(t, "kept", V2)
	})
}

func TestReplace_StartsAgainAfterATakeAndAnAdd(t *testing.T) {
	w := NewWorld(t)
	i, other, ctx := w.Instance(t, Authoritative, Valved), w.Instance(t, Authoritative), t.Context()
	MustDo(t, i.Set(ctx, "k", V0))
	swap := i.Valve.Before(t, i.ScriptOn(t, "k"))
	replaced := Start(func() (bool, error) { return i.Replace(ctx, "k", V1) })
	swap.Await(t, "the swap")
	Must(other.Take(ctx, "k"))
	Outcome(t, true)(other.Add(ctx, "k", V2))
	swap.Open()
	Receive(t, "Replace", replaced).Must(t, true)
	other.MustGet(t, "k", V1)
}

// A Replace that has lost to another one counts as applied just before it, unless that would lose its deadline.
func TestReplace_YieldsToAConcurrentOne(t *testing.T) {
	later := time.Now().Add(30 * time.Minute)
	type replace func(context.Context, *Instance, string) (bool, error)
	plain := func(ctx context.Context, i *Instance, v string) (bool, error) { return i.Replace(ctx, "k", v) }
	until := func(ctx context.Context, i *Instance, v string) (bool, error) {
		return i.ReplaceUntil(ctx, "k", v, later)
	}

	for name, test := range map[string]struct {
		loser, winner replace
		want          string
	}{
		"neither has a deadline":    {plain, plain, V2},
		"the winner has a deadline": {plain, until, V2},
		"both have a deadline":      {until, until, V2},
		"the loser has a deadline":  {until, plain, V1},
	} {
		t.Run(name, func(t *testing.T) {
			w := NewWorld(t)
			i, other, ctx := w.Instance(t, Authoritative, Valved), w.Instance(t, Authoritative), t.Context()
			MustDo(t, i.Set(ctx, "k", V0))
			swap := i.Valve.Before(t, i.ScriptOn(t, "k"))
			replaced := Start(func() (bool, error) { return test.loser(ctx, i, V1) })
			swap.Await(t, "the swap")
			Outcome(t, true)(test.winner(ctx, other, V2))
			swap.Open()
			Receive(t, "Replace", replaced).Must(t, true)
			other.MustGet(t, "k", test.want)
		})
	}
}

// A Set counts as done if a later write is stored, so an Add between its lease and its fill would win against it.
func TestAdd_WaitsForASetInProgress(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		i, other, ctx := w.Instance(t, WithoutLoader), w.Instance(t, WithoutLoader), t.Context()
		updated := Start(func() (string, error) {
			return other.Update(ctx, "k", func(context.Context) (string, error) { time.Sleep(time.Second); return V1, nil })
		})
		synctest.Wait()
		Outcome(t, false)(i.Add(ctx, "k", V2))
		(<-updated).Must(t, V1)
		i.MustGet(t, "k", V1)
	})
}

func TestConditional_LostReplyIsUnknownAndNotRepeated(t *testing.T) {
	w := NewWorld(t)
	proxy, ctx := redistest.NewProxy(t, w.Server.Addr()), t.Context()
	i, other := w.Instance(t, Authoritative, Through(proxy)), w.Instance(t, Authoritative)
	Outcome(t, true)(i.Add(ctx, "warm-up", V0))
	proxy.DropReply(1, "evalsha", false)
	_, err := i.Add(ctx, "k", V1)
	MustBe(t, err, cache.ErrUnknown)
	other.MustGet(t, "k", V1)
	proxy.DropReply(1, "evalsha", false)
	if v, err := i.Take(ctx, "k"); v != "" || !errors.Is(err, cache.ErrUnknown) {
		t.Errorf("Take = %q, %v", v, err)
	}
	other.MustMiss(t, "k")
}

func TestAuthoritative_OutageIsNeverAMiss(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		i, ctx := w.LiveInstance(t, Authoritative), t.Context()
		MustDo(t, i.Set(ctx, "k", V1))
		w.Fake.Down()
		for name, call := range map[string]func() error{
			"Get":       func() error { _, err := i.Get(ctx, "k"); return err },
			"GetCached": func() error { _, err := i.GetCached(ctx, "k"); return err },
			"GetMany":   func() error { _, err := i.GetMany(ctx, []string{"k"}); return err },
			"Add":       func() error { _, err := i.Add(ctx, "k", V2); return err },
			"Replace":   func() error { _, err := i.Replace(ctx, "k", V2); return err },
			"Take":      func() error { _, err := i.Take(ctx, "k"); return err },
		} {
			if err := call(); !errors.Is(err, cache.ErrUnavailable) {
				t.Errorf("%s: %v", name, err)
			}
		}
		w.Fake.Up()
		time.Sleep(5 * time.Second)
		i.MustGet(t, "k", V1)
	})
}

func TestAuthoritative_UnreadableValueIsNeverAMiss(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		var broken atomic.Bool
		i, ctx := w.Instance(t, Authoritative, func(s *Setup) {
			s.Hooks.Codec = cache.NewCodec[string]("json", json.Marshal, func(data []byte, v any) error {
				if broken.Swap(false) {
					return errors.New("unknown encryption key")
				}
				return json.Unmarshal(data, v)
			})
		}), t.Context()
		MustDo(t, errors.Join(i.Set(ctx, "k", V1), w.Instance(t, Authoritative, func(s *Setup) { s.Policy.Schema = 1 }).Set(ctx, "newer", V1)))
		_, err := i.Get(ctx, "newer")
		MustBe(t, err, cache.ErrCodec)
		broken.Store(true)
		_, err = i.Get(ctx, "k")
		MustBe(t, err, cache.ErrCodec)
		broken.Store(true)
		_, err = i.Take(ctx, "k")
		MustBe(t, err, cache.ErrCodec)
		i.MustGet(t, "k", V1)
	})
}

func TestAuthoritative_SeesInvalidateAllWithoutItsMessage(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		i, other := w.LiveInstance(t, Authoritative), w.LiveInstance(t, Authoritative)
		MustDo(t, i.Set(t.Context(), "k", V1))
		w.Fake.Mute()
		MustDo(t, other.InvalidateAll(t.Context()))
		i.MustMiss(t, "k")
	})
}

// Bypassing the cache would report a revoked token as absent, and would drop a revocation.
func TestAuthoritative_IgnoresTransactions(t *testing.T) {
	InBothModes(t, func(t *testing.T, _ *World, open Opener) {
		i := open(Authoritative)
		ctx, finish := cache.InTx(t.Context())
		MustDo(t, i.Set(ctx, "set", V1))
		Outcome(t, true)(i.Add(ctx, "added", V2))
		MustDo(t, errors.Join(i.Set(ctx, "removed", V3), i.Invalidate(ctx, "removed")))
		if found, err := i.GetMany(ctx, []string{"set", "added", "removed"}); len(found) != 2 || err != nil {
			t.Errorf("GetMany = %v, %v", found, err)
		}
		MustDo(t, finish())
		if v, err := i.Get(cache.Bypass(ctx), "set"); v != V1 || err != nil {
			t.Errorf("Get = %q, %v", v, err)
		}
	})
}

func TestAuthoritative_CheckReportsEviction(t *testing.T) {
	w := NewWorldOn(t, redistest.Start(t, "--maxmemory", "100mb"))
	i := w.Instance(t, Authoritative)
	for policy, want := range map[string]bool{"noeviction": false, "allkeys-lru": true, "volatile-ttl": true} {
		w.Server.Config(t, "maxmemory-policy", policy)
		found := i.Client.Check(t.Context())
		if got := slices.ContainsFunc(found, func(f cache.Finding) bool { return strings.Contains(f.What, "maxmemory-policy") }); got != want {
			t.Errorf("%s: %v", policy, found)
		}
	}
}

func TestAuthoritative_CheckReportsEvictionUnderOpenLocal(t *testing.T) {
	client := OpenLocal(t)
	codes := Must(cache.New[int, int](client, "code", nil, cache.Policy{TTL: time.Hour, Authoritative: true, Access: cache.GrantsAccess, LocalEntries: 100}))
	for key := range 200 {
		if found := client.Check(t.Context()); key == 100 && len(found) != 0 || key == 199 && len(found) != 1 {
			t.Errorf("after %d values: %v", key, found)
		}
		MustDo(t, codes.Set(t.Context(), key, key))
	}
}

func TestReplace_TooLargeValueLeavesThePreviousOne(t *testing.T) {
	InFakeModes(t, func(t *testing.T, _ *World, open Opener) {
		i := open(Authoritative, func(s *Setup) {
			if s.Policy.LocalBytes = 10_000; !strings.HasSuffix(t.Name(), "OpenLocal") {
				s.Policy.MaxValueBytes = 10_000
			}
		})
		MustDo(t, i.Set(t.Context(), "k", V1))
		_, err := i.Replace(t.Context(), "k", strings.Repeat("x", 20_000))
		MustBe(t, err, cache.ErrNotKept)
		i.MustGet(t, "k", V1)
	})
}

func TestConditional_RejectsMisleadingUses(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		rows, ctx := w.Instance(t), t.Context()
		_, err := rows.Replace(ctx, "k", V1)
		MustRefuse(t, err)
		_, err = rows.Take(ctx, "k")
		MustRefuse(t, err)
		_, err = w.Instance(t, WithoutLoader).Take(cache.Bypass(ctx), "k")
		MustRefuse(t, err)
		_, err = w.Instance(t, WithoutLoader, LocalOnly).Add(ctx, "k", V1)
		MustRefuse(t, err)
		_, err = w.Instance(t, Authoritative).Update(ctx, "k", func(context.Context) (string, error) { return V1, nil })
		MustRefuse(t, err)
		_, err = w.Instance(t, Authoritative).FetchMany(ctx, []string{"k"}, w.Load)
		MustRefuse(t, err)
		_, err = cache.New(rows.Client, "loader", w.Load, cache.Authoritative(time.Hour))
		MustRefuse(t, err)
		_, err = cache.New(rows.Client, "tags", nil, cache.Authoritative(time.Hour), cache.Hooks[string, string]{Tags: func(string, string) []string { return nil }})
		MustRefuse(t, err)
		for _, p := range []cache.Policy{{Jitter: 0.1}, {Fallback: cache.FallbackLoader}, {StaleTTL: time.Hour}, {RefreshAfter: 0.5}, {TrackDependencies: true}, {LocalOnly: true}} {
			p.TTL, p.Authoritative = time.Hour, true
			_, err = cache.New[string, string](rows.Client, "conflict", nil, p)
			MustRefuse(t, err)
		}
	})
}

func TestTake_IsReplayedAfterAFailover(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		i, ctx := w.LiveInstance(t, Authoritative), t.Context()
		MustDo(t, i.Set(ctx, "k", V1))
		stored := w.Raw(t, i, "k")
		time.Sleep(time.Second)
		_, err := i.Take(ctx, "k")
		MustDo(t, errors.Join(err, i.RDB.Set(ctx, i.PhysicalKey(t, "k"), stored, time.Hour).Err()))
		w.FakeFailover()
		w.Instance(t, Authoritative).MustMiss(t, "k")
	})
}

func TestAddMany_FillsRowsWithoutEvictingCopies(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		lister, reader, ctx := w.LiveInstance(t), w.LiveInstance(t), t.Context()
		w.Put("cached", V1)
		reader.MustGet(t, "cached", V1)
		_, err := reader.Get(ctx, "deleted")
		MustBe(t, err, cache.ErrNotFound)
		AwaitIdle(t, reader.Client)
		listed := map[string]string{"cached": V0, "deleted": V0, "new": V2}
		MustDo(t, lister.AddMany(ctx, listed))
		synctest.Wait()
		reader.MustGetFrom(t, "cached", V1, cache.TierLocal)
		reader.MustGetFrom(t, "new", V2, cache.TierRedis)
		_, err = lister.Get(ctx, "deleted")
		MustBe(t, err, cache.ErrNotFound)
		before := lister.Client.Stats().RoundTrips
		MustDo(t, lister.AddMany(ctx, listed))
		if trips, received := lister.Client.Stats().RoundTrips-before, reader.Stats().Received; trips != 0 || received != 0 {
			t.Errorf("local rows took %d round trips, and the reader received %d invalidations", trips, received)
		}
	})
}

func TestAdd_SkipsRowsThatMayBeOutdated(t *testing.T) {
	InBothModes(t, func(t *testing.T, w *World, open Opener) {
		i, ctx := open(func(s *Setup) { s.Policy.ReplicaLag = time.Hour }), t.Context()
		w.Change(t, i, "lagging", V1)
		Outcome(t, false)(i.Add(ctx, "lagging", V0))
		Outcome(t, false)(i.Add(cache.Bypass(ctx), "uncommitted", V0))
		_, err := i.Update(ctx, "updated", func(context.Context) (string, error) {
			Outcome(t, false)(i.Add(ctx, "updated", V0))
			return V1, nil
		})
		MustDo(t, err)
		Outcome(t, true)(i.Add(ctx, "quiet", V0))
	})
}

func TestConditional_OnACluster(t *testing.T) {
	client, err := cache.Open(redistest.SharedCluster(t).Client(t), cache.Config{Namespace: NewNamespace(t), ReadBudget: Patience, WriteBudget: Patience})
	MustDo(t, err)
	defer client.Close()
	codes, ctx, values := Must(cache.New[int, int](client, "code", nil, cache.Authoritative(time.Hour))), t.Context(), map[int]int{}
	for key := range 30 {
		values[key] = key
	}
	MustDo(t, codes.AddMany(ctx, values))
	live := Must(cache.New(client, "live", cache.Single(func(_ context.Context, key int) (*int, error) { return &key, nil }), cache.Policy{TTL: time.Hour, LocalOnly: true}))
	for key := range values {
		Outcome(t, true)(codes.Replace(ctx, key, -key))
		if v, err := codes.Take(ctx, key); v != -key || err != nil {
			t.Errorf("Take(%d) = %d, %v", key, v, err)
		}
		if r, err := live.GetResult(ctx, key); r.Why != cache.WhyMiss || err != nil {
			t.Errorf("live object %d: %+v, %v", key, r, err)
		}
	}
}
