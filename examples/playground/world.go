package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/lock"
	"github.com/go-nearside/nearside/ratelimit"
)

const (
	instances  = 3 // of each side
	rows       = 300
	maxQueries = 30 // concurrent queries per database
)

// world is the state behind the page.
type world struct {
	redis  backend
	proxy  *proxy
	sides  []*side
	leader *leader
	flood  *flood
	ctx    context.Context // canceled by close
	stop   context.CancelFunc
	work   sync.WaitGroup

	switching sync.Mutex // held by serveStale, which can wait for Redis and must not delay snapshots

	mu       sync.Mutex
	database string // guarded by mu; the state of both databases
	busCut   bool   // guarded by mu
	stale    string // written under mu and switching; the failures during which nearside serves stale rows
}

// backend is the Redis behind the proxy.
type backend struct {
	name     string
	servers  []*redistest.Server // the master and its replica; empty for an in-memory Redis
	embedded *miniredis.Miniredis
}

func startBackend() (backend, error) {
	master, err := redistest.Launch()
	if errors.Is(err, redistest.ErrNoServer) {
		m := miniredis.NewMiniRedis()
		if err := m.StartAddr("127.0.0.1:0"); err != nil {
			return backend{}, err
		}
		m.ClockTTL(true)
		return backend{name: "an in-memory Redis, because redis-server is not on PATH; install it to try a failover", embedded: m}, nil
	}
	if err != nil {
		return backend{}, err
	}
	replica, err := redistest.Launch()
	if err == nil {
		err = replicate(replica, master)
	}
	if err != nil {
		master.Close()
		return backend{}, err
	}
	return backend{name: "a redis-server with a replica", servers: []*redistest.Server{master, replica}}, nil
}

// replicate makes a server the replica of another, or a master if that is nil.
func replicate(s, of *redistest.Server) error {
	host, port := "no", "one"
	if of != nil {
		host, port, _ = net.SplitHostPort(of.Addr())
	}
	rdb := redis.NewClient(&redis.Options{Addr: s.Addr()})
	defer rdb.Close()
	return rdb.ReplicaOf(context.Background(), host, port).Err()
}

func (b *backend) addr() string {
	if b.embedded != nil {
		return b.embedded.Addr()
	}
	return b.servers[0].Addr()
}

func (b *backend) close() {
	if b.embedded != nil {
		b.embedded.Close()
	}
	for _, s := range b.servers {
		s.Close()
	}
}

func newWorld() (*world, error) {
	redis, err := startBackend()
	if err != nil {
		return nil, err
	}
	p, err := newProxy(redis.addr())
	if err != nil {
		redis.close()
		return nil, err
	}
	ctx, stop := context.WithCancel(context.Background())
	w := &world{redis: redis, proxy: p, ctx: ctx, stop: stop, database: databaseOK, stale: staleNever}
	for _, s := range []struct {
		name string
		open func(addr string, db *database) (instance, error)
	}{{"nearside", openNear}, {"by hand", openByHand}} {
		side, err := newSide(s.name, p.addr(), s.open)
		if err != nil {
			return nil, errors.Join(err, w.close())
		}
		w.sides = append(w.sides, side)
		w.work.Go(func() { side.run(ctx) })
	}
	if w.leader, err = newLeader(p.addr()); err != nil {
		return nil, errors.Join(err, w.close())
	}
	if w.flood, err = newFlood(p.addr()); err != nil {
		return nil, errors.Join(err, w.close())
	}
	w.work.Go(func() { w.leader.run(ctx) })
	w.work.Go(func() { w.flood.run(ctx) })
	return w, nil
}

func (w *world) close() error {
	w.stop()
	w.proxy.set(redisOK) // so that shutdown does not wait for a faulty connection
	w.work.Wait()
	var err error
	for _, s := range w.sides {
		err = errors.Join(err, s.close())
	}
	if w.leader != nil {
		err = errors.Join(err, w.leader.close())
	}
	if w.flood != nil {
		err = errors.Join(err, w.flood.close())
	}
	w.proxy.close()
	w.redis.close()
	return err
}

