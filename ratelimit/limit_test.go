package ratelimit_test

import (
	"errors"
	"fmt"
	"math"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/ratelimit"
)

// Tests of the limits on a real Redis.

var ample = ratelimit.Options{Budget: 15 * time.Second}

// TestAllow_ConcurrentCallersGetExactCapacity checks that concurrent callers in several processes each get a
// decision rather than an error, and that exactly the capacity is admitted, with one limit or two. One script
// checks and charges, so no two calls see the same count.
func TestAllow_ConcurrentCallersGetExactCapacity(t *testing.T) {
	server := redistest.Shared(t)
	var limiters []*ratelimit.Limiter
	for range 4 {
		limiters = append(limiters, newLimiter(t, server.Client(t), ample))
	}
	for name, limits := range map[string][]ratelimit.Limit{
		"bucket":       {ratelimit.PerHour(5).Burst(101)},
		"fixed window": {ratelimit.PerHour(101).Fixed()},
		"two":          {ratelimit.PerHour(1000).Named("wide"), ratelimit.PerHour(101).Fixed().Named("narrow")},
	} {
		t.Run(name, func(t *testing.T) {
			var allowed atomic.Int64
			var all sync.WaitGroup
			for caller := range 64 {
				all.Go(func() {
					for range 5 {
						r, err := limiters[caller%len(limiters)].Allow(t.Context(), name, limits...)
						if err != nil || r.Err != nil {
							t.Error(err, r.Err)
						}
						if r.Allowed {
							allowed.Add(1)
						}
					}
				})
			}
			all.Wait()
			if n := allowed.Load(); n != 101 {
				t.Errorf("%d calls passed, want 101", n)
			}
		})
	}
}

// TestAllow_RejectionConsumesNothing checks that a rejected call consumes none of its limits. Otherwise, a
// client that keeps retrying would never be admitted again.
func TestAllow_RejectionConsumesNothing(t *testing.T) {
	l := newLimiter(t, redistest.Shared(t).Client(t), ample)
	wide, narrow := ratelimit.PerHour(10).Named("wide"), ratelimit.PerHour(3).Named("narrow")
	if r := allow(t, l, "id", 2, wide, narrow); !r.Allowed || r.Limit.Name != "narrow" || r.Remaining != 1 {
		t.Errorf("%+v", r)
	}
	for range 20 {
		if r := allow(t, l, "id", 2, wide, narrow); r.Allowed || r.Limit.Name != "narrow" || r.Limits[0].Remaining != 8 {
			t.Errorf("%+v", r)
		}
	}
	if r := allow(t, l, "id", 1, wide, narrow); !r.Allowed {
		t.Errorf("%+v", r)
	}
}

// TestAllow_CostMayEqualCapacity checks that a cost equal to the capacity is admitted when all of it is free.
// A higher cost fails immediately with ErrNeverFits, because a retry time would make the caller retry forever.
func TestAllow_CostMayEqualCapacity(t *testing.T) {
	l := newLimiter(t, redistest.Shared(t).Client(t), ample)
	for name, limits := range map[string][]ratelimit.Limit{
		"bucket":       {ratelimit.PerSecond(100).Burst(20)},
		"fixed window": {ratelimit.Per(20, 200*time.Millisecond).Fixed()},
		"two":          {ratelimit.PerSecond(100).Burst(40).Named("a"), ratelimit.PerSecond(100).Burst(20).Named("b")},
	} {
		t.Run(name, func(t *testing.T) {
			if r := allow(t, l, name, 20, limits...); !r.Allowed || r.Remaining != 0 {
				t.Errorf("%+v", r)
			}
			r := allow(t, l, name, 20, limits...)
			if r.Allowed || r.RetryAfter <= 0 || r.RetryAfter > 200*time.Millisecond {
				t.Errorf("%+v", r)
			}
			time.Sleep(r.RetryAfter)
			if r := allow(t, l, name, 20, limits...); !r.Allowed {
				t.Errorf("after its own RetryAfter: %+v", r)
			}
			_, err := l.AllowN(t.Context(), name, 21, limits...)
			if waited := l.WaitN(t.Context(), name, 21, limits...); !errors.Is(err, ratelimit.ErrNeverFits) || !errors.Is(waited, ratelimit.ErrNeverFits) {
				t.Errorf("%v, %v", err, waited)
			}
		})
	}
}

