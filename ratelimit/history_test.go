package ratelimit_test

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/ratelimit"
)

// TestHistory_MeetsGuarantees_Long checks that no call over-admits while commands are delayed, dropped,
// duplicated and reordered. The limiter never resends a refund, but it cannot recognize one that the network
// duplicated, so the test allows for exactly those.
func TestHistory_MeetsGuarantees_Long(t *testing.T) {
	redistest.Slow(t)
	seed, rounds := redistest.ChaosRun(t)
	server := redistest.Start(t)
	chaos, rdb := server.Chaos(t, seed), server.Client(t)
	var duplicated atomic.Int64
	chaos.OnCopy = func(args []any, duplicate bool) {
		for _, arg := range args {
			if cost, _, isRequest := strings.Cut(fmt.Sprint(arg), ";"); duplicate && isRequest { // see lua/batch.lua
				n, _ := strconv.ParseInt(cost, 10, 64)
				duplicated.Add(max(0, -n))
			}
		}
	}
	rdb.AddHook(chaos)
	limiters := make([]*ratelimit.Limiter, 6)
	for i := range limiters {
		limiters[i] = newLimiter(t, rdb, ratelimit.Options{OnFailure: ratelimit.FailClosed, Budget: time.Second})
	}
	const quota = 10
	daily := ratelimit.Per(quota, 24*time.Hour)
	noon := time.FixedZone("noon", (12-time.Now().UTC().Hour())*3600) // far from the end of a day
	limits := []ratelimit.Limit{daily, daily.Fixed(), daily.Strict(), ratelimit.PerCalendarDay(quota, noon)}
	total := int64(0)
	for n := range rounds {
		id, limit := fmt.Sprint("round ", n), limits[n%len(limits)]
		var admitted atomic.Int64
		var calls sync.WaitGroup
		for i, l := range limiters {
			random := rand.New(rand.NewPCG(seed, uint64(n*len(limiters)+i)))
			calls.Go(func() {
				for range 8 {
					admitted.Add(randomCall(t, l, random, id, limit))
				}
			})
		}
		calls.Wait()
		chaos.Drain()
		if most := quota + duplicated.Swap(0); admitted.Load() > most {
			t.Fatalf("%s: %+v admitted %d, want at most %d", id, limit, admitted.Load(), most)
		}
		total += admitted.Load()
	}
	if t.Logf("%d requests admitted", total); total == 0 {
		t.Error("the history is empty")
	}
}

// randomCall makes one public call and returns the cost that it used.
func randomCall(t *testing.T, l *ratelimit.Limiter, random *rand.Rand, id string, limit ratelimit.Limit) int64 {
	ctx, cancel := contextFor(t, time.Duration(1+random.IntN(60))*time.Millisecond)
	defer cancel()
	request := ratelimit.Request{ID: id, Limits: []ratelimit.Limit{limit}}
	other := ratelimit.Request{ID: id + " other", Limits: []ratelimit.Limit{ratelimit.PerHour(2)}}
	var r ratelimit.Result
	switch random.IntN(8) {
	case 0:
		r, _ = l.Allow(ctx, id, limit)
	case 1:
		r, _ = l.AllowAll(ctx, request, other)
	case 2:
		if results, err := l.AllowMany(ctx, []ratelimit.Request{request, other}); err == nil {
			r = results[0]
		}
	case 3:
		r.Allowed = l.Wait(ctx, id, limit) == nil
	case 4:
		r.Allowed = l.WaitN(ctx, id, 1, limit) == nil
	case 5:
		r, _ = l.AllowN(ctx, id, 3, limit)
		l.Settle(ctx, r, 1)
		l.Settle(ctx, r, 1)
	case 6:
		refunded, _ := l.Allow(ctx, id, limit)
		l.GiveBack(ctx, refunded)
		l.GiveBack(ctx, refunded)
	case 7:
		l.Peek(ctx, id, limit)
		l.Reset(ctx, other.ID)
	}
	if r.Allowed {
		return 1
	}
	return 0
}