// serveStale changes the policy of every instance, unless ctx ends while it waits for earlier switches.
func (w *world) serveStale(ctx context.Context, stale string) error {
	w.switching.Lock()
	defer w.switching.Unlock()
	if ctx.Err() != nil || stale == w.stale {
		return ctx.Err()
	}
	for _, s := range w.sides {
		for _, i := range s.instances {
			i.serveStale(stale)
		}
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	w.stale = stale
	return nil
}

// failover makes the replica the master, and the master its replica.
func (w *world) failover() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	b := &w.redis
	if len(b.servers) == 0 {
		return errors.New("failover requires redis-server")
	}
	old, next := b.servers[0], b.servers[1]
	if err := replicate(next, nil); err != nil {
		return err
	}
	b.servers = []*redistest.Server{next, old}
	w.proxy.pointTo(next.Addr())
	return replicate(old, next)
}

// The states of a database.
const (
	databaseOK   = "ok"
	databaseSlow = "slow" // a query takes a second
	databaseDead = "dead"
)

var errDatabase = errors.New("the database is unavailable")

// database simulates the source of a cache. Each side has one, so that their loads are independent.
type database struct {
	versions [rows]atomic.Int64
	queries  atomic.Int64
	running  atomic.Int64
	state    atomic.Pointer[string]
}

// load returns the row as it was when the query began.
func (d *database) load(ctx context.Context, id int64) (row, error) {
	d.queries.Add(1)
	found := row{id, d.versions[id].Load()}
	defer d.running.Add(-1)
	if d.running.Add(1) > maxQueries {
		return row{}, fmt.Errorf("%w: too many connections", errDatabase)
	}
	takes := 10 * time.Millisecond
	switch *d.state.Load() {
	case databaseDead:
		return row{}, errDatabase
	case databaseSlow:
		takes = time.Second
	}
	select {
	case <-time.After(takes):
		return found, nil
	case <-ctx.Done():
		return row{}, ctx.Err()
	}
}

// leader is a lock for which three processes contend.
type leader struct {
	lockers []*lock.Locker
	rdbs    []*redis.Client
	holder  atomic.Int64
	fence   atomic.Uint64
}

func newLeader(addr string) (*leader, error) {
	l := &leader{}
	for range instances {
		rdb := redis.NewClient(&redis.Options{Addr: addr})
		locker, err := lock.New(rdb, lock.Options{TTL: 2 * time.Second})
		if err != nil {
			return nil, errors.Join(err, rdb.Close(), l.close())
		}
		l.rdbs, l.lockers = append(l.rdbs, rdb), append(l.lockers, locker)
	}
	return l, nil
}

// run lets each process try to lead, for three seconds at a time.
func (l *leader) run(ctx context.Context) {
	var all sync.WaitGroup
	for i, locker := range l.lockers {
		all.Go(func() {
			for ctx.Err() == nil {
				err := locker.Do(ctx, "job", func(ctx context.Context, lease *lock.Lease) error {
					l.fence.Store(lease.Fence())
					l.holder.Store(int64(i + 1))
					defer l.holder.CompareAndSwap(int64(i+1), 0)
					select {
					case <-ctx.Done(): // the lock is lost
					case <-time.After(3 * time.Second):
					}
					return nil
				})
				if err != nil {
					sleep(ctx, 200*time.Millisecond)
				}
			}
		})
	}
	all.Wait()
}

func (l *leader) close() (err error) {
	for i, locker := range l.lockers {
		err = errors.Join(err, locker.Close(), l.rdbs[i].Close())
	}
	return err
}

// flood is a client that sends 200 requests per second against a limit of ten.
type flood struct {
	rdb              *redis.Client
	limiter          *ratelimit.Limiter
	allowed, refused atomic.Int64
	source           atomic.Pointer[string]
}

func newFlood(addr string) (*flood, error) {
	rdb := redis.NewClient(&redis.Options{Addr: addr})
	limiter, err := ratelimit.New(rdb, "page", ratelimit.Options{})
	if err != nil {
		return nil, errors.Join(err, rdb.Close())
	}
	return &flood{rdb: rdb, limiter: limiter}, nil
}

func (f *flood) run(ctx context.Context) {
	for ctx.Err() == nil {
		if r, err := f.limiter.Allow(ctx, "one client", ratelimit.PerSecond(10)); err == nil {
			source := string(r.Source)
			f.source.Store(&source)
			if r.Allowed {
				f.allowed.Add(1)
			} else {
				f.refused.Add(1)
			}
		}
		sleep(ctx, 5*time.Millisecond)
	}
}

func (f *flood) close() error { return errors.Join(f.limiter.Close(), f.rdb.Close()) }

func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}