// TestAllow_RejectsInvalidInput checks that invalid input is an error and changes nothing. In particular, a
// negative cost must not raise the quota.
func TestAllow_RejectsInvalidInput(t *testing.T) {
	server := redistest.Shared(t)
	l := newLimiter(t, server.Client(t), ample)
	good := ratelimit.PerHour(5)
	refused := func(what string, err error) {
		t.Helper()
		var config *ratelimit.ConfigError
		if !errors.As(err, &config) || config.Remedy == "" {
			t.Errorf("%s: %v", what, err)
		}
	}
	for _, n := range []int64{0, -5, math.MinInt64} {
		_, err := l.AllowN(t.Context(), "id", n, good)
		refused("a cost", err)
	}
	_, err := l.Allow(t.Context(), "", good)
	refused("an empty identity", err)
	refused("an empty identity", l.Reset(t.Context(), ""))
	for _, limits := range [][]ratelimit.Limit{
		nil, {{}}, {ratelimit.PerSecond(0)}, {ratelimit.PerSecond(-1)}, {ratelimit.Per(1, 0)}, {ratelimit.Per(1, time.Microsecond)}, {ratelimit.Per(1, math.MaxInt64)},
		{good.Burst(-1)}, {good.Fixed().Burst(9)}, {good.Named("a b")}, {good.Named("a,b")}, {good.Named("a"), good.Named("a")}, {good, good},
		{ratelimit.PerSecond(math.MaxInt64)}, {ratelimit.PerSecond(math.MaxInt64).Fixed()}, {ratelimit.PerSecond(7).Burst(math.MaxInt64)}, {ratelimit.PerHour(1).Burst(3_000_000)},
		{good, good, good, good, good, good, good, good, good},
	} {
		_, err := l.Allow(t.Context(), "id", limits...)
		refused(fmt.Sprint(limits), err)
	}
	if r := allow(t, l, "id", 5, good); !r.Allowed {
		t.Errorf("bad calls were charged: %+v", r)
	}
	var none *redis.Client
	_, err = ratelimit.New(none, "x", ratelimit.Options{})
	refused("a client", err)
	_, err = ratelimit.New(server.Client(t), "", ratelimit.Options{})
	refused("a name", err)
	for _, o := range []ratelimit.Options{{Budget: -1}, {Budget: time.Hour}, {OnFailure: ratelimit.FailLocal(0)}, {OnFailure: ratelimit.FailLocal(1.5)}, {OnFailure: ratelimit.FailLocal(math.NaN())}} {
		_, err = ratelimit.New(server.Client(t), "x", o)
		refused(fmt.Sprintf("%+v", o), err)
	}
}

func TestAllow_IdentitiesNeverCollide(t *testing.T) {
	redistest.Slow(t)
	l := newLimiter(t, redistest.SharedCluster(t).Client(t), ample)
	once := ratelimit.PerHour(1)
	long := strings.Repeat("x", 10<<10)
	for _, id := range []string{"a", "{a}", "a:b", "a%3Ab", "}{", "\x00\r\n", "ä", "%#00", long, long + "y", long[:128], long[:129]} {
		if r := allow(t, l, id, 1, once); !r.Allowed {
			t.Errorf("%.20q shares a limit: %+v", id, r)
		}
		if r := allow(t, l, id, 1, once); r.Allowed {
			t.Errorf("%.20q has no limit: %+v", id, r)
		}
	}
}

// TestLimit_ChangeAppliesImmediately checks that a changed limit applies immediately without locking clients
// out, and that usage under the old limit still counts.
func TestLimit_ChangeAppliesImmediately(t *testing.T) {
	l := newLimiter(t, redistest.Shared(t).Client(t), ample)
	old := ratelimit.Per(10, 10*time.Second).Named("plan")
	used := func(id string) {
		if r := allow(t, l, id, 10, old); !r.Allowed || allow(t, l, id, 1, old).Allowed {
			t.Errorf("%+v", r)
		}
	}
	for name, test := range map[string]struct {
		limit ratelimit.Limit
		left  int64
	}{
		"raised":          {ratelimit.Per(1000, 10*time.Second).Named("plan"), 990},
		"lowered":         {ratelimit.Per(2, 10*time.Second).Named("plan"), 0},
		"another period":  {ratelimit.PerMinute(12).Named("plan"), 2},
		"a fixed window":  {ratelimit.Per(12, 10*time.Second).Fixed().Named("plan"), 2},
		"a higher burst":  {old.Burst(15), 5},
		"as it was":       {old, 0},
		"without a name":  {ratelimit.Per(10, 10*time.Second), 10},
		"of another name": {ratelimit.Per(10, 10*time.Second).Named("other"), 10},
	} {
		t.Run(name, func(t *testing.T) {
			used(name)
			r, err := l.Peek(t.Context(), name, test.limit)
			if err != nil || r.Remaining != test.left || r.RetryAfter > test.limit.Period {
				t.Errorf("%+v, %v; want %d left", r.State, err, test.left)
			}
		})
	}
	t.Run("two releases side by side", func(t *testing.T) {
		narrow, wide := ratelimit.PerHour(10).Named("plan"), ratelimit.PerHour(1000).Named("plan")
		passed := 0
		for range 50 {
			allow(t, l, "releases", 1, wide)
			if allow(t, l, "releases", 1, narrow).Allowed {
				passed++
			}
		}
		if passed > 10 {
			t.Errorf("the newer limit opened the older one: %d passed", passed)
		}
	})
	t.Run("RetryAfter is reported", func(t *testing.T) {
		allow(t, l, "when", 10, ratelimit.PerMinute(10).Named("plan"))
		fast := ratelimit.PerSecond(5).Named("plan")
		r := allow(t, l, "when", 1, fast)
		if r.Allowed || r.RetryAfter > 200*time.Millisecond {
			t.Fatalf("%+v", r)
		}
		time.Sleep(r.RetryAfter)
		if r := allow(t, l, "when", 1, fast); !r.Allowed {
			t.Errorf("after its own RetryAfter: %+v", r)
		}
	})
	t.Run("a limit that adapts", func(t *testing.T) {
		passed := 0
		for i := range 100 {
			if allow(t, l, "adapts", 1, ratelimit.PerHour(10+int64(i%10)).Named("adapts")).Allowed {
				passed++
			}
		}
		if passed > 19 {
			t.Errorf("%d passed, and the highest limit is 19", passed)
		}
	})
}

