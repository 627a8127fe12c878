package cache

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache/internal/engine"
	"github.com/go-nearside/nearside/cache/internal/engine/auditing"
	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/tiers"
	"github.com/go-nearside/nearside/cache/internal/keys"
	"github.com/go-nearside/nearside/cache/internal/loadlimit"
	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/cache/internal/pending"
	"github.com/go-nearside/nearside/cache/internal/rollback"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/cache/internal/validity"
	"github.com/go-nearside/nearside/internal/group"
	"github.com/go-nearside/nearside/internal/option"
	"github.com/go-nearside/nearside/internal/servertime"
	"github.com/go-nearside/nearside/internal/telemetry"
	"github.com/go-nearside/nearside/internal/transport"
	"github.com/go-nearside/nearside/invalidation"
)

// clientState implements a Client.
type clientState struct {
	handle Client
	config Config
	rt     *engine.Runtime
	redis  *store.Redis      // nil under OpenLocal
	bus    *invalidation.Bus // nil if it is off

	budget *local.Budget // nil without Config.LocalBytes

	marks *rollback.Watch // nil without a bus, unless Redis is a cluster
	gaps  gapHistory

	lifetime    context.Context // canceled when Close begins
	endLifetime context.CancelFunc

	errors    [transport.NumClasses]atomic.Uint64
	warned    sync.Map // the subjects of one-time warnings
	dropped   droppedConnections
	canary    func() (*typedCache[string, string], error)
	unobserve func() error // unregisters the metrics

	retentionUnknown atomic.Bool   // Redis did not reply to inspectRetention
	failedRepairs    atomic.Int64  // the number of caches whose repair Close has cut short
	upkeepTurn       chan struct{} // holds an element during sendUpkeep

	deletes group.Group // outlives rt.Work, so that a write in flight can still delete
	retries group.Group // of commands that Redis did not confirm
	repairs group.Group // after Redis has lost changes
	ticking group.Group // the clock and the monitors

	mu          sync.Mutex
	caches      map[string]*core // guarded by mu
	memberList  []*core          // guarded by mu; the values of caches, or nil after a change
	checks      []*check         // guarded by mu; from AddCheck
	suspensions []*suspension    // guarded by mu
	closeErr    error            // guarded by mu
	ended       chan struct{}    // closed when Close has finished
}

func (c *clientState) Local() bool { return c.redis == nil }

// idleGoroutines is how many goroutines are kept for further misses, and as many for further loader calls.
const idleGoroutines = 32

func open(rdb redis.UniversalClient, config Config) (*Client, error) {
	c := &clientState{config: config, ended: make(chan struct{}), upkeepTurn: make(chan struct{}, 1), caches: map[string]*core{}}
	c.handle.impl = c
	c.lifetime, c.endLifetime = context.WithCancel(context.Background())
	c.rt = c.newRuntime()
	c.canary = sync.OnceValues(c.newCanary)
	if config.LocalBytes != Off {
		c.budget = local.NewBudget(config.LocalBytes)
	}

	if rdb == nil {
		c.rt.Backend = store.Memory{Clock: c.rt.Clock}
	} else if err := connect(c, rdb); err != nil {
		return nil, err
	}
	c.rt.Tags = validity.NewTags(c.rt.Backend, c.rt.Delivery, keys.TagSetKey(config.Namespace))
	if err := c.observe(); err != nil {
		return nil, errors.Join(err, c.bus.Close())
	}
	c.start()
	return &c.handle, nil
}

// newRuntime returns the state that the client's caches share, without its backend and tags.
func (c *clientState) newRuntime() *engine.Runtime {
	config := &c.config
	limiter := loadlimit.New(config.MaxLoads)
	rt := &engine.Runtime{
		Client: base.Client{
			Clock:       servertime.NewClock(),
			Log:         config.Logger,
			Telemetry:   telemetry.Open(config.Telemetry, scopeName),
			Limiter:     limiter,
			Generations: new(local.Generations),
			Work:        group.NewPool(idleGoroutines),
			Loaders:     group.NewPool(idleGoroutines),
			Closing:     make(chan struct{}),
			Heartbeat:   config.Heartbeat,
			DegradedTTL: config.DegradedTTL,
			WriteBudget: config.WriteBudget,
		},
		FindTiers:  c.tiersOf,
		AuditSlots: auditing.NewSlots(limiter, config.MaxLoads),
	}
	rt.Delivery = &pending.Runtime{
		Clock:         rt.Clock,
		Log:           rt.Log,
		Sends:         &c.deletes,
		Retries:       &c.retries,
		Closing:       rt.Closing,
		Reloadable:    c.reloadableQueues,
		RetryInterval: 500 * time.Millisecond,
	}
	return rt
}

