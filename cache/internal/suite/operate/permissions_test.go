package operate

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// A Redis user with the documented permissions is never denied a command.
func TestPermissions_DocumentedSetIsSufficient(t *testing.T) {
	doc, err := os.ReadFile("../../../doc.go")
	MustDo(t, err)
	_, rest, found := strings.Cut(string(doc), "//	ACL SETUSER app ")
	text, _, ends := strings.Cut(rest, "//\n")
	if !found || !ends {
		t.Fatal("the package comment has no ACL SETUSER")
	}
	args := []any{"acl", "setuser", "app"}
	for _, word := range strings.Fields(strings.ReplaceAll(text, "//", "")) {
		args = append(args, word)
	}
	server := redistest.Start(t)
	ctx := t.Context()
	MustDo(t, server.Admin().Do(ctx, args...).Err())
	a, b := ACLClient(t, server), ACLClient(t, server)
	rowsA := MustNew(t, a, "row", LoadText[int], cache.Policy{TTL: time.Hour, LeaseTTL: 100 * time.Millisecond})
	slow := func(ctx context.Context, keys []int) (map[int]string, error) {
		time.Sleep(200 * time.Millisecond) // long enough for its lease to be renewed
		return LoadText(ctx, keys)
	}
	rowsB := MustNew(t, b, "row", slow, cache.Policy{TTL: time.Hour, LeaseTTL: 100 * time.Millisecond})
	for _, c := range []*cache.Client{a, b} {
		Eventually(t, "the bus is live", c.Bus().Live)
	}
	_, err = rowsB.Get(ctx, 1)
	MustDo(t, err)
	_, err = rowsA.GetMany(ctx, []int{1, 2, 3})
	MustDo(t, err)
	AwaitIdle(t, a)
	_, err = rowsA.Update(ctx, 1, func(context.Context) (string, error) { return "new", nil })
	MustDo(t, err)
	MustDo(t, rowsA.Set(ctx, 2, "new"))
	MustDo(t, rowsA.Invalidate(ctx, 1, 2, 3))
	failing := MustNew(t, a, "failing", func(context.Context, []int) (map[int]string, error) { return nil, os.ErrClosed }, cache.Policy{TTL: time.Hour})
	if _, err := failing.Get(ctx, 1); err == nil {
		t.Error("a failed load returned a value")
	}
	AwaitIdle(t, a)
	refused, err := server.Admin().ACLLog(ctx, 100).Result()
	MustDo(t, err)
	for _, r := range refused {
		t.Errorf("Redis refused: %s %s", r.Reason, r.Object)
	}
	if s := a.Stats(); len(s.RedisErrors) > 0 {
		t.Errorf("%v", s.RedisErrors)
	}
}

// A thousand invalidations fail while Redis is read-only, and the bus must withdraw their sequence numbers.
// It must be live again as soon as Redis accepts writes.
func TestBus_RejectedInvalidationsDoNotStopTheHeartbeat(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	const beat = 250 * time.Millisecond
	server := redistest.Start(t)
	proxy := redistest.NewProxy(t, server.Addr())
	w := NewWorldOn(t, server)
	i := w.Instance(t, Through(proxy), WithHeartbeat(beat))
	i.AwaitLive(t)
	proxy.Delay(redistest.ToClient, beat/20) // a round trip for each rejected call would take five heartbeats
	MustDo(t, server.Admin().Do(t.Context(), "replicaof", "127.0.0.1", "1").Err())
	for n := range 1000 {
		if n%10 == 0 {
			keys := make([]string, 10)
			for k := range keys {
				keys[k] = fmt.Sprint("k", n+k)
			}
			if i.Invalidate(t.Context(), keys...) == nil {
				t.Fatal("a replica accepted a delete")
			}
		}
	}
	MustDo(t, server.Admin().Do(t.Context(), "replicaof", "no", "one").Err())
	i.AwaitLive(t)
	down := 0
	const checks = 30
	for range checks {
		if !i.Client.Bus().Live() {
			down++
		}
		time.Sleep(beat / 2)
	}
	if down > checks/10 {
		t.Errorf("the bus was down in %d of %d checks after Redis recovered", down, checks)
	}
	Eventually(t, "all is deleted", func() bool { return i.Stats().UnconfirmedKeys == 0 })
}

// Servers throttle clients that fail to authenticate repeatedly.
func TestPermissions_FailedAuthenticationBacksOff(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	server := redistest.Start(t)
	w := NewWorldOn(t, server)
	i := w.Instance(t, func(s *Setup) { s.Redis.Username, s.Redis.Password = "nobody", "wrong" })
	connections := func() (n int) {
		for line := range strings.Lines(server.Admin().Info(t.Context(), "stats").Val()) {
			_, _ = fmt.Sscanf(line, "total_connections_received:%d", &n)
		}
		return n
	}
	before := connections()
	const d = 2 * time.Second
	w.Put("k", V1)
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(time.Millisecond) {
		_, _ = i.Get(t.Context(), fmt.Sprint(time.Now()))
	}
	if n := connections() - before; n > 60 {
		t.Errorf("%d connections in %v", n, d)
	} else {
		t.Logf("%d connections in %v", n, d)
	}
}

// neededCommands are the commands that the cache, its bus and go-redis use.
var neededCommands = []string{
	"get", "mget", "set", "unlink", "getrange", "setrange", "pexpire", "pttl", "eval", "evalsha", "publish", "subscribe", "time", "info",
	"hello", "client",
}

