package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
	"golang.org/x/sync/errgroup"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/invalidation"
)

// The fleet rows measure the load that many buses put on Redis. All buses run in one process, which uses more
// CPU than Redis.

func fleetRows() (rows []row) {
	for _, n := range []int{10, 100, 1000} {
		rate := min(1000, 100_000/n) // messages per second; two cores sustain about 100,000 deliveries
		rows = append(rows,
			row{
				name: fmt.Sprint("fleet-", n), about: fmt.Sprintf("%d buses on one Redis", n), times: 3, unit: scaled("% of a Redis core", 100), extra: "KB/s",
				subjects: []subject{
					{name: "idle", measure: fleet{size: n}.load},
					{name: fmt.Sprint(rate, " messages/s"), measure: fleet{size: n, rate: rate}.load},
				},
			},
			row{
				name: fmt.Sprint("fleet-start-", n), about: fmt.Sprintf("%d buses start together; time until all are subscribed", n), times: 3, unit: scaled("ms", 1e3), extra: "gaps/bus",
				subjects: []subject{{name: "nearside", measure: fleet{size: n}.start}},
			})
	}
	for _, publishers := range []int{1, 16} {
		rows = append(rows, row{
			name: fmt.Sprint("fleet-limit-", publishers), about: fmt.Sprintf("Invalidate with 1000 subscribed buses; 64 callers in %d clients", publishers), times: 3, unit: callsPerSecond,
			extra: "gaps/op", subjects: []subject{{name: "nearside", measure: driven(64, fleet{size: 1000}.invalidate(publishers))}},
		})
	}
	return rows
}

// fleet is a number of buses, and their total messages per second.
type fleet struct{ size, rate int }

// buses opens the buses and waits until all are live.
func (f fleet) buses(j job) (all []*invalidation.Bus, close func(), err error) {
	rdb := redis.NewClient(&redis.Options{Addr: j.addr, PoolSize: 50})
	close = func() {
		var closing errgroup.Group
		closing.SetLimit(50)
		for _, b := range all {
			closing.Go(b.Close)
		}
		_ = closing.Wait()
		rdb.Close()
	}
	for range j.size(f.size) {
		b, err := invalidation.Open(rdb, invalidation.Config{Namespace: j.row, Budget: 5 * time.Second})
		if err != nil {
			close()
			return nil, nil, err
		}
		all = append(all, b)
	}
	err = await(func() error {
		for _, b := range all {
			if !b.Live() {
				return errors.New("a bus did not connect")
			}
		}
		return nil
	})
	if err != nil {
		close()
	}
	return all, close, err
}

func (f fleet) start(j job) (m result, err error) {
	began := time.Now()
	all, close, err := f.buses(j)
	if err != nil {
		return m, err
	}
	defer close()
	m.value = time.Since(began).Seconds()
	for _, b := range all {
		for _, n := range b.Health().Gaps {
			m.extra += float64(n) / float64(len(all))
		}
	}
	return m, nil
}

// load measures the CPU time and output of Redis.
func (f fleet) load(j job) (m result, err error) {
	all, close, err := f.buses(j)
	if err != nil {
		return m, err
	}
	defer close()
	admin := redis.NewClient(&redis.Options{Addr: j.addr})
	defer admin.Close()
	before, err := spentBy(admin)
	if err != nil {
		return m, err
	}
	began, sent := time.Now(), 0
	length := max(time.Duration(j.seconds*float64(time.Second)), 500*time.Millisecond) // some heartbeats
	ticker := time.NewTicker(time.Millisecond)
	defer ticker.Stop()
	for range ticker.C {
		passed := time.Since(began)
		for ; sent < int(passed.Seconds()*float64(f.rate)) && time.Since(began) < length; sent++ {
			if err := all[sent%len(all)].Publish(context.Background(), "fleet", "a key of twenty bytes"); err != nil {
				return m, err
			}
		}
		if passed >= length {
			break
		}
	}
	after, err := spentBy(admin)
	passed := time.Since(began).Seconds()
	m.value, m.extra = (after.cpu-before.cpu)/passed, (after.out-before.out)/1000/passed
	return m, err
}

// spent is a server's cumulative CPU seconds and bytes sent.
type spent struct{ cpu, out float64 }

func spentBy(rdb *redis.Client) (s spent, err error) {
	info := rdb.InfoMap(context.Background(), "cpu", "stats")
	number := func(section, name string) (n float64) {
		n, failed := strconv.ParseFloat(info.Item(section, name), 64)
		err = errors.Join(err, failed)
		return n
	}
	s.cpu = number("CPU", "used_cpu_user_main_thread") + number("CPU", "used_cpu_sys_main_thread")
	s.out = number("Stats", "total_net_output_bytes")
	return s, errors.Join(info.Err(), err)
}

// invalidate waits for each invalidation to be confirmed, and at the end for every bus to catch up.
func (f fleet) invalidate(publishers int) func(job) (worker, error) {
	return func(j job) (w worker, err error) {
		buses, closeBuses, err := f.buses(j)
		if err != nil {
			return w, err
		}
		caches := make([]*cache.Cache[int, int], publishers)
		for i := range caches { // closed when this process exits
			client, err := cache.Open(dial(j.addr), cache.Config{Namespace: j.row, WriteBudget: timeout})
			if err == nil {
				caches[i], err = cache.New[int, int](client, "fleet", nil, noLocal)
			}
			if err != nil {
				return w, err
			}
		}
		w.close = closeBuses
		w.op = func(r *rand.Rand) error {
			return caches[r.IntN(publishers)].Invalidate(context.Background(), r.IntN(50_000))
		}
		w.settle = func() error {
			var delivered sync.WaitGroup
			for _, b := range buses {
				delivered.Add(1)
				done := sync.OnceFunc(delivered.Done)
				defer b.Subscribe("end", invalidation.Handler{Inline: true, All: done, Gap: func(string) { done() }})()
			}
			err := caches[0].Client().Bus().PublishAll(context.Background(), "end")
			if err == nil {
				delivered.Wait()
			}
			return err
		}
		w.count = func() (gaps uint64) {
			for _, b := range buses {
				for _, n := range b.Health().Gaps {
					gaps += n
				}
			}
			return gaps
		}
		return w, nil
	}
}
