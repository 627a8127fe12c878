package data

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// Tests of several services, or several releases of one, that share keys.

type userRow struct {
	ID   int
	Name string
}

type caseOrder struct {
	ID    int
	Total float64
}

// Two services that share a namespace and a cache name must not read each other's values. An entry of another
// type is a miss, which is counted and logged once.
func TestSchema_DifferentTypesNeverShareValues(t *testing.T) {
	namespace, server := NewNamespace(t), redistest.Shared(t)
	var log redistest.Log
	logger := slog.New(slog.NewTextHandler(&log, nil))
	config := Patient(cache.Config{Namespace: namespace, Logger: logger})
	users := MustNew(t, Open(t, server.Client(t), config), "row", cache.Single(func(_ context.Context, id int) (userRow, error) {
		return userRow{id, "Ada"}, nil
	}), cache.Policy{TTL: time.Minute, LocalTTL: cache.Off})
	orders := MustNew(t, Open(t, server.Client(t), config), "row", cache.Single(func(_ context.Context, id int) (caseOrder, error) {
		return caseOrder{id, 9.5}, nil
	}), cache.Policy{TTL: time.Minute, LocalTTL: cache.Off})
	for range 20 {
		for id := range 5 {
			if u, err := users.Get(t.Context(), id); u != (userRow{id, "Ada"}) || err != nil {
				t.Errorf("%+v, %v", u, err)
			}
			if o, err := orders.Get(t.Context(), id); o != (caseOrder{id, 9.5}) || err != nil {
				t.Errorf("%+v, %v", o, err)
			}
		}
	}
	if u, o := users.Stats().OtherShapes, orders.Stats().OtherShapes; u+o == 0 {
		t.Error("nothing was counted")
	}
	text := log.String()
	if n := strings.Count(text, "another type"); n == 0 || n > 2 || !strings.Contains(text, "userRow") || !strings.Contains(text, "caseOrder") {
		t.Errorf("%d warnings: %s", n, text)
	}
}

// release is a process of one release of a service.
type release struct {
	*cache.Cache[string, string]
	client *cache.Client
	loads  *atomic.Int64 // across all processes of the release
}

func newRelease(t *testing.T, namespace string, schema uint16, loads *atomic.Int64, row *atomic.Value, change ...func(*cache.Policy)) *release {
	t.Helper()
	r := &release{loads: loads, client: Open(t, redistest.Shared(t).Client(t), Patient(cache.Config{Namespace: namespace, Heartbeat: FastHeartbeat}))}
	policy := cache.Policy{TTL: time.Minute, Schema: schema, LocalTTL: cache.Off}
	for _, c := range change {
		c(&policy)
	}
	r.Cache = MustNew(t, r.client, "row", cache.Single(func(context.Context, string) (string, error) {
		loads.Add(1)
		v := row.Load().(string)
		time.Sleep(5 * time.Millisecond) // the duration of a load
		return fmt.Sprintf("%s of schema %d", v, schema), nil
	}), policy)
	return r
}

// Two releases must not overwrite each other's entries indefinitely. Once the newer one has filled a key, the
// older one loads it once for all of its processes and keeps its own entry. An invalidation by either removes
// both.
func TestSchema_TwoReleasesCoexist(t *testing.T) {
	namespace := NewNamespace(t)
	var oldLoads, newLoads atomic.Int64
	var row atomic.Value
	row.Store(V1)
	newer := newRelease(t, namespace, 2, &newLoads, &row)
	var older []*release
	for range 4 {
		older = append(older, newRelease(t, namespace, 1, &oldLoads, &row))
	}
	for _, r := range append(slices.Clone(older), newer) {
		Eventually(t, "the bus is live", r.client.Bus().Live)
	}
	get := func(r *release, schema int, value string) {
		t.Helper()
		if got, err := r.Get(t.Context(), "k"); got != fmt.Sprintf("%s of schema %d", value, schema) || err != nil {
			t.Errorf("%q, %v; want %s of schema %d", got, err, value, schema)
		}
	}
	round := func(value string, most int64) {
		t.Helper()
		get(newer, 2, value)
		AwaitIdle(t, newer.client)
		var all sync.WaitGroup
		for _, r := range older {
			for range 10 {
				all.Go(func() {
					for range 20 {
						get(r, 1, value)
					}
				})
			}
		}
		all.Wait()
		get(newer, 2, value)
		if o, n := oldLoads.Swap(0), newLoads.Swap(0); o < 1 || o > most || n != 1 {
			t.Errorf("%s: %d loads of the older release, %d of the newer; want at most %d and 1", value, o, n, most)
		}
	}
	round(V1, 1)
	row.Store(V2)
	MustDo(t, older[0].Invalidate(t.Context(), "k"))
	Eventually(t, "the newer release receives the invalidation", func() bool { return newer.Stats().Received == 1 })
	round(V2, 1)
	row.Store(V3)
	MustDo(t, newer.Invalidate(t.Context(), "k"))
	Eventually(t, "the older release receives the invalidation", func() bool {
		return older[0].Stats().Received == 1 && !slices.ContainsFunc(older[1:], func(r *release) bool { return r.Stats().Received < 2 })
	})
	round(V3, 1)
	row.Store(V1)
	MustDo(t, newer.InvalidateAll(t.Context()))
	round(V1, 5) // a process that has not received it loads once more
}