// TestLimit_UnnamedLimitsAreIndependent checks that 20 searches do not block a login although neither limit
// has a name.
func TestLimit_UnnamedLimitsAreIndependent(t *testing.T) {
	l := newLimiter(t, redistest.Shared(t).Client(t), ample)
	search, login := ratelimit.PerSecond(100), ratelimit.PerMinute(5)
	allow(t, l, "ada", 100, search)
	for i := range 6 {
		if r := allow(t, l, "ada", 1, login); r.Allowed != (i < 5) {
			t.Errorf("login %d: %+v", i, r)
		}
	}
	if r := allow(t, l, "bob", 5, search, login); !r.Allowed || r.Limits[0].Remaining != 95 || r.Limits[1].Remaining != 0 {
		t.Errorf("both together: %+v", r)
	}
	if _, err := l.Allow(t.Context(), "bob", login, login); err == nil {
		t.Error("a duplicate limit was accepted")
	}
}

// TestAllow_RepairsCorruptState checks that the next call repairs a key that has no TTL or invalid content,
// which could otherwise lock a client out forever. After the server's clock is set back, a client waits for at
// most one refill.
func TestAllow_RepairsCorruptState(t *testing.T) {
	server := redistest.Shared(t)
	l := newLimiter(t, server.Client(t), ample)
	limit := ratelimit.Per(2, 200*time.Millisecond)
	for name, corrupt := range map[string]func(key string){
		"no TTL":            func(key string) { server.Admin().Persist(t.Context(), key) },
		"something else":    func(key string) { server.Admin().Set(t.Context(), key, "999999", 0) },
		"from the future":   func(key string) { shiftTime(t, server, key, time.Hour) },
		"from long ago":     func(key string) { shiftTime(t, server, key, -time.Hour) },
		"flushed meanwhile": func(string) { server.Admin().FlushAll(t.Context()) },
	} {
		t.Run(name, func(t *testing.T) {
			allow(t, l, name, 2, limit)
			key := l.Key(name)
			corrupt(key)
			redistest.Eventually(t, "it is allowed again", func() bool { return allow(t, l, name, 1, limit).Allowed })
			if ttl := server.Admin().PTTL(t.Context(), key).Val(); ttl <= 0 || ttl > time.Second {
				t.Errorf("the state lives for %v", ttl)
			}
		})
	}
}

// shiftTime changes the timestamp of a single-entry state, to simulate a step of the server's clock.
func shiftTime(t *testing.T, server *redistest.Server, key string, by time.Duration) {
	parts := strings.Split(server.Admin().Get(t.Context(), key).Val(), ",")
	var at int64
	if _, err := fmt.Sscan(parts[5], &at); err != nil {
		t.Error(err)
	}
	parts[5] = fmt.Sprint(at + by.Microseconds())
	server.Admin().Set(t.Context(), key, strings.Join(parts, ","), time.Hour)
}

