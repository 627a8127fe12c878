package ratelimit_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/ratelimit"
)

// mixedRequests returns three requests for each of 50 identities, of which the limits allow two.
func mixedRequests(prefix string) (requests []ratelimit.Request) {
	two := ratelimit.PerHour(2)
	kinds := [][]ratelimit.Limit{{two}, {two.Fixed()}, {two.Strict()}, {two.Named("a"), ratelimit.PerHour(9).Fixed().Named("b")}}
	for i := range 150 {
		requests = append(requests, ratelimit.Request{ID: fmt.Sprint(prefix, i%50), Limits: kinds[i%50%len(kinds)]})
	}
	return requests
}

func allowMany(t *testing.T, l *ratelimit.Limiter, requests []ratelimit.Request) []ratelimit.Result {
	t.Helper()
	results, err := l.AllowMany(t.Context(), requests)
	if err != nil {
		t.Fatal(err)
	}
	return results
}

// probed returns a limiter that knows whether its server allows merged calls.
func probed(t *testing.T, rdb *redis.Client, options ratelimit.Options) *ratelimit.Limiter {
	l := newLimiter(t, rdb, options)
	for deadline := time.Now().Add(15 * time.Second); !l.ProbedShards(); {
		if allowMany(t, l, mixedRequests(time.Now().String())[:8]); time.Now().After(deadline) {
			t.Fatal("the probe did not finish")
		}
	}
	return l
}

func TestMergedDecisions_ShareScripts(t *testing.T) {
	for name, c := range map[string]struct {
		profile redistest.Profile
		acl     string
		scripts int // that ran in Redis
	}{
		"one server":          {scripts: 2},
		"no INFO permission":  {acl: "-info", scripts: 150},
		"one address, slots":  {profile: redistest.ManySlots, scripts: 150},
		"sharding proxy":      {profile: redistest.ShardingProxy, scripts: 150},
		"no INFO in a script": {profile: redistest.NoScriptInfo, scripts: 150},
	} {
		t.Run(name, func(t *testing.T) {
			server := redistest.Start(t)
			if err := server.Admin().ACLSetUser(t.Context(), "app", strings.Fields("on >secret ~* +@all "+c.acl)...).Err(); err != nil {
				t.Fatal(err)
			}
			l := probed(t, server.Client(t, func(o *redis.Options) {
				if o.Username, o.Password = "app", "secret"; c.profile != 0 {
					o.Addr = server.Restrict(t, c.profile)
				}
			}), ample)
			allowMany(t, l, mixedRequests("first")) // a server with slots rejects one merged call
			requests := mixedRequests("id")
			var results []ratelimit.Result
			if commands := server.Commands(t, func() { results = allowMany(t, l, requests) }); commands["eval"]+commands["evalsha"] != c.scripts {
				t.Errorf("commands %v, want %d scripts", commands, c.scripts)
			}
			for i, r := range results {
				if r.Err != nil || r.Allowed != (i < 100) || r.Remaining != int64(max(0, 1-i/50)) || !r.Allowed && r.RetryAfter <= 0 {
					t.Fatalf("request %d: %+v", i, r)
				}
			}
			for i, request := range requests[:50] { // single calls find the same state
				if err := l.GiveBack(t.Context(), results[50+i]); err != nil {
					t.Fatal(err)
				}
				if r := allow(t, l, request.ID, 1, request.Limits...); !r.Allowed || r.Remaining != 0 {
					t.Errorf("%s after a refund: %+v", request.ID, r)
				}
			}
		})
	}
}

func TestMergedDecisions_OneKeyFails(t *testing.T) {
	for _, fault := range []string{"WRONGTYPE", "NOPERM"} {
		t.Run(fault, func(t *testing.T) {
			server := redistest.Start(t)
			admin, ctx := server.Admin(), t.Context()
			admin.ACLSetUser(ctx, "app", "on", ">secret", "~*", "+@all")
			l := probed(t, server.Client(t, func(o *redis.Options) { o.Username, o.Password = "app", "secret" }), ample)
			requests := mixedRequests("id")[:50]
			if requests[7].ID = "bad"; fault == "WRONGTYPE" {
				admin.LPush(ctx, l.Key("bad"), "x")
			} else {
				admin.ACLSetUser(ctx, "app", "resetkeys", "~"+l.Key("id")+"*")
			}
			for i, r := range allowMany(t, l, requests) {
				if i == 7 && !strings.Contains(fmt.Sprint(r.Err), fault) || i != 7 && (r.Err != nil || r.Remaining != 1) {
					t.Errorf("request %d: %+v", i, r)
				}
			}
		})
	}
}

