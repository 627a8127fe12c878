package cache_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// A compact entry may be cut anywhere: in the header of its lease, in its own header or in a section.
func TestCompact_TruncatedEntryIsReplaced(t *testing.T) {
	w, ctx := newWorld(t), t.Context()
	a := w.instance(t, func(s *setup) {
		s.config.EntryFormat, s.policy.Schema, s.policy.StaleTTL, s.policy.RefreshAfter = cache.FormatCompact, 300, time.Hour, 1e-12
		s.hooks.Version = func(string) uint64 { return 5 }
	})
	mustDo(t, a.Set(ctx, "k", v0))
	plain := w.raw(t, a, "k")
	w.fail(errors.New("the source is down"))
	eventually(t, "a failed refresh leaves the header of its lease", func() bool {
		a.StartRefresh(ctx, "k")
		a.client.Idle(t)
		return len(w.raw(t, a, "k")) > len(plain)
	})
	leased := w.raw(t, a, "k")
	w.fail(nil)
	w.put("k", v1)

	for name, call := range map[string]func() error{
		"Get":     func() error { _, err := a.Get(ctx, "k"); return err },
		"refresh": func() error { a.StartRefresh(ctx, "k"); return nil },
		"Set":     func() error { return a.Set(ctx, "k", v1) },
		"Update": func() error {
			_, err := a.Update(ctx, "k", func(context.Context) (string, error) { return v1, nil })
			return err
		},
	} {
		for _, whole := range []string{plain, leased} {
			for length := range len(whole) {
				mustDo(t, a.Invalidate(ctx, "k"))
				mustDo(t, plant(whole[:length])(w.server.Admin(), a.PhysicalKey(t, "k")))
				err := call()
				a.client.Idle(t)
				if raw := w.raw(t, a, "k"); err != nil || !strings.HasSuffix(raw, v1) {
					t.Fatalf("%s with %d of %d bytes: %v; Redis holds %q", name, length, len(whole), err, raw)
				}
			}
		}
	}
	if n := a.redisErrors(); n > 0 {
		t.Errorf("errors: %v", a.client.Stats().RedisErrors)
	}
}

// On a cluster, a script computes the freshness. Lua cannot represent these versions as numbers.
func TestCompact_KeepsExtremeNumbersOnACluster(t *testing.T) {
	redistest.Slow(t)
	const longest = 10 * 365 * 24 * time.Hour
	for _, ttl := range []time.Duration{math.MaxInt32 * time.Millisecond, (math.MaxUint32 + 1) * time.Millisecond, longest} {
		rdb, ctx := redistest.SharedCluster(t).Client(t), t.Context()
		client := open(t, rdb, cache.Config{Namespace: newNamespace(t), ReadBudget: patience, WriteBudget: patience, EntryFormat: cache.FormatCompact})
		policy := cache.Policy{TTL: ttl, StaleTTL: longest, Schema: math.MaxUint16, LocalTTL: cache.Off, Jitter: cache.Off}
		rows := mustNew(t, client, "row", nil, policy, cache.Hooks[string, uint64]{Version: func(v uint64) uint64 { return v }})
		mustDo(t, rows.Set(ctx, "k", math.MaxUint64))
		if err := rows.Set(ctx, "k", math.MaxUint64-1); err == nil {
			t.Errorf("TTL %v: a lower version was stored", ttl)
		}
		if v, err := rows.GetCached(ctx, "k"); v != math.MaxUint64 || err != nil {
			t.Errorf("TTL %v: got %d, %v", ttl, v, err)
		}
		f, err := cache.ParseFrame(rdb.Get(ctx, rows.PhysicalKey(t, "k")).Val())
		if err != nil || f.FreshUntil-f.LoadedAt < ttl.Microseconds() || f.Expires-f.FreshUntil != longest.Microseconds() {
			t.Errorf("TTL %v: stored %+v, %v", ttl, f, err)
		}
	}
}

// If the server has compare-and-set, the fills whose leases have changed are repeated with the script.
func TestFill_CountsEachKeyOfAMixedBatchOnce(t *testing.T) {
	w, hook, ctx := newWorld(t), &swaps{}, t.Context()
	admin := w.server.Admin()
	a, b := w.instance(t, func(s *setup) { s.hook = hook }), w.instance(t)
	loads := 0
	eventually(t, "the server is probed", func() bool {
		loads++
		key := fmt.Sprint("k", loads)
		w.put(key, v1)
		a.mustGet(t, key, v1)
		a.client.Idle(t)
		probes, _ := hook.counts()
		return probes > 0
	})
	keys := []string{"untouched", "awaited", "invalidated", "overwritten", "list"}
	for _, key := range keys {
		w.put(key, v1)
	}
	before, gate := a.Stats(), w.hold(t)
	read := start(func() (int, error) { rows, err := a.GetMany(ctx, keys); return len(rows), err })
	gate.await(t, "the load")
	mustDo(t, admin.SetRange(ctx, a.PhysicalKey(t, "awaited"), 5, "\x02").Err()) // the flag that a waiter sets
	mustDo(t, b.Invalidate(ctx, "invalidated", "list"))
	mustDo(t, b.Set(ctx, "overwritten", v2))
	mustDo(t, admin.RPush(ctx, a.PhysicalKey(t, "list"), "x").Err())
	gate.open()
	receive(t, "the read", read).must(t, len(keys))
	a.client.Idle(t)

	w.holds(t, a, "untouched", v1)
	w.holds(t, a, "awaited", v1)
	w.lacks(t, a, "invalidated", v1)
	w.holds(t, a, "overwritten", v2)
	if s := a.Stats(); s.Fills-before.Fills != 2 || s.FillsRefused != 3 || s.FillErrors != 0 || a.redisErrors() != 0 {
		t.Errorf("want 2 fills and 3 refused ones: %+v, errors %v", s, a.client.Stats().RedisErrors)
	}
}
