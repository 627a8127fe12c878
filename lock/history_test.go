package lock_test

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/lock"
)

// round records concurrent calls on one lock and one job.
type round struct {
	t    *testing.T
	name string

	mu        sync.Mutex
	holders   map[uint64]*lock.Lease // by fence; never removed, so that a repeated fence is noticed
	highest   uint64
	displaced map[uint64]bool // leases that were still valid when a later one was granted
	runs      map[string]int
}

// work returns the critical section for a call that is about to start.
func (r *round) work(hold time.Duration) func(context.Context, *lock.Lease) error {
	r.mu.Lock()
	floor := r.highest
	r.mu.Unlock()
	return func(_ context.Context, lease *lock.Lease) error {
		defer time.Sleep(hold)
		r.mu.Lock()
		defer r.mu.Unlock()
		fence := lease.Fence()
		if fence <= floor || r.holders[fence] != nil {
			r.t.Errorf("%s: fence %d after %d", r.name, fence, floor)
		}
		for other, holder := range r.holders {
			if holder.Err() == nil && lease.Err() == nil {
				r.displaced[min(fence, other)] = true
			}
		}
		r.holders[fence], r.highest = lease, max(r.highest, fence)
		return nil
	}
}

func (r *round) ran(job string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.runs[job]++
	return nil
}

// call makes one public call. Any error is a permitted outcome under faults.
func (r *round) call(ctx context.Context, l *lock.Locker, kind int, hold time.Duration) {
	work := r.work(hold)
	use := func(lease *lock.Lease, err error) {
		if err == nil {
			work(ctx, lease)
			lease.Release(ctx)
		}
	}
	job, period := r.name+" job", lock.Period{Key: "p"}
	run := func(context.Context, *lock.Lease, lock.Period) error { return r.ran("OncePer") }
	switch kind {
	case 0:
		use(l.Acquire(ctx, r.name))
	case 1:
		use(l.TryAcquire(ctx, r.name))
	case 2:
		use(l.AcquireTTL(ctx, r.name, l.Options().TTL))
	case 3:
		use(l.TryAcquireTTL(ctx, r.name, l.Options().TTL))
	case 4:
		l.Look(ctx, r.name)
		l.Do(ctx, r.name, work)
	case 5:
		flight, _ := lock.NewFlight[int](l)
		if got, err := flight.Do(r.t.Context(), r.name, func(context.Context) (int, error) { return 7, nil }); got != 7 || err != nil {
			r.t.Errorf("Flight.Do = %d, %v", got, err)
		}
	case 6:
		l.Once(ctx, job, time.Hour, func(context.Context, *lock.Lease) error { return r.ran("Once") })
	case 7:
		l.ResetCompletion(ctx, job, lock.Period{Key: "another"})
		l.OncePer(ctx, job, period, run)
	case 8:
		l.TryOncePer(ctx, job, period, run)
		done, _ := l.Completed(ctx, job, period)
		r.mu.Lock()
		defer r.mu.Unlock()
		if done && r.runs["OncePer"] == 0 {
			r.t.Errorf("%s is complete without a run", job)
		}
	}
}

// The calls up to redlockCalls are those that Redlock supports.
const redlockCalls, allCalls = 5, 9

// heldLocks lists the locks on a server.
func heldLocks(t *testing.T, server *redistest.Server) []string {
	held, err := server.Admin().Eval(t.Context(), `
		local held = {}
		for _, key in ipairs(redis.call('KEYS', '*')) do
			local state = string.match(redis.call('GET', key), '%a+$')
			if state == 'held' or state == 'awaited' then held[#held + 1] = key end
		end
		return held`, nil).StringSlice()
	mustNil(t, err)
	return held
}

// TestHistory_MeetsGuarantees_Long checks mutual exclusion, rising fences, one run per period and the absence
// of orphaned locks while commands are delayed, dropped, duplicated and reordered.
func TestHistory_MeetsGuarantees_Long(t *testing.T) {
	redistest.Slow(t)
	t.Run("single", func(t *testing.T) {
		t.Parallel()
		playHistory(t, []*redistest.Server{redistest.Start(t)}, time.Minute)
	})
	t.Run("redlock", func(t *testing.T) { // the TTL is too short to reveal orphans, because the servers must be older
		t.Parallel()
		playHistory(t, startServers(t, 3, 2*time.Second).nodes, 2*time.Second)
	})
}

func playHistory(t *testing.T, servers []*redistest.Server, ttl time.Duration) {
	seed, rounds := redistest.ChaosRun(t)
	random := rand.New(rand.NewPCG(seed, 1))
	var faults []*redistest.Chaos
	var clients []redis.UniversalClient
	for i, server := range servers {
		faults, clients = append(faults, server.Chaos(t, seed+uint64(i))), append(clients, server.Client(t))
		clients[i].AddHook(faults[i])
	}
	single, kinds := len(servers) == 1, redlockCalls
	open := lock.NewRedlock
	if single {
		kinds, open = allCalls, func(c []redis.UniversalClient, o lock.Options) (*lock.Locker, error) { return lock.New(c[0], o) }
	}
	lockers := make([]*lock.Locker, 12)
	for i := range lockers {
		l, err := open(clients, lock.Options{TTL: ttl, RenewEvery: 10 * time.Millisecond, Logger: slog.New(slog.DiscardHandler)})
		mustNil(t, err)
		defer l.Close()
		lockers[i] = l
	}
	upTo := func(ms int) time.Duration { return time.Duration(random.IntN(ms*1000)) * time.Microsecond }
	leases, runs := 0, 0
	for n := 0; n < rounds && !t.Failed(); n++ {
		r := &round{t: t, name: fmt.Sprint("round ", n), holders: map[uint64]*lock.Lease{}, displaced: map[uint64]bool{}, runs: map[string]int{}}
		var calls sync.WaitGroup
		for _, l := range lockers {
			ctx, kind, hold := withTimeout(t, upTo(100)), random.IntN(kinds), upTo(30)
			calls.Go(func() { r.call(ctx, l, kind, hold) })
		}
		frees := 0
		if single && random.IntN(2) == 0 {
			time.Sleep(upTo(10))
			lockers[0].Free(t.Context(), r.name)
			frees++
		}
		calls.Wait()
		if len(r.displaced) > frees {
			t.Errorf("%s: %d holders were displaced by %d calls of Free", r.name, len(r.displaced), frees)
		}
		for job, n := range r.runs {
			if runs += n; n > 1 {
				t.Errorf("%s: %s ran %d times", r.name, job, n)
			}
		}
		leases += len(r.holders)
		if single && (n%20 == 19 || n == rounds-1) {
			faults[0].Drain()
			if !redistest.Within(20*time.Second, func() bool { return len(heldLocks(t, servers[0])) == 0 }) {
				t.Errorf("orphaned locks: %q", heldLocks(t, servers[0]))
			}
		}
	}
	if t.Logf("%d leases and %d job runs", leases, runs); leases == 0 || single && runs == 0 {
		t.Error("the history is empty")
	}
}
