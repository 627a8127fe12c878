package main

import (
	"cmp"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// timeout bounds the waits during setup.
const timeout = 20 * time.Second

// A result is the outcome of a job.
type result struct {
	value         float64 // converted by the row's unit; times are in seconds
	cpu, redisCPU float64 // seconds per operation; 0 unless measured by [driven]
	allocs        float64 // per operation
	extra         float64 // see row.extra
}

// worker is an initialized subject. Only op is required.
type worker struct {
	op     func(r *rand.Rand) error // runs one operation and checks its result
	settle func() error             // waits for background work, which counts toward the cost
	count  func() uint64            // the counter for row.extra
	close  func()
}

// driven measures callers that work in a loop, after a warm-up.
func driven(callers int, open func(job) (worker, error)) func(job) (result, error) {
	return func(j job) (m result, err error) {
		w, err := open(j)
		if err != nil {
			return m, err
		}
		if w.close != nil {
			defer w.close()
		}
		length := time.Duration(j.seconds * float64(time.Second))
		if _, err := w.drive(callers, length/5); err != nil {
			return m, err
		}
		admin := dial(j.addr)
		defer admin.Close()
		runtime.GC()
		server := redisCPU(admin)
		before := w.now()
		ops, err := w.drive(callers, length)
		if err != nil {
			return m, err
		}
		after, n := w.now(), float64(ops)
		return result{
			value:    after.at.Sub(before.at).Seconds() / n,
			cpu:      (after.cpu - before.cpu) / n,
			redisCPU: (redisCPU(admin) - server) / n,
			allocs:   float64(after.mallocs-before.mallocs) / n,
			extra:    float64(after.count-before.count) / n,
		}, nil
	}
}

// drive runs the callers for a duration, and returns the number of operations. Each does at least one.
func (w worker) drive(callers int, length time.Duration) (int, error) {
	var (
		stop  atomic.Bool
		done  atomic.Int64
		mu    sync.Mutex // guards first
		first error
		wg    sync.WaitGroup
	)
	timer := time.AfterFunc(length, func() { stop.Store(true) })
	defer timer.Stop()
	for range callers {
		wg.Go(func() {
			r := rand.New(rand.NewPCG(rand.Uint64(), rand.Uint64()))
			n := 0
			for n == 0 || !stop.Load() {
				if err := w.op(r); err != nil {
					stop.Store(true)
					mu.Lock()
					first = err
					mu.Unlock()
					return
				}
				n++
			}
			done.Add(int64(n))
		})
	}
	wg.Wait()
	if first == nil && w.settle != nil {
		first = w.settle()
	}
	return int(done.Load()), first
}

// reading is a snapshot of this process's clocks and counters.
type reading struct {
	at             time.Time
	cpu            float64
	mallocs, count uint64
}

func (w worker) now() (r reading) {
	var mem runtime.MemStats
	runtime.ReadMemStats(&mem)
	r.mallocs = mem.Mallocs
	if w.count != nil {
		r.count = w.count()
	}
	r.cpu = ownCPU()
	r.at = time.Now()
	return r
}

func dial(addr string) *redis.Client { return redis.NewClient(&redis.Options{Addr: addr}) }

// await polls check until it succeeds. On timeout, it returns the last error.
func await(check func() error) (err error) {
	redistest.Within(timeout, func() bool { err = check(); return err == nil })
	return err
}

// percentile sorts xs, and returns the value that p percent of them precede.
func percentile[T cmp.Ordered](xs []T, p float64) T {
	slices.Sort(xs)
	return xs[int(float64(len(xs)-1)*p/100)]
}
