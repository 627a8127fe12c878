package cache

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache/internal/keys"
	"github.com/go-nearside/nearside/cache/internal/loadlimit"
	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/cache/internal/pending"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/cache/internal/validity"
	"github.com/go-nearside/nearside/internal/group"
	"github.com/go-nearside/nearside/internal/option"
	"github.com/go-nearside/nearside/internal/servertime"
	"github.com/go-nearside/nearside/internal/telemetry"
	"github.com/go-nearside/nearside/internal/transport"
	"github.com/go-nearside/nearside/invalidation"
)

// Client holds the state that a process's caches share: the Redis client, the invalidation bus and the
// load limit. It is safe for concurrent use.
type Client struct {
	rdb    redis.UniversalClient
	config Config
	log    *slog.Logger

	read, write *transport.Client
	limiter     *loadlimit.Limiter
	errors      [transport.NumClasses]atomic.Uint64
	warned      sync.Map                               // what was warned of once
	canary      func() (*Cache[string, string], error) // made once
	cuts        droppedConnections

	telemetry *telemetry.Scope
	unobserve func() error // ends the reading of counters

	link        *store.Link       // of the caches to Redis
	bus         *invalidation.Bus // nil if it is off
	clock       *servertime.Clock
	generations *local.Generations
	tags        *validity.Tags
	delivery    *pending.Runtime

	starting   atomic.Bool // until subscribed is closed; see startup.go
	subscribed chan struct{}

	closed  atomic.Bool
	closing chan struct{} // closed when Close begins
	work    *group.Pool   // flights, fills, writes
	deletes group.Group   // outlives work, so that a write under way can still delete
	loaders *group.Pool   // calls of loaders
	retries group.Group   // what tries again what Redis did not confirm
	ticking group.Group   // the clock

	mu       sync.Mutex
	caches   map[string]member // guarded by mu
	checks   []*check          // guarded by mu; of others, for Check
	closeErr error             // guarded by mu
	ended    chan struct{}     // closed when Close has ended
}

// member is a cache without its types.
type member interface {
	Untyped
	listener() invalidation.Handler
	report(*telemetry.Reading)
	findings() []Finding
	epochs() *validity.Epochs
	queue() *pending.Queue
	loadsAndFills() (withoutRedis, fills uint64)
	subscribed(stop func())
	close()
}

// Open returns a Client for a Redis client, which it neither changes nor closes. It does not wait
// for Redis, and succeeds even if Redis is unavailable.
//
// Any redis.UniversalClient works except a Ring, which moves keys when a shard fails. Do not rely
// on go-redis hooks to see the cache's commands: they use clones of the client with their own
// timeouts, and on a cluster go directly to the nodes. Use Config.Telemetry instead.
func Open(rdb redis.UniversalClient, config Config) (*Client, error) {
	err := option.Client(rdb)
	if e, ok := errors.AsType[*ConfigError](err); ok && e.Value == "nil" {
		e.Remedy += "; to run without Redis, use cache.OpenLocal"
	}
	config, configErr := config.withDefaults()
	if err := errors.Join(err, configErr); err != nil {
		return nil, wrap("%w", err)
	}
	return open(rdb, config)
}

// OpenLocal returns a Client without Redis, for development, tests and single-process deployments.
// Its caches have the same API, but store values only in this process, for Policy.TTL regardless of
// LocalTTL, and within Policy.LocalEntries and LocalBytes. Invalidations do not reach other clients, and Bus
// returns nil.
func OpenLocal(config Config) (*Client, error) {
	config, err := config.withDefaults()
	if err != nil {
		return nil, wrap("%w", err)
	}
	return open(nil, config)
}

// Local reports whether the client came from [OpenLocal].
func (c *Client) Local() bool { return c.rdb == nil }

