package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"regexp"
	"strconv"
	"time"

	"github.com/bsm/redislock"
	"github.com/go-redsync/redsync/v4"
	redsyncredis "github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"
	"github.com/redis/rueidis/rueidislock"

	"github.com/go-nearside/nearside/lock"
)

// Each lock operation acquires and releases a lock.

const (
	lockTTL  = 10 * time.Second
	holdTime = 2 * time.Millisecond
)

// lockUser simulates a process. take blocks until it holds the named lock.
type lockUser struct {
	take  func(name string) (release func() error, err error)
	close func()
}

// uncontended acquires one of many free locks.
func uncontended(open func(addr string) (lockUser, error)) func(job) (worker, error) {
	return func(j job) (worker, error) {
		u, err := open(j.addr)
		return worker{close: u.close, op: func(r *rand.Rand) error {
			release, err := u.take(nthKey(r.IntN(1000)))
			if err != nil {
				return err
			}
			return release()
		}}, err
	}
}

// contended has several processes compete for one lock. The extra figure is the script calls per hold.
func contended(processes int, open func(addr string) (lockUser, error)) func(job) (worker, error) {
	return func(j job) (w worker, err error) {
		free := make(chan lockUser, processes)
		var all []lockUser
		rdb := redis.NewClient(&redis.Options{Addr: j.addr})
		w.close = func() {
			rdb.Close()
			for _, u := range all {
				u.close()
			}
		}
		for range processes {
			u, err := open(j.addr)
			if err != nil {
				return w, err
			}
			all = append(all, u)
			free <- u
		}
		w.op = func(*rand.Rand) error {
			u := <-free
			defer func() { free <- u }()
			release, err := u.take("contended")
			if err != nil {
				return err
			}
			time.Sleep(holdTime)
			return release()
		}
		w.count = func() uint64 { return lockCalls(rdb) }
		return w, nil
	}
}

// handOver passes a lock between two processes, and measures how long it stays free.
func handOver(open func(addr string) (lockUser, error)) func(job) (result, error) {
	return func(j job) (m result, err error) {
		var users [2]lockUser
		for i := range users {
			if users[i], err = open(j.addr); err != nil {
				return m, err
			}
			defer users[i].close()
		}
		type taken struct {
			release func() error
			err     error
			at      time.Time
		}
		release, err := users[0].take("handed over")
		if err != nil {
			return m, err
		}
		var free time.Duration
		n := 0
		for end := time.Now().Add(time.Duration(j.seconds * float64(time.Second))); time.Now().Before(end); n++ {
			next := make(chan taken, 1)
			go func() {
				release, err := users[(n+1)%2].take("handed over")
				next <- taken{release, err, time.Now()}
			}()
			time.Sleep(3*time.Millisecond + rand.N(time.Millisecond)) // let it start waiting
			began := time.Now()
			if err := release(); err != nil {
				return m, err
			}
			t := <-next
			if t.err != nil {
				return m, t.err
			}
			free += t.at.Sub(began)
			release = t.release
		}
		return result{value: free.Seconds() / float64(n)}, release()
	}
}

var callsOf = regexp.MustCompile(`cmdstat_(?:evalsha|eval):calls=(\d+)`)

// lockCalls counts the scripts that the server has run.
func lockCalls(rdb *redis.Client) (n uint64) {
	for _, found := range callsOf.FindAllStringSubmatch(rdb.Info(context.Background(), "commandstats").Val(), -1) {
		calls, _ := strconv.ParseUint(found[1], 10, 64) // the pattern matches only digits
		n += calls
	}
	return n
}

var deleteOwn = redis.NewScript(`if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0`)

// lockByHand is the usual hand-written lock: SET NX, polled every millisecond, and a delete script.
func lockByHand(addr string) (lockUser, error) {
	rdb, ctx := dial(addr), context.Background()
	return lockUser{close: func() { rdb.Close() }, take: func(name string) (func() error, error) {
		owner := strconv.FormatUint(rand.Uint64(), 36)
		for {
			ok, err := rdb.SetNX(ctx, "hand:"+name, owner, lockTTL).Result()
			if err != nil {
				return nil, err
			}
			if ok {
				return func() error {
					n, err := deleteOwn.Run(ctx, rdb, []string{"hand:" + name}, owner).Int()
					if err == nil && n != 1 {
						err = errors.New("the lock was not ours")
					}
					return err
				}, nil
			}
			time.Sleep(time.Millisecond)
		}
	}}, nil
}

