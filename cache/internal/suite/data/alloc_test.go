//go:build !race

package data

import (
	"context"
	"math"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// The race detector makes sync.Pool drop items at random, so allocations are counted without it.

// The counts include go-redis. They are limits, so that a regression is noticed without timing anything.
func TestGet_RedisHitAllocations(t *testing.T) {
	server := redistest.Shared(t)
	client := Open(t, server.Client(t), cache.Config{Namespace: server.Prefix(t), ReadBudget: Patience})
	rows := MustNew(t, client, "row", LoadText[int], cache.Policy{TTL: time.Hour, LocalTTL: cache.Off})
	keys := Numbers(0, 100)
	_, err := rows.GetMany(t.Context(), keys)
	MustDo(t, err)
	AwaitIdle(t, client)
	for name, c := range map[string]struct {
		limit float64
		read  func()
	}{
		"Get":     {28, func() { _, _ = rows.Get(t.Context(), 1) }},
		"GetMany": {440, func() { _, _ = rows.GetMany(t.Context(), keys) }},
	} {
		if n := meanAllocations(t, client, c.read); n > c.limit {
			t.Errorf("%s: %v allocations, want at most %v", name, n, c.limit)
		}
	}
	if loads := rows.Stats().Loads; loads != uint64(len(keys)) {
		t.Errorf("%d loads, so some reads were not hits", loads)
	}
}

// meanAllocations is like testing.AllocsPerRun for a call that makes one round trip. It leaves out the runs during which
// the machine stalls, because those send their command again.
func meanAllocations(t *testing.T, client *cache.Client, call func()) float64 {
	const runs, maxAttempts = 200, 1000
	total, counted := 0.0, 0
	for range maxAttempts {
		before := client.Stats().RoundTrips
		allocations := testing.AllocsPerRun(1, call) // calls it twice
		if trips := client.Stats().RoundTrips - before; trips != 2 {
			continue
		}
		total += allocations
		counted++
		if counted == runs {
			return math.Floor(total / runs)
		}
	}
	t.Fatalf("only %d of %d runs made one round trip per call", counted, maxAttempts)
	return 0
}

// A local hit needs no allocation and no command, for any key type.
func TestGet_LocalHitAllocatesNothing(t *testing.T) {
	server := redistest.Shared(t)
	client := Open(t, server.Client(t), Patient(cache.Config{Namespace: server.Prefix(t)}))
	ints := MustNew(t, client, "int", LoadText[int], cache.Policy{TTL: time.Hour})
	strings := MustNew(t, client, "string", LoadText[string], cache.Policy{TTL: time.Hour})
	structs := MustNew(t, client, "struct", LoadText[structKey], cache.Policy{TTL: time.Hour}, cache.Hooks[structKey, string]{
		Key: func(dst []byte, k structKey) ([]byte, error) { return append(dst, byte(k.Tenant), byte(k.ID)), nil },
	})
	type tenantKey struct {
		Tenant string
		ID     [16]byte
	}
	composite := MustNew(t, client, "composite", LoadText[tenantKey], cache.Policy{TTL: time.Hour})
	resilient := MustNew(t, client, "resilient", LoadText[int], cache.Resilient(time.Hour))
	negative := MustNew(t, client, "negative", func(context.Context, []int) (map[int]string, error) { return nil, nil },
		cache.Policy{TTL: time.Hour})

	ctx := context.Background()
	gets := map[string]func(){
		"int":       func() { _, _ = ints.Get(ctx, 123456) },
		"string":    func() { _, _ = strings.Get(ctx, "a key of some length") },
		"struct":    func() { _, _ = structs.Get(ctx, structKey{1, 2}) },
		"composite": func() { _, _ = composite.Get(ctx, tenantKey{Tenant: "acme"}) },
		"not found": func() { _, _ = negative.Get(ctx, 1) },
		"resilient": func() { _, _ = resilient.Get(ctx, 1) },
		"result":    func() { _, _ = ints.GetResult(ctx, 123456) },
	}
	for _, get := range gets {
		get()
	}
	AwaitIdle(t, client)
	trips, before := client.Stats().RoundTrips, ints.Stats().LocalHits
	for name, get := range gets {
		if n := testing.AllocsPerRun(1000, get); n != 0 {
			t.Errorf("%s: %v allocations per hit", name, n)
		}
	}
	if hits := ints.Stats().LocalHits - before; hits != 2*1001 {
		t.Errorf("%d local hits were counted, want %d", hits, 2*1001)
	}
	if n := client.Stats().RoundTrips - trips; n != 0 {
		t.Errorf("local hits made %d round trips to Redis", n)
	}
}

func TestDependencies_LocalHitAllocatesNothing(t *testing.T) {
	_, pages := pageOfRows(t, 50, func(*Setup) {}, func(*Setup) {})
	ctx, changeOtherKey := t.Context(), OtherKeyChanger(pages.Client)
	if n := testing.AllocsPerRun(100, func() {
		changeOtherKey()
		_, _ = pages.Get(ctx, "page")
	}); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

type structKey struct{ Tenant, ID int }

func TestGet_LocalHitAllocatesOnlyItsCopy(t *testing.T) {
	client := OpenLocal(t)
	load, _ := counting(list{Items: []string{"a", "b"}})
	for want, c := range []*cache.Cache[string, list]{
		MustNew(t, client, "shared", load, anHour, cache.Hooks[string, list]{Clone: cache.Share[list]}),
		MustNew(t, client, "copied", load, anHour),
	} {
		Must(c.Get(t.Context(), "k"))
		AwaitIdle(t, client)
		if n := testing.AllocsPerRun(100, func() { _, _ = c.Get(t.Context(), "k") }); n != float64(want) {
			t.Errorf("%s: %v allocations, want %d", c.Name(), n, want)
		}
	}
}
