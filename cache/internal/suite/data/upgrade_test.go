package data

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// Setups from earlier releases must keep working. internal/dev/releases covers stored data and mixed fleets.

// firstACL is the ACL that v0.1.0 documented.
const firstACL = "on >secret resetchannels ~nearside:c:* ~nearside:b:* &nearside:b:* -@all " +
	"+get +mget +set +unlink +getrange +setrange +pexpire +pttl +eval +evalsha +publish +subscribe +time +info +cluster|info +client|info"

func grantFirstACL(t *testing.T, server *redistest.Server, more ...any) {
	t.Helper()
	args := []any{"acl", "setuser", "app"}
	for _, word := range strings.Fields(firstACL) {
		args = append(args, word)
	}
	MustDo(t, server.Admin().Do(t.Context(), append(args, more...)...).Err())
}

// This also holds next to a newer schema, although those permissions do not cover the companion entries.
func TestUpgrade_FirstReleasePermissionsAreSufficient(t *testing.T) {
	server := redistest.Start(t)
	grantFirstACL(t, server)
	var loads atomic.Int64
	loader := cache.Single(func(context.Context, int) (string, error) { loads.Add(1); return "row", nil })
	policy := cache.Policy{TTL: time.Hour, LocalTTL: cache.Off}
	newer := policy
	newer.Schema = 2
	a, b := ACLClient(t, server), ACLClient(t, server)
	rowsA, rowsB := MustNew(t, a, "row", loader, newer), MustNew(t, b, "row", loader, policy)
	const keys = 20
	for range 5 {
		for id := range keys {
			for _, rows := range []*cache.Cache[int, string]{rowsA, rowsB} {
				if got, err := rows.Get(t.Context(), id); got != "row" || err != nil {
					t.Errorf("%q, %v", got, err)
				}
			}
			AwaitIdle(t, a)
			AwaitIdle(t, b)
		}
	}
	if n := loads.Load(); n > 2*keys+2 { // the first keys discover the denial
		t.Errorf("%d loads for %d keys and two schemas", n, keys)
	}
	if n := b.Stats().RedisErrors["denied"]; n > 4 {
		t.Errorf("%d calls were denied", n)
	}
	MustDo(t, rowsB.Invalidate(t.Context(), 1))
	MustDo(t, rowsA.InvalidateAll(t.Context()))
}

// Those permissions do not cover the copies of an epoch, but everything else works.
func TestUpgrade_FirstReleasePermissionsOnACluster(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	cluster := redistest.StartCluster(t)
	for _, node := range cluster.Nodes() {
		grantFirstACL(t, node, "+asking", "+cluster|shards", "+cluster|slots", "+command", "+ping")
	}
	rdb := cluster.Client(t, func(o *redis.ClusterOptions) { o.Username, o.Password = "app", "secret" })
	client := Open(t, rdb, cache.Config{ReadBudget: Patience, WriteBudget: Patience})
	rows := MustNew(t, client, "row", LoadText[int], cache.Policy{TTL: time.Hour, LocalTTL: cache.Off})
	for range 2 {
		for _, want := range []cache.Tier{cache.TierLoader, cache.TierRedis} {
			for id := range 10 {
				if r, err := rows.GetResult(t.Context(), id); r.Tier != want || err != nil {
					t.Errorf("GetResult(%d) = %+v, %v; want tier %v", id, r, err, want)
				}
			}
			AwaitIdle(t, client)
		}
		MustDo(t, rows.InvalidateAll(t.Context()))
	}
}

// Every counter of the first release still exists under its name.
func TestUpgrade_FirstReleaseStatsAreKept(t *testing.T) {
	w := NewWorldOn(t, redistest.Start(t))
	i := w.Instance(t, func(s *Setup) { s.Config.ReadBudget = 50 * time.Millisecond })
	stats := func() cache.ClientStats { return i.Client.Stats() }
	w.Server.Kill(t)
	Eventually(t, "a breaker is open", func() bool {
		_, _ = i.Get(t.Context(), fmt.Sprint(time.Now()))
		return stats().OpenBreakers == 1
	})
	//lint:ignore SA1019 the deprecated field must keep working
	if s := stats(); s.SickNodes != 1 {
		t.Errorf("%+v", s)
	}

	wrong := NewWorldOn(t, redistest.Start(t))
	MustDo(t, wrong.Server.Admin().Do(t.Context(), "acl", "setuser", "app", "on", ">secret").Err())
	refused := Open(t, wrong.Server.Client(t, func(o *redis.Options) { o.Username, o.Password = "app", "wrong" }), cache.Config{})
	rows := MustNew(t, refused, "row", LoadText[int], cache.Policy{TTL: time.Hour})
	_, err := rows.Get(t.Context(), 1)
	MustDo(t, err)
	Eventually(t, "a wrong password is counted", func() bool { return refused.Stats().RedisErrors["unauthenticated"] > 0 })
	if kinds := refused.Stats().RedisErrors; kinds["denied"] < kinds["unauthenticated"] {
		t.Errorf("%v", kinds)
	}
}

// A message contains "cache: " once, whichever errors it wraps.
func TestErrors_PrefixAppearsOnce(t *testing.T) {
	w := NewWorld(t)
	i := w.Instance(t)
	MustDo(t, i.Client.Close())
	_, get := i.Get(t.Context(), "k")
	_, many := i.GetMany(t.Context(), []string{"k", "l"})
	_, update := i.Update(t.Context(), "k", func(context.Context) (string, error) { return V1, nil })
	_, again := cache.New(i.Client, "more", LoadText[int], cache.Policy{TTL: time.Hour})
	for name, err := range map[string]error{
		"get": get, "many": many, "update": update, "new": again, "set": i.Set(t.Context(), "k", V1),
		"invalidate": i.Invalidate(t.Context(), "k"), "all": i.InvalidateAll(t.Context()),
	} {
		if !errors.Is(err, cache.ErrClosed) || !strings.HasPrefix(err.Error(), "cache: ") || strings.Count(err.Error(), "cache: ") != 1 {
			t.Errorf("%s: %v", name, err)
		}
	}
}
