package write

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/alicebob/miniredis/v2"
	"pgregory.net/rapid"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// byNumber reads a row's version from its text, such as "version 7".
var byNumber = cache.Hooks[int, string]{Version: func(v string) uint64 {
	n, err := strconv.ParseUint(strings.TrimPrefix(v, "version "), 10, 64)
	if err != nil {
		panic(err)
	}
	return n
}}

func version(n uint64) string { return fmt.Sprint("version ", n) }

// An old row must not replace a newer one that is due for a refresh or is being served stale.
func TestVersion_LaggingSourceDoesNotRestoreAnOldRow(t *testing.T) {
	InFakeTime(t, func(t *testing.T, _ *miniredis.Miniredis, dial func() *cache.Client) {
		m := NewFlakySource(version(1))
		policy := cache.Policy{TTL: time.Minute, Jitter: cache.Off, RefreshAfter: 0.5, StaleTTL: time.Minute}
		client, second := dial(), dial()
		c, other := MustNew(t, client, "row", m.Load, policy, byNumber), MustNew(t, second, "row", m.Load, policy, byNumber)
		WriteThrough(t, c, 1, version(2))
		CheckGet(t, other, m, 1, version(2), false, cache.WhyHit, 0)
		time.Sleep(40 * time.Second)
		// This read starts a refresh, which may call the loader before the read returns.
		if r, err := c.GetResult(t.Context(), 1); r.Value != version(2) || r.Stale || r.Why != cache.WhyHit || err != nil {
			t.Errorf("%+v, %v", r, err)
		}
		AwaitIdle(t, client)
		CheckGet(t, c, m, 1, version(2), false, cache.WhyHit, 1) // the refresh loaded an old row
		if s := c.Stats(); s.OldVersions != 1 || s.FillsRefused+s.FillErrors != 0 {
			t.Errorf("%+v", s)
		}
		m.Put(version(3)) // the replica has caught up
		time.Sleep(time.Second)
		if v, err := other.Get(t.Context(), 1); v != version(2) || err != nil {
			t.Errorf("%q, %v", v, err)
		}
		AwaitIdle(t, second)
		CheckGet(t, other, m, 1, version(3), false, cache.WhyHit, 2) // the first process has released its lease
	})
}

// Neither tier returns to a lower version, for any order of writers.
func TestVersion_NeverDecreases(t *testing.T) {
	server := redistest.Shared(t)
	const base = 1 << 62 // beyond Lua's exact integers
	next, key, namespace := uint64(base), 0, server.Prefix(t)
	var clients []*cache.Client
	var caches []*cache.Cache[int, string]
	for range 2 {
		client := Open(t, server.Client(t), Patient(cache.Config{Namespace: namespace}))
		c := MustNew(t, client, "row", lazily(func() string { return version(next) }), cache.Policy{TTL: time.Hour}, byNumber)
		clients, caches = append(clients, client), append(caches, c)
	}
	rapid.Check(t, func(check *rapid.T) {
		key++
		var stored uint64 // the highest version stored so far
		served := make([]uint64, len(caches))
		for range rapid.IntRange(1, 12).Draw(check, "steps") {
			i, n := rapid.IntRange(0, 1).Draw(check, "process"), base+rapid.Uint64Range(1, 5).Draw(check, "version")
			switch rapid.SampledFrom([]string{"set", "get", "drop"}).Draw(check, "what") {
			case "set":
				err := caches[i].Set(t.Context(), key, version(n))
				if n < stored != errors.Is(err, cache.ErrNotKept) || n >= stored && err != nil {
					check.Fatalf("Set of %d over %d: %v", n-base, stored-base, err)
				}
			case "drop":
				DropLocal(clients[i])
			default:
				next = n
				v, err := caches[i].Get(t.Context(), key)
				if err != nil || byNumber.Version(v) < served[i] {
					check.Fatalf("%q after %d, %v", v, served[i]-base, err)
				}
				served[i] = byNumber.Version(v)
			}
			AwaitIdle(t, clients[i])
			raw, err := server.Admin().Get(t.Context(), PhysicalKey(t, caches[0], key)).Result()
			if err == nil {
				frame, _ := ParseFrame(raw)
				if now := frame.Version; now < stored {
					check.Fatalf("Redis went from %d to %d", stored-base, now-base)
				} else {
					stored = now
				}
			}
		}
	})
}

// lazily returns a loader that calls row for each load.
func lazily(row func() string) cache.Loader[int, string] {
	return cache.Single(func(context.Context, int) (string, error) { return row(), nil })
}

// Redis has lost the newer version, and so accepts any.
func TestVersion_LocalTierRejectsAnOlderVersion(t *testing.T) {
	InFakeTime(t, func(t *testing.T, server *miniredis.Miniredis, dial func() *cache.Client) {
		m, client := NewFlakySource(version(1)), dial()
		c := MustNew(t, client, "row", m.Load, cache.Policy{TTL: time.Hour, LocalTTL: time.Minute}, byNumber)
		MustDo(t, c.Set(t.Context(), 1, version(2)))
		server.Del(PhysicalKey(t, c, 1))
		DropLocal(client)
		from := func(want cache.Tier) {
			t.Helper()
			if r, err := c.GetResult(t.Context(), 1); r.Value != version(1) || r.Tier != want || err != nil {
				t.Errorf("%+v, %v; want it from %s", r, err, want)
			}
			AwaitIdle(t, client)
		}
		from(cache.TierLoader)
		from(cache.TierRedis)
		time.Sleep(time.Minute) // the newer one would have expired by now
		from(cache.TierRedis)
		from(cache.TierLocal)
	})
}

// A row that is deleted and inserted again starts with a low version.
func TestVersion_ProtectionEndsWithAnInvalidation(t *testing.T) {
	for name, invalidate := range InvalidationScopes {
		t.Run(name, func(t *testing.T) {
			InFakeModes(t, func(t *testing.T, w *World, open Opener) {
				i := open(Tagged, func(s *Setup) {
					s.Policy.StaleTTL = time.Hour
					s.Hooks.Version = func(v string) uint64 { return map[string]uint64{OldRow: 9, NewRow: 1}[v] }
				})
				for _, row := range []string{OldRow, NewRow} {
					w.Put("k", row)
					MustDo(t, invalidate(t.Context(), i))
					i.MustGetFrom(t, "k", row, cache.TierLoader)
					AwaitIdle(t, i.Client)
					i.MustGetFrom(t, "k", row, cache.TierLocal)
				}
			})
		})
	}
}

// A tag leaves the entry in the store, where its version would refuse a Set.
func TestVersion_SetOfALowerOneNeedsAnInvalidation(t *testing.T) {
	for name, invalidate := range InvalidationScopes {
		t.Run(name, func(t *testing.T) {
			InFakeModes(t, func(t *testing.T, _ *World, open Opener) {
				i := open(Tagged, func(s *Setup) {
					s.Hooks.Version = func(v string) uint64 { return map[string]uint64{OldRow: 9, NewRow: 1}[v] }
				})
				MustDo(t, i.Set(t.Context(), "k", OldRow))
				MustBe(t, i.Set(t.Context(), "k", NewRow), cache.ErrNotKept)
				i.MustGet(t, "k", OldRow)

				MustDo(t, invalidate(t.Context(), i))
				MustDo(t, i.Set(t.Context(), "k", NewRow))
				i.MustGet(t, "k", NewRow)
			})
		})
	}
}