// TestAllowAll_RejectionChargesNoIdentity checks that either a user's or an address's limit can reject a call,
// and that the other is then not charged.
func TestAllowAll_RejectionChargesNoIdentity(t *testing.T) {
	for name, server := range map[string]redis.UniversalClient{"standalone": redistest.Shared(t).Client(t), "cluster": redistest.SharedCluster(t).Client(t)} {
		t.Run(name, func(t *testing.T) {
			l := newLimiter(t, server, ample)
			perUser, perAddress := ratelimit.PerHour(3).Strict().Named("user"), ratelimit.PerHour(5).Named("address")
			ask := func(user, address string) ratelimit.Result {
				t.Helper()
				r, err := l.AllowAll(t.Context(),
					ratelimit.Request{ID: "user " + user, Limits: []ratelimit.Limit{perUser}},
					ratelimit.Request{ID: "from " + address, Limits: []ratelimit.Limit{perAddress}})
				if err != nil || r.Err != nil || len(r.Limits) != 2 {
					t.Fatalf("%+v, %v", r, err)
				}
				return r
			}
			for i := range 3 {
				if r := ask("ada", "home"); !r.Allowed || r.Limit != perUser || r.Remaining != int64(2-i) {
					t.Errorf("%+v", r)
				}
			}
			for range 10 { // Redis denies the first, and the refusal cache the rest
				if r := ask("ada", "home"); r.Allowed || r.Limit != perUser || r.RetryAfter == 0 || r.Limits[1].Remaining != 2 {
					t.Errorf("the user is refused: %+v", r)
				}
			}
			for _, user := range []string{"grace", "barbara"} {
				if r := ask(user, "home"); !r.Allowed {
					t.Errorf("the address was charged for a denied call: %+v", r)
				}
			}
			if r := ask("edsger", "home"); r.Allowed || r.Limit != perAddress || r.Limits[0].Remaining != 3 {
				t.Errorf("the address is refused: %+v", r)
			}
			if r, err := l.Peek(t.Context(), "user edsger", perUser); r.Remaining != 3 || err != nil {
				t.Errorf("a user was charged for a denied call: %+v, %v", r, err)
			}
		})
	}
	l := newLimiter(t, redistest.Shared(t).Client(t), ample)
	for _, bad := range [][]ratelimit.Request{nil, {{ID: "x"}}, {{ID: "x", Cost: -1, Limits: []ratelimit.Limit{ratelimit.PerHour(1)}}}} {
		if _, err := l.AllowAll(t.Context(), bad...); err == nil {
			t.Errorf("%+v was taken", bad)
		}
	}
}

// TestAllowAll_ChargesEveryAdmittedCall checks that every admitted call is charged, even while cached
// rejections expire.
func TestAllowAll_ChargesEveryAdmittedCall(t *testing.T) {
	redistest.Slow(t)
	l := newLimiter(t, redistest.Shared(t).Client(t), ample)
	narrow, wide := ratelimit.Per(1, 20*time.Millisecond), ratelimit.PerHour(1_000_000).Fixed()
	var passed atomic.Int64
	var both sync.WaitGroup
	for range 2 {
		both.Go(func() {
			for began := time.Now(); time.Since(began) < 2*time.Second; {
				r, err := l.AllowAll(t.Context(), ratelimit.Request{ID: "a", Limits: []ratelimit.Limit{narrow}}, ratelimit.Request{ID: "b", Limits: []ratelimit.Limit{wide}})
				if err != nil || r.Err != nil {
					t.Error(err, r.Err)
					return
				}
				if r.Allowed {
					passed.Add(1)
				}
			}
		})
	}
	both.Wait()
	r, err := l.Peek(t.Context(), "b", wide)
	if n := wide.Count - r.Remaining; n != passed.Load() || n == 0 || err != nil {
		t.Errorf("%d passed, and %d were charged, %v", passed.Load(), n, err)
	}
}

func TestAllowAll_CanceledCallChargesNothing(t *testing.T) {
	server := redistest.Start(t)
	proxy := redistest.NewProxy(t, server.Addr())
	rdb := redis.NewClient(&redis.Options{Addr: proxy.Addr()})
	t.Cleanup(func() { _ = rdb.Close() })
	l := newLimiter(t, rdb, ample)
	limit := ratelimit.PerHour(10)
	allow(t, l, "a", 1, limit)
	proxy.Delay(redistest.ToClient, 50*time.Millisecond)
	ctx, cancel := contextFor(t, 20*time.Millisecond)
	defer cancel()
	if _, err := l.AllowAll(ctx, ratelimit.Request{ID: "a", Limits: []ratelimit.Limit{limit}}, ratelimit.Request{ID: "b", Limits: []ratelimit.Limit{limit}}); !errors.Is(err, errDeadline) {
		t.Error(err)
	}
	proxy.Delay(redistest.ToClient, 0)
	for id, want := range map[string]int64{"a": 9, "b": 10} {
		if r, err := l.Peek(t.Context(), id, limit); r.Remaining != want || err != nil {
			t.Errorf("%s: %d remain, want %d; %v", id, r.Remaining, want, err)
		}
	}
}
