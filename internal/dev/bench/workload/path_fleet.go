package main

import (
	"fmt"
	"time"

	"github.com/redis/go-redis/v9"
	"golang.org/x/sync/errgroup"

	"github.com/go-nearside/nearside/invalidation"
)

// The fleet rows measure the load that many buses put on Redis. All buses run in one process, which uses more
// CPU than Redis.

func fleetRows() (rows []row) {
	for _, n := range []int{10, 100, 1000} {
		busy := fleet{size: n, publishers: min(n, 50)}
		rows = append(rows,
			row{
				name: fmt.Sprint("fleet-", n), about: fmt.Sprintf("%d buses on one Redis, of which %d invalidate", n, busy.publishers), times: 3,
				unit: scaled("% of a Redis core", 100), extra: "delivery p99, ms",
				subjects: []subject{
					{name: "idle", measure: busy.load(0)},
					{name: "100 invalidations/s", measure: busy.load(100)},
					{name: "1000 invalidations/s", measure: busy.load(1000)},
				},
			},
			row{
				name: fmt.Sprint("fleet-start-", n), about: fmt.Sprintf("%d buses start together; time until all are subscribed", n), times: 3, unit: scaled("ms", 1e3), extra: "gaps/bus",
				subjects: []subject{{name: "nearside", measure: fleet{size: n}.start}},
			},
			row{
				name: fmt.Sprint("fleet-limit-", n), times: 3, unit: scaled("invalidations/s", 1), extra: fmt.Sprint("with a p99 under ", promptDelivery), mayBeZero: true,
				about: fmt.Sprintf("the highest rate from %d clients that reaches %d subscribers without a gap, with a p99 under %v", min(n, 16), n, maxDelivery),
				subjects: []subject{
					{name: "buses", measure: fleet{size: n, publishers: min(n, 16)}.limit},
					{name: "mostly sockets", measure: fleet{size: n, publishers: min(n, 16), sockets: max(0, n-50)}.limit},
				},
			})
	}
	return rows
}

// fleet is a number of buses, some of which belong to cache clients that invalidate.
type fleet struct {
	size, publishers int
	sockets          int // the subscribers that only read their connection, which leaves more of the machine to Redis
}

func (f fleet) socketCount(j job) int { return max(0, f.sockets-(f.size-j.size(f.size))) }

// buses opens the buses without a cache client, and waits until all are live.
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
	for range j.size(f.size) - f.publishers - f.socketCount(j) {
		b, err := invalidation.Open(rdb, invalidation.Config{Namespace: j.row, Budget: 5 * time.Second})
		if err != nil {
			close()
			return nil, nil, err
		}
		all = append(all, b)
	}
	err = await(func() error { return allLive(all) })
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

// load measures the CPU time of Redis at a rate of invalidations.
func (f fleet) load(rate int) func(job) (result, error) {
	return func(j job) (m result, err error) {
		t, err := f.open(j)
		if err != nil {
			return m, err
		}
		defer t.close()
		length := time.Duration(2 * j.seconds * float64(time.Second))
		if _, err := t.run(rate, length*3/2); err != nil { // announcements and merging begin after three heartbeats
			return m, err
		}
		r, err := t.run(rate, max(length, 500*time.Millisecond)) // some heartbeats
		return result{value: r.redisCores, extra: r.p99.Seconds() * 1e3}, err
	}
}

// A fleet keeps up while the p99 of its deliveries is below maxDelivery, and is prompt below promptDelivery.
const maxDelivery, promptDelivery = 500 * time.Millisecond, 100 * time.Millisecond

// limit raises the rate until the fleet no longer keeps up. The extra figure is the highest rate at which it was prompt.
func (f fleet) limit(j job) (m result, err error) {
	t, err := f.open(j)
	if err != nil {
		return m, err
	}
	defer t.close()
	length := time.Duration(2 * j.seconds * float64(time.Second))
	if _, err := t.run(100, 2*length); err != nil { // merging begins after three heartbeats
		return m, err
	}
	for _, rate := range []int{200, 400, 700, 1000, 2000, 3000, 4000, 5000, 7000, 10_000, 15_000, 20_000, 30_000, 50_000} {
		r, err := t.run(rate, length)
		keptUp := r.gaps == 0 && r.failed == 0 && r.p99 < maxDelivery
		if err != nil || !keptUp {
			return m, err
		}
		m.value = float64(rate)
		if r.p99 < promptDelivery {
			m.extra = float64(rate)
		}
	}
	return m, nil
}