func open(rdb redis.UniversalClient, config Config) (_ *Client, err error) {
	c := &Client{
		rdb:         rdb,
		config:      config,
		limiter:     loadlimit.New(config.MaxLoads),
		log:         config.Logger,
		clock:       servertime.NewClock(),
		generations: new(local.Generations),

		closing: make(chan struct{}),
		ended:   make(chan struct{}),
		caches:  make(map[string]member),
		work:    group.NewPool(keptGoroutines),
		loaders: group.NewPool(keptGoroutines),
	}
	c.canary = sync.OnceValues(c.newCanary)
	c.telemetry = telemetry.Open(config.Telemetry, scopeName)
	var offline *store.Offline
	if c.Local() {
		offline = store.NewOffline()
	} else {
		c.read = transport.New(rdb, config.ReadBudget)
		c.read.Watch(c.watchTrips())
		c.write = c.read.With(config.WriteBudget)
	}
	if config.Heartbeat != Off && !c.Local() {
		c.bus, err = invalidation.Open(rdb, invalidation.Config{
			Namespace: config.Namespace, Heartbeat: config.Heartbeat, Budget: config.WriteBudget, Logger: config.Logger,
			ServerTime: func(server, sent, answered time.Time) {
				c.clock.Observe(server.UnixMicro(), c.clock.At(sent), c.clock.At(answered))
			},
		})
		if err != nil {
			return nil, err
		}
	}
	_, cluster := rdb.(*redis.ClusterClient)
	_, single := rdb.(*redis.Client)
	c.link = &store.Link{
		Clocks: cluster, Single: single, Offline: offline,
		Read: c.read, Write: c.write, Clock: c.clock, Bus: c.bus, Log: c.log, Deletes: &c.deletes, Retries: &c.retries, Closing: c.closing,
		CountError: c.countError,
	}
	c.delivery = &pending.Runtime{
		Clock: c.clock, Log: c.log, Redis: c.write, Sends: &c.deletes, Retries: &c.retries, Closing: c.closing, RetryInterval: 500 * time.Millisecond,
	}
	c.tags = validity.NewTags(c.link, c.delivery, keys.TagSetKey(config.Namespace))
	if err := c.observe(); err != nil {
		return nil, errors.Join(err, c.bus.Close())
	}
	if c.bus != nil {
		c.bus.Subscribe(store.TagsName, invalidation.Handler{Inline: true, Keys: c.tags.Receive, Gap: c.onGap})
		c.clock.OnResume(config.Heartbeat, c.markUnverified) // a paused process has unread messages
		c.subscribed = make(chan struct{})
		c.starting.Store(true)
		c.ticking.Go(c.watchStartup)
	}
	c.ticking.Go(func() { c.clock.Run(c.closing) })
	if cluster {
		c.ticking.Go(c.watchNodes)
	}
	if !c.Local() {
		c.ticking.Go(c.monitor)
		c.work.Go(c.inspect)
	}
	return c, nil
}

// keptGoroutines is how many goroutines wait for further misses, and as many for further calls of
// loaders. Those that run at once are not bounded by it.
const keptGoroutines = 32

// Config returns the configuration with its defaults filled in.
func (c *Client) Config() Config { return c.config }

// Bus returns the invalidation bus, or nil if it is disabled; Live and Health accept a nil bus. Each
// cache publishes under its name, and applications may use other names for their own in-memory data.
// The bus is closed with the client.
func (c *Client) Bus() *invalidation.Bus { return c.bus }

// register enters a cache under its name.
func (c *Client) register(name string, cache member) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed.Load() {
		return ErrClosed
	}
	if _, taken := c.caches[name]; taken {
		return wrap("%w", option.Refuse("the name", fmt.Sprintf("%q, which another cache of this client uses", name), "each cache needs a unique name"))
	}
	if c.bus != nil {
		cache.subscribed(c.bus.Subscribe(name, cache.listener()))
	}
	c.caches[name] = cache
	return nil
}

// forget takes out a cache, whose name is free then.
func (c *Client) forget(name string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.caches, name)
}

// members returns the caches, sorted by name.
func (c *Client) members() []member {
	c.mu.Lock()
	all := slices.Collect(maps.Values(c.caches))
	c.mu.Unlock()
	slices.SortFunc(all, func(a, b member) int { return cmp.Compare(a.Name(), b.Name()) })
	return all
}
