package lock

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/group"
	"github.com/go-nearside/nearside/internal/option"
	"github.com/go-nearside/nearside/internal/perkey"
	"github.com/go-nearside/nearside/internal/slot"
	"github.com/go-nearside/nearside/internal/transport"
)

// Locker acquires distributed locks. Create one per process and Redis deployment.
type Locker struct {
	options      Options
	prefix       string
	channel      string
	nodes        []*node // one, or those of a Redlock
	cluster      bool    // the keys of a lock must share a slot
	ttl          string  // formatted for the scripts
	restartDelay string  // the same
	waiters      waiters
	stats        counters
	tracing      tracing

	evictionChecked atomic.Bool
	evictions       transport.Evictions

	open       context.Context // canceled when Close begins
	cancelOpen context.CancelFunc
	attempts   group.Group // acquisitions in progress
	closing    sync.Once
	ended      chan struct{}
	err        error       // of Close; written before ended is closed
	work       group.Group // renewals, calls to nodes and background releases

	mu     sync.Mutex
	leases map[*Lease]struct{} // guarded by mu; currently held
}

// New returns a Locker for a standalone, Sentinel or Cluster client. It does not wait for Redis, so it
// succeeds during an outage. The caller remains responsible for closing the client.
func New(rdb redis.UniversalClient, options Options) (*Locker, error) {
	return newLocker([]redis.UniversalClient{rdb}, options)
}

// NewRedlock returns a Locker that takes each lock on a majority of independent Redis servers.
// Their number must be odd and at least three. See docs/locks.md for the trade-offs.
func NewRedlock(rdbs []redis.UniversalClient, options Options) (*Locker, error) {
	if len(rdbs) < 3 || len(rdbs)%2 == 0 {
		return nil, fmt.Errorf("lock: %w", option.Refuse("the number of Redis clients", len(rdbs), "must be 3, 5 or 7 clients of independent servers"))
	}
	seen := map[redis.UniversalClient]bool{}
	for _, rdb := range rdbs {
		if seen[rdb] {
			return nil, fmt.Errorf("lock: %w", option.Refuse("a Redis client", "given twice", "each client must use an independent server"))
		}
		seen[rdb] = true
	}
	return newLocker(rdbs, options)
}

func newLocker(rdbs []redis.UniversalClient, options Options) (*Locker, error) {
	options, err := options.withDefaults()
	for _, rdb := range rdbs {
		err = errors.Join(err, transport.Validate(rdb))
	}
	if err != nil {
		return nil, fmt.Errorf("lock: %w", err)
	}
	l := &Locker{
		options:      options,
		prefix:       option.Escape(options.Namespace) + ":l:",
		ttl:          transport.Millis(options.TTL),
		restartDelay: "0",
		ended:        make(chan struct{}),
		leases:       map[*Lease]struct{}{},
		waiters:      waiters{byKey: perkey.New(newContender)},
	}
	l.open, l.cancelOpen = context.WithCancel(context.Background())
	l.tracing, err = l.observe()
	if err != nil {
		return nil, fmt.Errorf("lock: %w", err)
	}
	l.channel = l.prefix + "ended"
	for _, rdb := range rdbs {
		n := newNode(rdb, options.Budget)
		l.nodes = append(l.nodes, n)
		l.cluster = l.cluster || n.calls.Clustered()
	}
	if len(l.nodes) == 1 {
		n := l.nodes[0]
		l.restartDelay = transport.Millis(options.restartDelay())
		l.work.Go(func() { n.first.list(l.open, n.calls, l.prefix) })
	}
	return l, nil
}

// Options returns the options with their defaults filled in.
func (l *Locker) Options() Options { return l.options }

// maxNameBytes is the maximum length of a lock name.
const maxNameBytes = 4096

// spec returns the keys and timing of a lock. The hash tag keeps the keys in one slot for any name.
func (l *Locker) spec(kind, name string) (lockSpec, error) {
	switch {
	case name == "":
		return lockSpec{}, option.Refuse("the name", `""`, "a lock name is required")
	case len(name) > maxNameBytes:
		return lockSpec{}, option.Refuse("the name", fmt.Sprintf("%d bytes long", len(name)), fmt.Sprintf("must be at most %d bytes", maxNameBytes))
	}
	key := l.prefix + kind + "{" + option.Escape(name) + "}"
	p := lockSpec{name: strings.Clone(name), lock: key, fence: key + ":fence", result: key + ":result", floor: l.prefix + "floor", flight: kind == "flight:"}
	p.ttl = l.options.TTL
	p.millis = l.ttl
	p.renewEvery = l.options.RenewEvery
	p.restartDelay = l.restartDelay
	if p.flight { // a second holder only repeats its work
		p.restartDelay = "0"
	}
	if l.cluster {
		p.slot = slot.Of(key)
		p.floor = p.floorInSlot()
	}
	return p, nil
}

