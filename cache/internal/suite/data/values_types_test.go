package data

import (
	"context"
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/internal/frame"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// This file tests values whose type differs from that of the process that has stored them.

var withoutLocalTier = cache.Policy{TTL: time.Hour, LocalTTL: cache.Off}

type Account struct {
	Name   string
	Banned bool
}

func TestTypes_ReleasesWithOtherFieldsKeepTheirOwnEntries(t *testing.T) {
	for _, name := range []string{"Ada", strings.Repeat("large", 2000)} {
		namespace, ctx, policy := NewNamespace(t), t.Context(), withoutLocalTier
		policy.CompressAbove = cache.Off
		loadNew, newLoads := counting(Account{name, true})
		upgraded := NewCache(t, OpenPeer(t, namespace), loadNew, policy)
		type Account struct{ Name string }
		loadOld, oldLoads := counting(Account{name})
		old := NewCache(t, OpenPeer(t, namespace), loadOld, policy)

		readOld := func() { Must(old.Get(ctx, "k")) }
		readNew := func() {
			if !Must(upgraded.Get(ctx, "k")).Banned {
				t.Error("the new field was read from an entry that lacks it")
			}
		}
		for round, reads := range [][]func(){{readOld, readNew}, {readNew, readOld}} {
			for i := range 10 {
				reads[i%2]()
				AwaitIdle(t, old.Client())
				AwaitIdle(t, upgraded.Client())
			}
			if want := int32(round + 1); oldLoads.Load() != want || newLoads.Load() != want {
				t.Errorf("%d and %d loads, want %d each", oldLoads.Load(), newLoads.Load(), want)
			}
			MustDo(t, old.Invalidate(ctx, "k"))
		}
	}
}

// storeAsReleased replaces the entry of a key with one that has no structure, as up to v0.7.0.
func storeAsReleased[V any](t *testing.T, c *cache.Cache[string, V], typeName, payload string, compact bool) {
	t.Helper()
	MustDo(t, c.Set(t.Context(), "k", *new(V)))
	admin, key := redistest.Shared(t).Admin(), PhysicalKey(t, c, "k")
	var f frame.Frame
	MustDo(t, f.Parse(admin.Get(t.Context(), key).Val()))
	f.Key, f.Shape, f.Payload, f.Compact = key, frame.NewShape(typeName), payload, compact
	MustDo(t, admin.Set(t.Context(), key, f.Text(), time.Hour).Err())
}

func TestTypes_EntryWithoutAStructureIsServedOnlyIfItIsComplete(t *testing.T) {
	type Row struct {
		Price  cents
		Banned bool
		Extra  any
	}
	load, _ := counting(Row{Price: 1234})
	c := NewCache(t, OpenPeer(t, NewNamespace(t)), load, withoutLocalTier)
	for payload, want := range map[string]cache.Tier{
		`{"Price":12.34,"Banned":false,"Extra":1.5}`: cache.TierRedis,
		`{"Price":12.34,"Extra":1.5}`:                cache.TierLoader,
		`{"Price":1234,"Banned":false,"Extra":1.5}`:  cache.TierLoader,
	} {
		storeAsReleased(t, c, "Row", payload, true)
		r := Must(c.GetResult(t.Context(), "k"))
		if r.Tier != want || r.Value.Price != 1234 || want == cache.TierRedis && r.Value.Extra != json.Number("1.5") {
			t.Errorf("%s: got %+v, want a value from %v", payload, r, want)
		}
		AwaitIdle(t, c.Client())
	}

	loadList, _ := counting(list{Secret: "hash"})
	lists := NewCache(t, OpenPeer(t, NewNamespace(t)), loadList, withoutLocalTier)
	storeAsReleased(t, lists, "list", `{"Items":null}`, true)
	if got := Must(lists.Get(t.Context(), "k")); got.Secret != "hash" {
		t.Errorf("got %+v from an entry that has lost a field", got)
	}
}

func TestTypes_RenamedAuthoritativeValue(t *testing.T) {
	type Cart Account
	type Basket struct{ Items []string }
	for access, want := range map[cache.Access][2]error{
		"":                 {nil, cache.ErrCodec},
		cache.DeniesAccess: {nil, cache.ErrCodec},
		cache.GrantsAccess: {cache.ErrNotCached, cache.ErrNotCached},
	} {
		namespace, ctx := NewNamespace(t), t.Context()
		policy := cache.Policy{TTL: time.Hour, Authoritative: true, Access: access}
		old := NewCache[string, Account](t, OpenPeer(t, namespace), nil, policy)
		renamed := NewCache[string, Cart](t, OpenPeer(t, namespace), nil, policy)
		changed := NewCache[string, Basket](t, OpenPeer(t, namespace), nil, policy)
		MustDo(t, old.SetMany(ctx, map[string]Account{"set": {Name: "Ada"}, "extended": {Name: "Ada"}}))
		Outcome(t, true)(old.Add(ctx, "added", Account{Name: "Ada"}))
		Outcome(t, true)(old.Extend(ctx, "extended", time.Now().Add(time.Minute)))

		for _, key := range []string{"set", "added", "extended"} {
			if got, err := renamed.Get(ctx, key); err != want[0] || err == nil && got.Name != "Ada" {
				t.Errorf("%q, %s: got %+v, %v, want %v", access, key, got, err, want[0])
			}
			_, err := changed.Get(ctx, key)
			MustBe(t, err, want[1])
		}

		// The structure must not make the entry of another key acceptable.
		admin := redistest.Shared(t).Admin()
		MustDo(t, admin.Copy(ctx, PhysicalKey(t, old, "set"), PhysicalKey(t, old, "other"), 0, true).Err())
		_, err := renamed.Get(ctx, "other")
		MustBe(t, err, want[1])
	}
}

type Envelope[T any] struct {
	Body T
	Name string `json:"ชื่อ,omitempty"`
}

func TestTypes_ValuesOfGo126(t *testing.T) {
	c := NewCache[string, Envelope[json.RawMessage]](t, OpenPeer(t, NewNamespace(t)), nil, cache.Granting(time.Hour))
	ctx := cache.Consistent(context.Background())
	for _, compact := range []bool{false, true} {
		for _, name := range []string{"Envelope[RawMessage]", "Envelope[Value]"} {
			storeAsReleased(t, c, name, `{"Body":[1]}`, compact)
			if got, err := c.Get(ctx, "k"); string(got.Body) != "[1]" {
				t.Errorf("%s: got %q, %v", name, got, err)
			}
			storeAsReleased(t, c, name, `{"Body":[1],"Name":"Ada"}`, compact)
			if got, err := c.Get(ctx, "k"); got.Name != "Ada" {
				t.Errorf("%s: got %q, %v", name, got, err)
			}
		}
	}
}

// The writer of an entry may have another zone in /etc/localtime, or tzdata that the reader lacks.
func TestTypes_TimeInAnUnknownLocationIsLoadedAgain(t *testing.T) {
	at := time.Unix(1e9, 0).In(Must(time.LoadLocation("Asia/Tokyo")))
	load, _ := counting(at)
	for _, loader := range []cache.Loader[string, time.Time]{load, nil} {
		c := NewCache(t, OpenPeer(t, NewNamespace(t)), loader, withoutLocalTier)
		MustDo(t, c.Set(t.Context(), "k", at))
		admin, key := redistest.Shared(t).Admin(), PhysicalKey(t, c, "k")
		stored := admin.Get(t.Context(), key).Val()
		const lastLetter = 3 * 4 // characters from the end of the notes
		unknown := stored[:len(stored)-lastLetter] + "\t\t\t\t" + stored[len(stored)-lastLetter+4:]
		MustDo(t, admin.Set(t.Context(), key, unknown, time.Hour).Err())

		want := "2001-09-09 10:46:40 +0900 JST"
		if loader == nil { // the only copy keeps its instant and offset
			want = "2001-09-09T10:46:40+09:00"
		}
		r := Must(c.GetResult(t.Context(), "k"))
		matches := r.Value.String() == want || r.Value.Format(time.RFC3339) == want
		if !matches || (r.Tier == cache.TierLoader) != (loader != nil) {
			t.Errorf("got %v from %v, want %s", r.Value, r.Tier, want)
		}
	}
}