// TestMergedDecisions_DamagedValueCostsNoRoundTrip checks that the error of one key arrives with the other decisions. A
// second round trip for it would exceed the budget of all.
func TestMergedDecisions_DamagedValueCostsNoRoundTrip(t *testing.T) {
	server := redistest.Start(t)
	admin, ctx := server.Admin(), t.Context()
	l := probed(t, server.Client(t), ample)
	for name, damage := range map[string]func(key string) error{
		"list":   func(key string) error { return admin.LPush(ctx, key, "x").Err() },
		"hash":   func(key string) error { return admin.HSet(ctx, key, "x", "y").Err() },
		"string": func(key string) error { return admin.Set(ctx, key, "a,x,1,1,1,1,1,1;", 0).Err() },
	} {
		requests := mixedRequests(name)[:10]
		if err := damage(l.Key(requests[3].ID)); err != nil {
			t.Fatal(err)
		}
		var results []ratelimit.Result
		commands := server.Commands(t, func() { results = allowMany(t, l, requests) })
		if scripts := commands["eval"] + commands["evalsha"]; scripts != 1 {
			t.Errorf("%s: %d script calls, want 1", name, scripts)
		}
		for i, r := range results {
			decided := r.Source == ratelimit.SourceRedis && r.Remaining == 1
			if wrongType := i == 3 && name != "string"; decided == wrongType {
				t.Errorf("%s: request %d: %+v", name, i, r)
			}
		}
	}
}

func TestMergedDecisions_OutOfMemory(t *testing.T) {
	server := redistest.Start(t)
	l := probed(t, server.Client(t), ample)
	server.Config(t, "maxmemory", "1")
	for i, r := range allowMany(t, l, mixedRequests("id")) {
		if r.Source != ratelimit.SourceLocal || !strings.Contains(fmt.Sprint(r.Err), "OOM") {
			t.Fatalf("request %d: %+v", i, r)
		}
	}
}

func TestMergedDecisions_LostReplyIsChargedOnce(t *testing.T) {
	server := redistest.Shared(t)
	proxy := redistest.NewProxy(t, server.Addr())
	l := probed(t, server.Client(t, func(o *redis.Options) { o.Addr = proxy.Addr() }), ample)
	requests := mixedRequests("id")[:50]
	proxy.DropReply(1, "evalsha", false)
	for i, r := range allowMany(t, l, requests) {
		if r.Err == nil {
			t.Fatalf("request %d was decided without a reply: %+v", i, r)
		}
	}
	for i, r := range allowMany(t, l, requests) {
		if r.Err != nil || !r.Allowed || r.Remaining != 0 {
			t.Errorf("request %d: %+v", i, r)
		}
	}
}

func TestMergedDecisions_SentinelFailover(t *testing.T) {
	redistest.Slow(t)
	sentinel := redistest.StartSentinel(t)
	l := probed(t, sentinel.Client(t), ample)
	requests := mixedRequests("id")[:50]
	allowMany(t, l, requests)
	sentinel.Replica().CatchUp(t)
	sentinel.KillMaster(t)

	master := sentinel.Master()
	redistest.Eventually(t, "the new master runs merged calls", func() bool {
		var results []ratelimit.Result
		commands := master.Commands(t, func() { results = allowMany(t, l, mixedRequests(time.Now().String())[:8]) })
		return results[0].Err == nil && commands["eval"]+commands["evalsha"] == 1
	})
	for i, r := range allowMany(t, l, requests) {
		if r.Err != nil || !r.Allowed || r.Remaining != 0 {
			t.Errorf("request %d does not continue from the replicated state: %+v", i, r)
		}
	}
}