// Reads that take no lease must also find the entry that an older release keeps next to a newer one's.
func TestSchema_GetCachedFindsTheOlderEntry(t *testing.T) {
	namespace := NewNamespace(t)
	var loads atomic.Int64
	var row atomic.Value
	row.Store(V1)
	newer, older := newRelease(t, namespace, 2, &loads, &row), newRelease(t, namespace, 1, &loads, &row)
	for _, r := range []*release{newer, older} {
		_, err := r.Get(t.Context(), "k")
		MustDo(t, err)
		AwaitIdle(t, r.client)
	}
	consistent := cache.Consistent(t.Context()) // skips the local tier
	if got, err := older.GetCached(consistent, "k"); got != V1+" of schema 1" || err != nil {
		t.Errorf("GetCached = %q, %v, want the value of schema 1", got, err)
	}
	MustDo(t, newer.Invalidate(t.Context(), "k"))
	if got, err := older.GetCached(consistent, "k"); err != cache.ErrNotCached {
		t.Errorf("after Invalidate, GetCached = %q, %v, want ErrNotCached", got, err)
	}
}

// A value that the older release loads while the newer one writes may predate the commit.
func TestSchema_LoadDuringANewerWriteIsNotCached(t *testing.T) {
	namespace := NewNamespace(t)
	var oldLoads, newLoads atomic.Int64
	var row atomic.Value
	row.Store(V1)
	newer, older := newRelease(t, namespace, 2, &newLoads, &row), newRelease(t, namespace, 1, &oldLoads, &row)
	_, err := newer.Update(t.Context(), "k", func(ctx context.Context) (string, error) {
		if got, err := older.Get(ctx, "k"); got != V1+" of schema 1" || err != nil {
			t.Errorf("before the commit: %q, %v", got, err)
		}
		AwaitIdle(t, older.client)
		row.Store(V2)
		return V2 + " of schema 2", nil
	})
	MustDo(t, err)
	if got, err := older.Get(t.Context(), "k"); got != V2+" of schema 1" || err != nil {
		t.Errorf("after the commit: %q, %v", got, err)
	}
}

// The key is loaded once and stored in a companion entry instead.
func TestFormat_NewerEntryIsNotOverwritten(t *testing.T) {
	namespace := NewNamespace(t)
	var loads atomic.Int64
	var row atomic.Value
	row.Store(V1)
	r := newRelease(t, namespace, 0, &loads, &row)
	admin, physical, newer := redistest.Shared(t).Admin(), PhysicalKey(t, r.Cache, "k"), "\x9fNS5 whatever comes then"
	MustDo(t, admin.Set(t.Context(), physical, newer, time.Minute).Err())
	for range 50 {
		if got, err := r.Get(t.Context(), "k"); got != V1+" of schema 0" || err != nil {
			t.Fatalf("%q, %v", got, err)
		}
		AwaitIdle(t, r.client)
	}
	if n := loads.Load(); n != 1 {
		t.Errorf("%d loads, want one", n)
	}
	if got := admin.Get(t.Context(), physical).Val(); got != newer {
		t.Errorf("it became %q", got)
	}
	row.Store(V2)
	MustDo(t, r.Invalidate(t.Context(), "k"))
	if got, err := r.Get(t.Context(), "k"); got != V2+" of schema 0" || err != nil {
		t.Errorf("after Invalidate: %q, %v", got, err)
	}
}

func TestSchema_SlowLoadOfTheOlderReleaseKeepsLocalTTLWithoutABus(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		w.Put("k", V0)
		newer := w.Instance(t, func(s *Setup) { s.Policy.Schema = 1 })
		older := w.Instance(t, func(s *Setup) { s.Policy.LocalTTL = 500 * time.Millisecond })
		newer.MustGet(t, "k", V0)
		AwaitIdle(t, newer.Client)
		load, first := w.StartHeld(t, older, "k")
		w.Change(t, newer, "k", V1)
		time.Sleep(time.Second)
		_, err := older.GetCached(t.Context(), "other") // reads the epoch again, whose age also limits local entries
		MustBe(t, err, cache.ErrNotCached)
		load.Open()
		(<-first).Must(t, V0)
		AwaitIdle(t, older.Client)
		older.MustGet(t, "k", V1)
	})
}
