package faults

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// limitedDB is a database that rejects loads beyond a concurrency limit.
type limitedDB struct {
	capacity int64
	takes    time.Duration // per load

	running, most, refused atomic.Int64

	mu         sync.Mutex
	byKey      map[string]int // guarded by mu; running loads by key
	duplicates int            // guarded by mu; loads that overlapped another load of the same key
}

var errTooMany = errors.New("too many connections")

func (s *limitedDB) load(ctx context.Context, key string) (string, error) {
	defer s.running.Add(-1)
	n := s.running.Add(1)
	for most := s.most.Load(); n > most && !s.most.CompareAndSwap(most, n); most = s.most.Load() {
	}
	if n > s.capacity {
		s.refused.Add(1)
		return "", errTooMany
	}
	s.enter(key, 1)
	defer s.enter(key, -1)
	select {
	case <-time.After(s.takes):
		return "row of " + key, nil
	case <-ctx.Done():
		return "", ctx.Err()
	}
}

func (s *limitedDB) enter(key string, n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byKey == nil {
		s.byKey = map[string]int{}
	}
	if s.byKey[key] += n; n > 0 && s.byKey[key] > 1 {
		s.duplicates++
	}
}

// takeDuplicates returns and resets the number of overlapping loads of one key.
func (s *limitedDB) takeDuplicates() (n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	n, s.duplicates = s.duplicates, 0
	return n
}

// traffic generates open-loop reads at a fixed rate.
type traffic struct {
	asked, failed atomic.Int64
	first         atomic.Pointer[error]
	stop          func()
}

func startTraffic(rate int, instances []*Instance, key func() string) *traffic {
	tr := new(traffic)
	end := make(chan struct{})
	var all sync.WaitGroup
	all.Go(func() {
		ticker := time.NewTicker(time.Second / time.Duration(rate))
		defer ticker.Stop()
		for n := 0; ; n++ {
			select {
			case <-end:
				return
			case <-ticker.C:
			}
			all.Go(func() {
				k := key()
				tr.asked.Add(1)
				v, err := instances[n%len(instances)].Get(context.Background(), k)
				if err == nil && v != "row of "+k {
					err = fmt.Errorf("%s is %q", k, v)
				}
				if err != nil {
					tr.failed.Add(1)
					tr.first.CompareAndSwap(nil, &err)
				}
			})
		}
	})
	tr.stop = sync.OnceFunc(func() { close(end); all.Wait() })
	return tr
}

// hotKey returns one of 100 hot keys 90% of the time, and otherwise one of 900 others.
func hotKey() string {
	if rand.N(10) > 0 {
		return fmt.Sprint("hot-", rand.N(100))
	}
	return fmt.Sprint("cold-", rand.N(900))
}

// checkNotOverloaded checks that the concurrency limit was never exceeded.
func (s *limitedDB) checkNotOverloaded(t *testing.T) {
	t.Helper()
	if s.most.Load() > s.capacity || s.refused.Load() > 0 {
		t.Errorf("%d concurrent loads, %d rejected; the limit is %d", s.most.Load(), s.refused.Load(), s.capacity)
	}
}

