package main

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// A service is a fleet that receives requests at a fixed rate, whether or not it keeps up.
type service struct {
	instances int
	rate      int           // requests per second, for the whole fleet
	writes    float64       // share of requests that update a row, which is chosen like that of a read
	query     time.Duration // one query in a hundred takes 25 times as long
	cold      bool          // Redis and the local tiers start empty
}

var services = map[string]service{
	"steady":     {instances: 4, rate: 10_000, writes: 0.02, query: 2 * time.Millisecond},
	"hot-writes": {instances: 4, rate: 10_000, writes: 0.10, query: 5 * time.Millisecond},
	"cold-start": {instances: 8, rate: 5_000, writes: 0.02, query: 5 * time.Millisecond, cold: true},
}

const (
	serviceTime = 4 * time.Second
	// staleAfter is how long after an invalidation has returned a read may still miss its write.
	staleAfter = 100 * time.Millisecond
	// A read is slow at the start if it arrives within startTime and takes longer than slowRead.
	startTime = 200 * time.Millisecond
	slowRead  = 20 * time.Millisecond
)

// serviceResult is the output of one child process. Latencies are in milliseconds.
type serviceResult struct {
	Mean, P99, P999, P9995, WriteP99 float64
	SlowAtStart                      float64 // reads
	Queries                          float64 // per second
	Stale                            float64 // reads
	CPU                              float64 // microseconds per request
	Packets                          float64 // per request
	Dials                            float64
}

const serviceHeader = "| row | peer | mean ms | mean ratio [min max] | p99 ms [min max] | p99.9 ms | p99.95 ms | write p99 ms | slow reads at the start | " +
	"queries/s | stale reads [min max] | client CPU µs/request [min max] | packets to Redis/request | dials |\n" +
	"|---|---|---|---|---|---|---|---|---|---|---|---|---|---|"

// compareService prints the medians of each peer in one service. The peers reach the Redis at addr through the proxy.
func compareService(addr, proxy, row string, names []string, reps int) {
	runs := make([][]serviceResult, len(names))
	for range reps {
		for i, name := range names {
			var r serviceResult
			must(0, json.Unmarshal(must(childCommand(addr, row, name, "-proxy", proxy).Output()), &r))
			runs[i] = append(runs[i], r)
		}
	}
	for i, name := range names {
		var figures [][]figure
		for rep, r := range runs[i] {
			figures = append(figures, []figure{
				{r.Mean, 2, false}, {r.Mean / runs[0][rep].Mean, 2, true}, {r.P99, 1, true}, {r.P999, 0, false}, {r.P9995, 0, false},
				{r.WriteP99, 1, false}, {r.SlowAtStart, 0, false}, {r.Queries, 0, false}, {r.Stale, 0, true}, {r.CPU, 0, true},
				{r.Packets, 2, false}, {r.Dials, 0, false},
			})
		}
		fmt.Printf("| %s | %s | %s |\n", row, name, strings.Join(medians(figures), " | "))
	}
}

// A figure is one cell of a table, from one run.
type figure struct {
	value     float64
	decimals  int
	withRange bool
}

// medians formats each column of the given runs.
func medians(runs [][]figure) (cells []string) {
	for column, f := range runs[0] {
		var values []float64
		for _, run := range runs {
			values = append(values, run[column].value)
		}
		cell := fmt.Sprintf("%.*f", f.decimals, percentile(values, 50))
		if f.withRange {
			cell += fmt.Sprintf(" [%.*f %.*f]", f.decimals, slices.Min(values), f.decimals, slices.Max(values))
		}
		cells = append(cells, cell)
	}
	return cells
}

// database holds a version of each row, which it returns as the stock.
type database struct {
	committed [rowCount]atomic.Int64
	overdue   [rowCount]atomic.Int64 // the version that was invalidated more than staleAfter ago
	queries   atomic.Int64
	queryTime atomic.Int64 // 0 during the warm-up
}

func (db *database) load(id int64) Product {
	p, took := product(id), time.Duration(db.queryTime.Load())
	p.Stock = int(db.committed[id].Load())
	if db.queries.Add(1)%100 == 0 {
		took *= 25
	}
	time.Sleep(took)
	return p
}

// write commits a new version of a row and invalidates it.
func (db *database) write(p peer, id int64) {
	version := db.committed[id].Add(1)
	p.invalidate(id)
	time.AfterFunc(staleAfter, func() { db.overdue[id].Store(max(version, db.overdue[id].Load())) })
}

// measure runs the service for a duration. It replaces load.
func (s service) measure(addr, proxy string, open func(addr string, capacity int) peer, duration time.Duration) serviceResult {
	admin := dial(addr)
	defer admin.Close()
	must(admin.FlushAll(ctx).Result())
	db, fleet := new(database), make([]peer, s.instances)
	load = db.load
	for i := range fleet {
		fleet[i] = open(proxy, capacity)
	}
	if !s.cold {
		warmUp(fleet)
	}
	db.queryTime.Store(int64(s.query))
	db.queries.Store(0)

	var requests sync.WaitGroup
	var stale, slowAtStart atomic.Int64
	var mu sync.Mutex
	var reads, writes []float64 // guarded by mu
	r, total := rand.New(rand.NewPCG(1, 1)), int(float64(s.rate)*duration.Seconds())
	defer startProfile()()
	before, began := usageOf(admin), time.Now()
	for i := range total {
		time.Sleep(time.Until(began.Add(time.Duration(i) * time.Second / time.Duration(s.rate))))
		p, id, write, arrived := fleet[r.IntN(len(fleet))], scenario{}.pick(r), r.Float64() < s.writes, time.Now()
		requests.Go(func() {
			latencies := &reads
			if write {
				db.write(p, id)
				latencies = &writes
			} else if least := db.overdue[id].Load(); int64(p.get(id).Stock) < least {
				stale.Add(1)
			}
			took := time.Since(arrived)
			if !write && took > slowRead && arrived.Sub(began) < startTime {
				slowAtStart.Add(1)
			}
			mu.Lock()
			defer mu.Unlock()
			*latencies = append(*latencies, took.Seconds()*1e3)
		})
	}
	requests.Wait()
	used := usageOf(admin).since(before)
	var sum float64
	for _, ms := range reads {
		sum += ms
	}
	return serviceResult{
		Mean: sum / float64(len(reads)), P99: percentile(reads, 99), P999: percentile(reads, 99.9), P9995: percentile(reads, 99.95),
		WriteP99: percentile(writes, 99), SlowAtStart: float64(slowAtStart.Load()), Queries: float64(db.queries.Load()) / duration.Seconds(), Stale: float64(stale.Load()),
		CPU: used.cpu / float64(total) * 1e6, Packets: used.packets / float64(total), Dials: used.dials,
	}
}

// warmUp stores every row in Redis, and popular ones in the local tiers.
func warmUp(fleet []peer) {
	const callers = 64
	var wg sync.WaitGroup
	for first := range int64(callers) {
		wg.Go(func() {
			p, r := fleet[int(first)%len(fleet)], rand.New(rand.NewPCG(uint64(first), 0))
			for id := first; id < rowCount; id += callers {
				p.get(id)
				p.get(scenario{}.pick(r))
			}
		})
	}
	wg.Wait()
}