// withTTL is like spec with a custom TTL.
func (l *Locker) withTTL(name string, ttl time.Duration) (lockSpec, error) {
	p, err := l.spec("", name)
	if err == nil && (ttl < minTTL || ttl > maxTTL) {
		err = option.Refuse("the TTL", ttl, fmt.Sprintf("must be %v to %v", minTTL, maxTTL))
	}
	p.ttl = ttl
	p.millis = transport.Millis(ttl)
	if p.renewEvery != Off {
		p.renewEvery = min(ttl/3, maxRenewEvery)
	}
	return p, err
}

// TryAcquireTTL is like [Locker.TryAcquire] with a custom TTL. The lock is renewed every third of the
// TTL, and at least once a minute, unless Options.RenewEvery is Off.
func (l *Locker) TryAcquireTTL(ctx context.Context, name string, ttl time.Duration) (*Lease, error) {
	p, err := l.withTTL(name, ttl)
	if err != nil {
		return nil, opError("acquire", name, err)
	}
	return l.tryAcquire(ctx, p)
}

// AcquireTTL is like [Locker.Acquire] with a custom TTL; see [Locker.TryAcquireTTL].
func (l *Locker) AcquireTTL(ctx context.Context, name string, ttl time.Duration) (*Lease, error) {
	p, err := l.withTTL(name, ttl)
	if err == nil {
		var lease *Lease
		lease, err = l.acquire(ctx, p)
		if err == nil {
			return lease, nil
		}
	}
	return nil, opError("acquire", name, err)
}

// TryAcquire acquires a lock without waiting. It returns ErrBusy if the lock is held, and
// ErrUnavailable or ErrUnknown if Redis fails. It takes at most 2*Budget.
//
// Canceling ctx does not end the lease (see [Lease.Context]), so the caller must release it.
func (l *Locker) TryAcquire(ctx context.Context, name string) (*Lease, error) {
	p, err := l.spec("", name)
	if err != nil {
		return nil, opError("acquire", name, err)
	}
	return l.tryAcquire(ctx, p)
}

func (l *Locker) tryAcquire(ctx context.Context, p lockSpec) (*Lease, error) {
	lease, err := l.attemptOnce(ctx, p)
	if err != nil {
		return nil, opError("acquire", p.name, err)
	}
	return lease, nil
}

func (l *Locker) attemptOnce(ctx context.Context, p lockSpec) (lease *Lease, err error) {
	end := l.tracing.startAcquire(ctx)
	defer func() { end(lease, err) }()
	lease, _, err = l.attempt(ctx, p, newOwner(), false)
	return lease, err
}

// Acquire waits for a lock until ctx is done, so ctx should have a deadline. It retries during Redis
// outages but returns permanent errors, such as a missing permission, immediately. A context error
// also wraps ErrBusy, ErrUnavailable or ErrUnknown to explain the wait.
//
// Waiters within a process are served in FIFO order. There is no ordering across processes.
func (l *Locker) Acquire(ctx context.Context, name string) (*Lease, error) {
	p, err := l.spec("", name)
	if err != nil {
		return nil, opError("acquire", name, err)
	}
	lease, err := l.acquire(ctx, p)
	if err != nil {
		return nil, opError("acquire", name, err)
	}
	return lease, nil
}

func (l *Locker) acquire(ctx context.Context, p lockSpec) (lease *Lease, err error) {
	if err := l.checkNested(ctx, p); err != nil {
		return nil, err
	}
	end := l.tracing.startAcquire(ctx)
	defer func() { end(lease, err) }()
	return l.wait(ctx, p)
}

// Do acquires a lock like [Locker.Acquire], runs work and releases the lock, even if work panics. The
// context passed to work is canceled with ctx or when the lock is lost. In the latter case, the error
// wraps ErrLost regardless of work's result.
//
// A deadline on ctx covers both the wait and the work. To limit only the wait, use Acquire and
// [Lease.Context].
func (l *Locker) Do(ctx context.Context, name string, work func(ctx context.Context, lease *Lease) error) (err error) {
	if work == nil {
		return opError("do", name, option.Refuse("work", "nil", "a function is required"))
	}
	lease, err := l.Acquire(ctx, name)
	if err != nil {
		return err
	}
	held, end := lease.bind(ctx)
	defer func() {
		end()
		if released := lease.Release(ctx); errors.Is(released, ErrLost) || errors.Is(released, ErrClosed) {
			err = errors.Join(err, released)
		}
	}()
	return work(held, lease)
}

// forget unregisters a lease that has ended.
func (l *Locker) forget(lease *Lease) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.leases, lease)
}

// held returns the leases that are held.
func (l *Locker) held() (leases []*Lease) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for lease := range l.leases {
		leases = append(leases, lease)
	}
	return leases
}