// Redis is down for ten seconds at 500 requests per second. The database sustains 20 concurrent loads of 20
// ms each.
func TestOutage_DatabaseLoadStaysBounded_Long(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	server := redistest.Start(t)
	db := &limitedDB{capacity: 20, takes: 20 * time.Millisecond}
	i := openLimited(t, server.Client(t), db, cache.Config{MaxLoads: 20}, cache.Policy{LocalTTL: time.Second / 2}) // so that keys are read from Redis repeatedly
	tr := startTraffic(500, []*Instance{i}, hotKey)
	defer tr.stop()
	redisHits := func(since uint64) bool { return i.Stats().RedisHits > since+20 }
	Eventually(t, "hits in Redis", func() bool { return redisHits(0) && i.Stats().LocalHits > 100 })

	server.Kill(t)
	<-time.After(10 * time.Second) // the outage
	during := i.Stats()
	if during.Degraded == 0 {
		t.Error("nothing was loaded without Redis")
	}
	server.StartAgain(t) // empty
	back := time.Now()
	hits := i.Stats().RedisHits
	Eventually(t, "hits in Redis again", func() bool { return redisHits(hits) && i.Client.Stats().OpenBreakers == 0 })
	t.Logf("Redis hits resumed after %v; %d answers, %d loads without Redis in 10 s, at most %d concurrent loads",
		time.Since(back).Round(time.Millisecond), tr.asked.Load(), during.Degraded, db.most.Load())
	tr.stop()
	db.checkNotOverloaded(t)
	if n := tr.failed.Load(); n > 0 {
		t.Errorf("%d of %d Gets failed, first: %v", n, tr.asked.Load(), *tr.first.Load())
	}
}

// openLimited opens an instance on a limitedDB.
func openLimited(t testing.TB, rdb redis.UniversalClient, db *limitedDB, config cache.Config, policy cache.Policy) *Instance {
	t.Helper()
	config.Namespace, config.Logger = "scarce", slog.New(slog.DiscardHandler)
	policy.TTL, policy.LocalEntries = time.Hour, 10_000
	client, err := cache.Open(rdb, config)
	MustDo(t, err)
	t.Cleanup(func() { MustDo(t, client.Close()) })
	i := &Instance{Client: client}
	i.Cache, err = cache.New(client, "rows", cache.Single(db.load), policy)
	MustDo(t, err)
	Eventually(t, "the bus is live", i.Live)
	return i
}

// When Redis restarts empty, ten instances could load everything at once. Each key must be loaded once, and
// each instance stays within MaxLoads, which is its share of the database's capacity.
func TestOutage_EmptyRedisCausesNoStampede_Long(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	server := redistest.Start(t)
	db := &limitedDB{capacity: 20, takes: 200 * time.Millisecond}
	var instances []*Instance
	for range 10 {
		// Timeouts and hedging repeat loads on purpose. Setting LeaseWait turns hedging off.
		policy := cache.Policy{LoadTimeout: Patience, LeaseWait: Patience, LeaseTTL: Patience}
		instances = append(instances, openLimited(t, server.Client(t), db, Patient(cache.Config{MaxLoads: 2}), policy))
	}
	key := func() string { return fmt.Sprint("hot-", rand.N(200)) }
	ratio := func() float64 { // the share of Gets in 100 ms that needed no load
		loads := func() (n uint64) {
			for _, i := range instances {
				n += i.Stats().Loads
			}
			return n
		}
		before := loads()
		<-time.After(100 * time.Millisecond)
		return 1 - float64(loads()-before)/50
	}
	for _, what := range []string{"at first", "empty"} {
		if what == "empty" {
			before := map[*Instance]uint32{}
			for _, i := range instances {
				before[i] = Generation(i.Cache)
			}
			server.RestartEmpty(t)
			for _, i := range instances {
				// Until then, it takes leases under the lost epoch, which other instances must override.
				Eventually(t, "the restart is noticed", func() bool { return Generation(i.Cache) != before[i] })
				Eventually(t, "the bus is live", func() bool { return i.Live() && i.Client.Stats().OpenBreakers == 0 })
				DropLocal(i.Client)
			}
		}
		db.takeDuplicates()
		tr := startTraffic(500, instances, key)
		defer tr.stop()
		Eventually(t, "hits again", func() bool { return ratio() > 0.95 })
		tr.stop()
		db.checkNotOverloaded(t)
		if first := tr.first.Load(); first != nil && !errors.Is(*first, cache.ErrOverloaded) {
			t.Errorf("%s: %d of %d Gets failed, first: %v", what, tr.failed.Load(), tr.asked.Load(), *first)
		}
		if n := db.takeDuplicates(); n > 0 {
			t.Errorf("%s: %d overlapping loads of a key", what, n)
		}
	}
}