func lockByNearside(addr string) (lockUser, error) {
	rdb, ctx := dial(addr), context.Background()
	l, err := lock.New(rdb, lock.Options{TTL: lockTTL, Budget: 5 * time.Second})
	return lockUser{
		take: func(name string) (func() error, error) {
			lease, err := l.Acquire(ctx, name)
			return func() error { return lease.Release(ctx) }, err
		},
		close: func() { l.Close(); rdb.Close() },
	}, err
}

func lockByRedsync(addr string) (lockUser, error) {
	rdb := dial(addr)
	rs := redsync.New(redsyncredis.NewPool(rdb))
	return lockUser{close: func() { rdb.Close() }, take: func(name string) (func() error, error) {
		m := rs.NewMutex("redsync:"+name, redsync.WithExpiry(lockTTL), redsync.WithTries(1000))
		return func() error { _, err := m.Unlock(); return err }, m.Lock()
	}}, nil
}

func lockByRedislock(addr string) (lockUser, error) {
	rdb, ctx := dial(addr), context.Background()
	client := redislock.New(rdb)
	return lockUser{close: func() { rdb.Close() }, take: func(name string) (func() error, error) {
		l, err := client.Obtain(ctx, "redislock:"+name, lockTTL, &redislock.Options{RetryStrategy: redislock.LinearBackoff(time.Millisecond)})
		return func() error { return l.Release(ctx) }, err
	}}, nil
}

func lockByRueidis(addr string) (lockUser, error) {
	l, err := rueidislock.NewLocker(rueidislock.LockerOption{
		ClientOption: rueidis.ClientOption{InitAddress: []string{addr}}, KeyMajority: 1, KeyValidity: lockTTL, NoLoopTracking: true,
	})
	if err != nil {
		return lockUser{}, err
	}
	return lockUser{close: l.Close, take: func(name string) (func() error, error) {
		for { // its waiters do not poll, so a missed notification would block the run indefinitely
			ctx, cancel := context.WithCancel(context.Background())
			timeout := time.AfterFunc(time.Second, cancel)
			_, release, err := l.WithContext(ctx, name)
			if timeout.Stop() || err == nil {
				return func() error { defer cancel(); release(); return nil }, err
			}
		}
	}}, nil
}

func freeLockRow(name, where string, on topology) row {
	return row{
		name: name, about: "acquire and release an uncontended lock " + where + "; callers: 1",
		unit:      callsPerSecond,
		reference: subject{name: "SET NX, EVALSHA", measure: on(1, uncontended(lockByHand))},
		subjects: []subject{
			{name: "nearside", measure: on(1, uncontended(lockByNearside))},
			optional("redsync", on(1, uncontended(lockByRedsync))),
			optional("redislock", on(1, uncontended(lockByRedislock))),
			optional("rueidislock", on(1, uncontended(lockByRueidis))),
		},
	}
}

func lockRows() []row {
	rows := []row{freeLockRow("lock", "on loopback", standalone), freeLockRow("lock-distant", "behind the proxy", distant), {
		name: "lock-handover", about: "one process releases a lock that another is waiting for",
		unit:      scaled("µs/handover", 1e6),
		reference: subject{name: "poll every millisecond", measure: handOver(lockByHand)},
		subjects: []subject{
			{name: "nearside", measure: handOver(lockByNearside)},
			optional("redislock", handOver(lockByRedislock)),
			optional("rueidislock", handOver(lockByRueidis)),
		},
	}}
	for _, processes := range []int{2, 8, 32} { // without rueidislock, which can hang here
		rows = append(rows, row{
			name: fmt.Sprint("lock-", processes), about: fmt.Sprintf("processes contend for one lock and hold it for 2 ms; processes: %d", processes),
			unit: scaled("ms/hold", 1e3), extra: "scripts/hold",
			reference: subject{name: "poll every millisecond", measure: driven(processes, contended(processes, lockByHand))},
			subjects: []subject{
				{name: "nearside", measure: driven(processes, contended(processes, lockByNearside))},
				optional("redislock", driven(processes, contended(processes, lockByRedislock))),
			},
		})
	}
	return rows
}
