package main

import (
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/invalidation"
)

// traffic is a running fleet. The key of each invalidation is the time at which it was due, so a delivery time includes any
// wait in the publisher.
type traffic struct {
	admin  *redis.Client
	caches []*cache.Cache[int64, int]
	buses  []*invalidation.Bus // including those of the caches
	opened time.Time
	close  func()

	mu     sync.Mutex
	delays []time.Duration // guarded by mu; from every tenth of the fleet
}

// open starts the fleet. Each bus has a handler for the invalidations.
func (f fleet) open(j job) (*traffic, error) {
	buses, closeBuses, err := f.buses(j)
	if err != nil {
		return nil, err
	}
	t := &traffic{admin: dial(j.addr), buses: buses, opened: time.Now(), close: closeBuses}
	for range f.publishers { // closed when this process exits
		client, err := cache.Open(dial(j.addr), cache.Config{Namespace: j.row, WriteBudget: timeout})
		if err != nil {
			return nil, err
		}
		c, err := cache.New[int64, int](client, "fleet", nil, noLocal)
		if err != nil {
			return nil, err
		}
		t.caches = append(t.caches, c)
		t.buses = append(t.buses, client.Bus())
	}

	for i, b := range t.buses {
		receive := func([]string) {}
		if i%(len(t.buses)/10) == 0 {
			receive = t.recordDelays
		}
		b.Subscribe("fleet", invalidation.Handler{Inline: true, Keys: receive})
	}
	if err := await(func() error { return allLive(t.buses) }); err != nil {
		return nil, err
	}
	return t, t.addSockets(j, f.socketCount(j))
}

// addSockets subscribes connections to the channels that the buses share, until the process exits.
func (t *traffic) addSockets(j job, n int) error {
	var shared []string
	for channel, subscribers := range t.admin.PubSubNumSub(ctx, t.admin.PubSubChannels(ctx, j.row+":*").Val()...).Val() {
		if subscribers > 1 {
			shared = append(shared, channel)
		}
	}
	for range n {
		conn, err := net.Dial("tcp", j.addr)
		if err != nil {
			return err
		}
		if _, err := fmt.Fprintf(conn, "SUBSCRIBE %s\r\n", strings.Join(shared, " ")); err != nil {
			return err
		}
		go io.Copy(io.Discard, conn)
	}
	return nil
}

func allLive(buses []*invalidation.Bus) error {
	for _, b := range buses {
		if !b.Live() {
			return errors.New("a bus did not connect")
		}
	}
	return nil
}

func (t *traffic) recordDelays(keys []string) {
	now := time.Since(t.opened)
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, key := range keys {
		t.delays = append(t.delays, now-time.Duration(must(strconv.ParseInt(key, 10, 64))))
	}
}

// trafficResult describes one period at a fixed rate.
type trafficResult struct {
	redisCores   float64
	p99          time.Duration // of the deliveries
	gaps, failed uint64
}

// run invalidates at a rate, whether or not the fleet keeps up, and waits until every bus has caught up.
func (t *traffic) run(rate int, length time.Duration) (r trafficResult, err error) {
	gaps := t.gaps()
	before, err := mainThreadCPU(t.admin)
	if err != nil {
		return r, err
	}

	var calls sync.WaitGroup
	var failed atomic.Uint64
	began := time.Now()
	for i := range int(float64(rate) * length.Seconds()) {
		due := began.Add(time.Duration(i) * time.Second / time.Duration(rate))
		time.Sleep(time.Until(due))
		calls.Go(func() {
			if err := t.caches[i%len(t.caches)].Invalidate(ctx, int64(due.Sub(t.opened))); err != nil {
				failed.Add(1)
			}
		})
	}
	calls.Wait()
	time.Sleep(time.Until(began.Add(length)))

	after, err := mainThreadCPU(t.admin)
	r.redisCores = (after - before) / time.Since(began).Seconds()
	err = errors.Join(err, t.catchUp())
	r.gaps = t.gaps() - gaps
	r.failed = failed.Load()

	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.delays) > 0 {
		r.p99 = percentile(t.delays, 99)
	}
	t.delays = nil
	return r, err
}

// catchUp waits until every bus has received the messages so far, or has had a gap.
func (t *traffic) catchUp() error {
	sender := t.caches[0].Client().Bus()
	var delivered sync.WaitGroup
	for _, b := range t.buses {
		if b != sender {
			delivered.Add(1)
			done := sync.OnceFunc(delivered.Done)
			defer b.Subscribe("end", invalidation.Handler{Inline: true, All: done, Gap: func(string) { done() }})()
		}
	}
	if err := sender.PublishAll(ctx, "end"); err != nil {
		return err
	}
	delivered.Wait()
	return nil
}

func (t *traffic) gaps() (gaps uint64) {
	for _, b := range t.buses {
		for _, n := range b.Health().Gaps {
			gaps += n
		}
	}
	return gaps
}

// mainThreadCPU returns the seconds that the main thread of a server has run.
func mainThreadCPU(rdb *redis.Client) (seconds float64, err error) {
	info := rdb.InfoMap(ctx, "cpu")
	for _, name := range []string{"used_cpu_user_main_thread", "used_cpu_sys_main_thread"} {
		n, err := strconv.ParseFloat(info.Item("CPU", name), 64)
		if err != nil {
			return 0, fmt.Errorf("%s: %w", name, errors.Join(info.Err(), err))
		}
		seconds += n
	}
	return seconds, nil
}