// start subscribes to the bus and starts the client's goroutines.
func (c *clientState) start() {
	rt := c.rt
	if c.bus != nil || !c.Local() && c.redis.Topology.Clustered {
		c.marks = c.newMarks()
	}
	if c.bus != nil {
		c.bus.Subscribe(store.TagsName, invalidation.Handler{Inline: true, Keys: rt.Tags.Receive, Gap: c.onGap})
		subscribedAlready := c.bus.Health().Gaps[invalidation.CauseSubscribed] > 0
		if subscribedAlready { // the handler has missed that gap
			c.onGap(invalidation.CauseSubscribed)
		}
		rt.Clock.OnResume(c.config.Heartbeat, c.markUnverified) // a paused process has unread messages
		rt.Started = make(chan struct{})
		rt.Starting.Store(true)
		c.ticking.Go(c.watchStartup)
	}
	c.ticking.Go(func() { rt.Clock.Run(rt.Closing) })
	if c.Local() {
		return
	}

	if c.marks != nil {
		c.ticking.Go(func() { c.marks.Run(c.lifetime) })
	}
	c.ticking.Go(c.monitor)
	rt.Work.Go(c.inspect)
}

// connect creates the transport, the bus and the Redis backend. As a method, it would slow down the build of each
// package that calls New; see transport.Calls.
func connect(c *clientState, rdb redis.UniversalClient) (err error) {
	rt, config := c.rt, &c.config
	read := transport.New(rdb, config.ReadBudget)
	read.AbsorbBursts() // a read that fails here becomes a query
	read.Watch(c.watchTrips())
	if config.Heartbeat != Off {
		busConfig := invalidation.Config{Namespace: config.Namespace, Heartbeat: config.Heartbeat, Budget: config.WriteBudget, Logger: config.Logger}
		c.bus, err = invalidation.Open(rdb, store.WithClock(busConfig, rt.Clock))
	}
	c.redis = &store.Redis{
		Namespace:  config.Namespace,
		Read:       read,
		Write:      read.With(config.WriteBudget),
		Topology:   read.Topology(),
		Clock:      rt.Clock,
		Bus:        c.bus,
		Log:        rt.Log,
		Deletes:    &c.deletes,
		Retries:    &c.retries,
		Closing:    rt.Closing,
		CountError: c.countError,
		Format:     store.Format(config.EntryFormat),
	}
	rt.Backend = c.redis
	rt.Delivery.Redis = c.redis.Write
	rt.Delivery.NodeClock = c.redis.ClockOf
	return err
}

func (c *clientState) Config() Config { return c.config }

func (c *clientState) Bus() *invalidation.Bus { return c.bus }

// register adds a cache and subscribes it to the bus.
func (c *clientState) register(cache *core) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.rt.Closed.Load() {
		return ErrClosed
	}
	if _, taken := c.caches[cache.Name]; taken {
		return wrap("new %q: %w", cache.Name, option.Refuse("the name", fmt.Sprintf("%q, which another cache of this client uses", cache.Name), "each cache needs a unique name"))
	}
	if c.bus != nil {
		cache.unsubscribe = cache.Subscribe(c.bus)
	}
	cache.subscribed = c.rt.Clock.Now()
	cache.heardSince = c.subscribedAt()
	c.markSubscription(cache.heardSince)
	c.applySuspensionsLocked(cache)
	c.caches[cache.Name] = cache
	c.memberList = nil
	if cache.policy.Authoritative && !c.Local() {
		if _, again := c.warned.LoadOrStore("retention", true); !again {
			c.rt.Work.Go(c.inspectRetention)
		}
	}
	return nil
}

func (c *clientState) unregister(cache *core) {
	if cache.unsubscribe != nil {
		cache.unsubscribe()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.caches, cache.Name)
	c.memberList = nil
}

// tiersOf returns the tiers of the cache with a name, or nil.
func (c *clientState) tiersOf(name string) *tiers.Tiers {
	c.mu.Lock()
	defer c.mu.Unlock()
	if cache := c.caches[name]; cache != nil {
		return cache.Tiers
	}
	return nil
}

// listed returns the caches that belong to the application, sorted by name.
func (c *clientState) listed() []*core {
	return slices.DeleteFunc(c.sorted(), func(cache *core) bool { return cache.hidden.Load() })
}

// sorted returns the caches, sorted by name.
func (c *clientState) sorted() []*core {
	return slices.SortedFunc(slices.Values(c.members()), func(a, b *core) int { return cmp.Compare(a.Name, b.Name) })
}

// members returns the caches in no particular order. The caller must not modify the slice.
func (c *clientState) members() []*core {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.memberList == nil {
		c.memberList = slices.Collect(maps.Values(c.caches))
	}
	return c.memberList
}
