package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearside/nearside/cache"
)

const (
	readsEach  = 100 // per second and instance
	writes     = 10  // per second and side
	maxPending = 500 // concurrent reads per side; further ones count as failed
)

// side is one cache implementation, with its instances, database and load.
type side struct {
	name        string
	db          *database
	instances   []instance
	invalidated [rows]atomic.Int64 // versions that were committed, and invalidated unless forgetful is set
	forgetful   atomic.Bool        // writes skip their invalidation
	waiting     atomic.Int64
	work        sync.WaitGroup

	mu   sync.Mutex
	seen []counts // guarded by mu; per instance, since the last snapshot
}

// counts are the answers of one instance.
type counts struct {
	from   map[string]int // local, redis, loader, stale
	failed int
	old    int // older than a write that had finished before the read began
	marked int // the old answers that were marked stale
	waits  []time.Duration
}

func newSide(name, addr string, open func(addr string, db *database) (instance, error)) (*side, error) {
	s := &side{name: name, db: &database{}, seen: make([]counts, instances)}
	s.db.set(databaseOK)
	for range instances {
		i, err := open(addr, s.db)
		if err != nil {
			return nil, errors.Join(err, s.close())
		}
		s.instances = append(s.instances, i)
	}
	return s, nil
}

func (d *database) set(state string) { d.state.Store(&state) }

func (s *side) close() (err error) {
	s.work.Wait()
	for _, i := range s.instances {
		err = errors.Join(err, i.close())
	}
	return err
}

// run generates open-loop requests at a fixed rate.
func (s *side) run(ctx context.Context) {
	reads := time.NewTicker(time.Second / readsEach)
	defer reads.Stop()
	for n := 0; ; n++ {
		select {
		case <-reads.C:
		case <-ctx.Done():
			return
		}
		for i := range s.instances {
			if s.waiting.Add(1) > maxPending {
				s.waiting.Add(-1)
				s.count(i, func(c *counts) { c.failed++ })
				continue
			}
			s.work.Go(func() {
				defer s.waiting.Add(-1)
				s.read(ctx, i)
			})
		}
		if n%(readsEach/writes) == 0 {
			s.work.Go(func() { s.write(ctx) })
		}
	}
}

func (s *side) read(ctx context.Context, i int) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	id := min(rand.Int64N(rows), rand.Int64N(rows)) // low IDs are more popular
	least, began := s.invalidated[id].Load(), time.Now()
	a, err := s.instances[i].get(ctx, id)
	took := time.Since(began)
	s.count(i, func(c *counts) {
		c.waits = append(c.waits, took)
		switch {
		case err != nil:
			c.failed++
			return
		case c.from == nil:
			c.from = map[string]int{}
		}
		c.from[a.from]++
		if a.Version < least {
			c.old++
			if a.from == "stale" {
				c.marked++
			}
		}
	})
}

// write commits a row and invalidates it through the first instance.
func (s *side) write(ctx context.Context) {
	if *s.db.state.Load() == databaseDead {
		return
	}
	id := rand.Int64N(rows / 10)
	version := s.db.versions[id].Add(1)
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	if !s.forgetful.Load() {
		_ = s.instances[0].invalidate(ctx, id) // the application does not retry
	}
	for invalidated := s.invalidated[id].Load(); invalidated < version && !s.invalidated[id].CompareAndSwap(invalidated, version); invalidated = s.invalidated[id].Load() {
	}
}

func (s *side) count(i int, add func(*counts)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	add(&s.seen[i])
}

// snapshot is the state sent to the page twice a second.
type snapshot struct {
	Redis    string      `json:"redis"`
	Switches switches    `json:"switches"`
	Sides    []sideState `json:"sides"`
	Leader   string      `json:"leader"`
	Allowed  int64       `json:"allowed"`
	Refused  int64       `json:"refused"`
	Limiter  string      `json:"limiter"`
}

type switches struct {
	Redis    string `json:"redis"`
	Database string `json:"database"`
	Bus      string `json:"bus"`
	Writes   string `json:"writes"`
	Stale    string `json:"stale"`
}

type sideState struct {
	Name      string          `json:"name"`
	Queries   int64           `json:"queries"`
	Instances []instanceState `json:"instances"`

	Mismatches uint64         `json:"mismatches"`
	Latest     cache.Mismatch `json:"latest"`
}

type instanceState struct {
	From    map[string]int `json:"from"`
	Failed  int            `json:"failed"`
	Old     int            `json:"old"`
	Marked  int            `json:"marked"`
	P99     float64        `json:"p99"` // milliseconds
	BusLive bool           `json:"busLive"`
}

// cut returns and resets the counters.
func (s *side) cut() sideState {
	s.mu.Lock()
	seen := s.seen
	s.seen = make([]counts, instances)
	s.mu.Unlock()
	state := sideState{Name: s.name, Queries: s.db.queries.Swap(0)}
	for i, c := range seen {
		one := instanceState{From: c.from, Failed: c.failed, Old: c.old, Marked: c.marked, BusLive: s.instances[i].busLive()}
		if slices.Sort(c.waits); len(c.waits) > 0 {
			one.P99 = float64(c.waits[len(c.waits)*99/100].Microseconds()) / 1000
		}
		state.Instances = append(state.Instances, one)
		n, recent := s.instances[i].audit()
		if state.Mismatches += n; len(recent) > 0 && recent[0].At.After(state.Latest.At) {
			state.Latest = recent[0]
		}
	}
	return state
}

func (w *world) snapshot() snapshot {
	w.mu.Lock()
	s := snapshot{Redis: w.redis.name, Switches: switches{Redis: w.proxy.current(), Database: w.database, Bus: "ok", Writes: "ok", Stale: w.stale}}
	if w.sides[0].forgetful.Load() {
		s.Switches.Writes = "forgetful"
	}
	if w.busCut {
		s.Switches.Bus = "cut"
	}
	w.mu.Unlock()
	for _, side := range w.sides {
		s.Sides = append(s.Sides, side.cut())
	}
	s.Leader = "nobody"
	if n := w.leader.holder.Load(); n > 0 {
		s.Leader = fmt.Sprintf("process %d, fence %d", n, w.leader.fence.Load())
	}
	s.Allowed, s.Refused = w.flood.allowed.Swap(0), w.flood.refused.Swap(0)
	if source := w.flood.source.Load(); source != nil {
		s.Limiter = *source
	}
	return s
}
