// Flood compares the rate limiter's fallback policies. A fair and an abusive client send requests, and
// Redis stops halfway through.
//
//	go run -C examples ./flood
//
// The limit is 20 requests per second. The fair client sends 10, and the other as many as it can.
// Redis is embedded.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"

	"github.com/go-nearside/nearside/ratelimit"
)

const (
	fairRate = 10
	phase    = 1500 * time.Millisecond
)

var limit = ratelimit.PerSecond(2 * fairRate)

// policy is a failure policy, and the minimum share of the fair client's requests that it must allow during
// an outage.
type policy struct {
	name string
	ratelimit.Policy
	least float64
}

var policies = []policy{
	{"FailOpen", ratelimit.FailOpen, 1},
	{"FailClosed", ratelimit.FailClosed, 0},
	{"FailLocal(1)", ratelimit.FailLocal(1), 1}, // this process is the only one
}

func main() {
	logging.Disable() // go-redis would log each failed connection
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	if err := run(ctx, os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "flood:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, out io.Writer) error {
	fmt.Fprintf(out, "the limit per client is %v; the fair client sends %d requests per second\n\n", limit, fairRate)
	fmt.Fprintf(out, "%-14s %-8s %18s %22s %14s\n", "policy", "Redis", "fair: passed", "abusive: passed", "asked Redis")
	var failed error
	for _, p := range policies {
		failed = errors.Join(failed, p.play(ctx, out))
	}
	return failed
}

// play runs both clients, first with Redis and then without.
func (p policy) play(ctx context.Context, out io.Writer) error {
	server, err := miniredis.Run()
	if err != nil {
		return err
	}
	defer server.Close()
	rdb := redis.NewClient(&redis.Options{Addr: server.Addr()})
	defer rdb.Close()
	limiter, err := ratelimit.New(rdb, "flood", ratelimit.Options{OnFailure: p.Policy})
	if err != nil {
		return err
	}
	defer limiter.Close()
	for _, redis := range []string{"up", "away"} {
		if redis == "away" {
			server.Close()
		}
		fair, abusive, err := both(ctx, limiter)
		if err != nil {
			return err
		}
		fmt.Fprintf(out, "%-14s %-8s %11d of %3d %12d of %6d %14d\n", p.name, redis, fair.passed, fair.sent, abusive.passed, abusive.sent, fair.redis+abusive.redis)
		least := 1.0
		if redis == "away" {
			least = p.least
		}
		if float64(fair.passed) < least*float64(fair.sent) {
			return fmt.Errorf("%s, Redis %s: the fair client starves: %d of %d requests passed", p.name, redis, fair.passed, fair.sent)
		}
		if most := 2*fairRate + int(phase.Seconds()*2*fairRate) + 1; abusive.passed > most && abusive.redis+abusive.local > 0 {
			return fmt.Errorf("%s, Redis %s: the abusive client got %d requests through, want at most %d", p.name, redis, abusive.passed, most)
		}
	}
	return nil
}

// tally counts a client's requests by result and source.
type tally struct{ sent, passed, redis, local int }

// both runs the two clients for one phase.
func both(ctx context.Context, limiter *ratelimit.Limiter) (fair, abusive tally, err error) {
	ctx, cancel := context.WithTimeout(ctx, phase)
	defer cancel()
	var all sync.WaitGroup
	var errs [2]error
	client := func(i int, id string, pause time.Duration, t *tally) {
		for tick := time.Now(); ctx.Err() == nil; {
			r, err := limiter.Allow(context.WithoutCancel(ctx), id, limit)
			if err != nil {
				errs[i] = err
				return
			}
			t.sent++
			if r.Allowed {
				t.passed++
			}
			switch r.Source {
			case ratelimit.SourceRedis:
				t.redis++
			case ratelimit.SourceLocal:
				t.local++
			}
			tick = tick.Add(pause)
			select {
			case <-time.After(time.Until(tick)):
			case <-ctx.Done():
			}
		}
	}
	all.Go(func() { client(0, "fair", time.Second/fairRate, &fair) })
	all.Go(func() { client(1, "abusive", 20*time.Microsecond, &abusive) })
	all.Wait()
	return fair, abusive, errors.Join(errs[:]...)
}