// Redis, its ACL or a proxy blocks one command at a time. No call may be slow, and the log and the counters
// must report any loss of function.
func TestPermissions_EveryDeniedCommandIsReported_Long(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	for _, command := range neededCommands {
		for way, refuse := range map[string]func(t *testing.T) *redis.Client{
			"renamed": func(t *testing.T) *redis.Client {
				return redistest.Start(t, "--rename-command", command, "").Client(t)
			},
			"not granted": func(t *testing.T) *redis.Client {
				server := redistest.Start(t)
				MustDo(t, server.Admin().Do(t.Context(), "acl", "setuser", "app", "on", ">secret", "~*", "&*", "+@all", "-"+command).Err())
				return server.Client(t, func(o *redis.Options) { o.Username, o.Password = "app", "secret" })
			},
			"cut": func(t *testing.T) *redis.Client {
				server := redistest.Start(t)
				proxy := redistest.NewProxy(t, server.Addr())
				proxy.CutOn(fmt.Sprintf("$%d\r\n%s\r\n", len(command), command))
				return server.Client(t, func(o *redis.Options) { o.Addr = proxy.Addr() })
			},
		} {
			if command == "info" && way == "renamed" {
				continue // redistest needs it for its readiness probe
			}
			t.Run(command+"/"+way, func(t *testing.T) {
				t.Parallel()
				playWithout(t, refuse(t))
			})
		}
	}
}

func playWithout(t *testing.T, rdb *redis.Client) {
	const budget = 150 * time.Millisecond
	var log redistest.Log
	client := Open(t, rdb, cache.Config{
		ReadBudget: budget, WriteBudget: budget, Heartbeat: FastHeartbeat, DegradedTTL: 50 * time.Millisecond,
		Logger: slog.New(slog.NewTextHandler(&log, nil)),
	})
	other := Open(t, rdb, cache.Config{
		ReadBudget: budget, WriteBudget: budget, Heartbeat: cache.Off, Logger: slog.New(slog.DiscardHandler),
	})
	loader := cache.Single(func(context.Context, string) (string, error) { return "a row", nil })
	policy := cache.Policy{TTL: time.Minute}
	rows, there := MustNew(t, client, "row", loader, policy), MustNew(t, other, "row", loader, policy)
	get := func(c *cache.Cache[string, string], key string) {
		t.Helper()
		began := time.Now()
		if v, err := c.Get(t.Context(), key); v != "a row" || err != nil {
			t.Errorf("%q, %v", v, err)
		}
		if took := time.Since(began); took > 3*budget+budget/2 { // with slack for a busy machine
			t.Errorf("a Get took %v, with a budget of %v", took, budget)
		}
	}
	for round := range 4 {
		get(rows, "k")
		get(there, "k")
		get(rows, fmt.Sprint("k", round))
		AwaitIdle(t, client)
		DropLocal(client)
		DropLocal(other)
	}
	if rows, err := rows.GetMany(t.Context(), []string{"k", "k0", "k1"}); len(rows) != 3 || err != nil {
		t.Errorf("%v, %v", rows, err)
	}
	invalidated := rows.Invalidate(t.Context(), "k")
	AwaitIdle(t, client)
	live := redistest.Within(10*FastHeartbeat, client.Bus().Live)
	s := rows.Stats()
	if works := invalidated == nil && live && s.Degraded == 0 && s.FillErrors == 0; works {
		return
	}
	health := client.Bus().Health()
	if len(client.Stats().RedisErrors) == 0 && health.Problem == nil {
		t.Errorf("nothing is counted: %+v, %v", s, invalidated)
	}
	reported := redistest.Within(Patience, func() bool {
		key := fmt.Sprint(time.Now())
		_, _ = rows.Get(t.Context(), key)
		_, _ = rows.GetMany(t.Context(), []string{key + "a", key + "b"})
		AwaitIdle(t, client)
		DropLocal(client)
		r, err := rows.GetResult(t.Context(), key)
		worksNow := invalidated == nil && live && r.Tier == cache.TierRedis && err == nil // the earlier failure may have been caused by a busy machine
		return log.String() != "" || worksNow
	})
	if !reported {
		t.Errorf("nothing was logged: invalidated %v, received %v, %v, health %+v, %+v", invalidated, live, client.Stats().RedisErrors, health, s)
	}
}

// Keys that Invalidate deletes with one command must not all fail because one is denied.
func TestPermissions_DeniedKeyDoesNotBlockOtherDeletes(t *testing.T) {
	server := redistest.Start(t)
	const probeKeys = "~*:c:users:[A-Z2-7]*" // without them, the client assumes that Redis is sharded
	MustDo(t, server.Admin().Do(t.Context(), "acl", "setuser", "app", "on", ">s", probeKeys, "~*:c:users:eu-*", "~*:c:users", "&*", "+@all").Err())
	w := NewWorldOn(t, server)
	client := Open(t, server.Client(t, func(o *redis.Options) { o.Username, o.Password = "app", "s" }), cache.Config{
		Namespace: w.Namespace, ReadBudget: Patience, WriteBudget: Patience, Logger: slog.New(slog.DiscardHandler),
	})
	users := MustNew(t, client, "users", LoadText[string], cache.Policy{TTL: time.Minute})
	err := users.Invalidate(t.Context(), "eu-1", "us-1", "eu-2")
	var failed *cache.KeyErrors[string]
	if !errors.As(err, &failed) || len(failed.ByKey) != 1 || !errors.Is(failed.ByKey["us-1"], cache.ErrUnconfirmed) {
		t.Errorf("%v; want the one key that the user may not use", err)
	}
	AwaitIdle(t, client)
	seen := server.Commands(t, func() { MustDo(t, users.Invalidate(t.Context(), "eu-1", "eu-2", "eu-3")) })
	if n := seen["evalsha"] + seen["eval"]; n != 1 {
		t.Errorf("%d commands delete the next keys, want 1: %v", n, seen)
	}
}
