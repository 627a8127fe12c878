package main

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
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
)

// serviceResult is the output of one child process. Latencies are in milliseconds.
type serviceResult struct {
	Mean, P99, P999, WriteP99 float64
	Queries                   float64 // per second
	Stale                     float64 // reads
	CPU                       float64 // microseconds per request, including the proxy
}

const serviceHeader = "| row | peer | mean ms | mean ratio [min max] | p99 ms | p99.9 ms | write p99 ms | queries/s | stale reads [min max] | client CPU µs/request |\n" +
	"|---|---|---|---|---|---|---|---|---|---|"

// compareService prints the medians of each peer in one service.
func compareService(addr, row string, names []string, reps int) {
	runs := make([][]serviceResult, len(names))
	for range reps {
		for i, name := range names {
			var r serviceResult
			must(0, json.Unmarshal(must(childCommand(addr, row, name).Output()), &r))
			runs[i] = append(runs[i], r)
		}
	}
	for i, name := range names {
		var columns [8][]float64
		for rep, r := range runs[i] {
			for c, x := range [...]float64{r.Mean, r.Mean / runs[0][rep].Mean, r.P99, r.P999, r.WriteP99, r.Queries, r.Stale, r.CPU} {
				columns[c] = append(columns[c], x)
			}
		}
		mid := func(c int) float64 { return percentile(columns[c], 50) }
		fmt.Printf("| %s | %s | %.2f | %.2f [%.2f %.2f] | %.1f | %.1f | %.1f | %.0f | %.0f [%.0f %.0f] | %.0f |\n", row, name, mid(0),
			mid(1), slices.Min(columns[1]), slices.Max(columns[1]), mid(2), mid(3), mid(4), mid(5), mid(6), slices.Min(columns[6]), slices.Max(columns[6]), mid(7))
	}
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
func (s service) measure(addr string, open func(addr string, capacity int) peer, duration time.Duration) serviceResult {
	must(redis.NewClient(&redis.Options{Addr: addr}).FlushAll(ctx).Result())
	db, distant, fleet := new(database), delayed(addr), make([]peer, s.instances)
	load = db.load
	for i := range fleet {
		fleet[i] = open(distant, capacity)
	}
	if !s.cold {
		warmUp(fleet)
	}
	db.queryTime.Store(int64(s.query))
	db.queries.Store(0)

	var requests sync.WaitGroup
	var stale atomic.Int64
	var mu sync.Mutex
	var reads, writes []float64 // guarded by mu
	r, total := rand.New(rand.NewPCG(1, 1)), int(float64(s.rate)*duration.Seconds())
	defer startProfile()()
	cpu, began := ownCPU(), time.Now()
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
			mu.Lock()
			defer mu.Unlock()
			*latencies = append(*latencies, took.Seconds()*1e3)
		})
	}
	requests.Wait()
	var sum float64
	for _, ms := range reads {
		sum += ms
	}
	return serviceResult{
		Mean: sum / float64(len(reads)), P99: percentile(reads, 99), P999: percentile(reads, 99.9), WriteP99: percentile(writes, 99),
		Queries: float64(db.queries.Load()) / duration.Seconds(), Stale: float64(stale.Load()), CPU: (ownCPU() - cpu) / float64(total) * 1e6,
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
