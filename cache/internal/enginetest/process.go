package enginetest

import (
	"log/slog"
	"sync"
	"sync/atomic"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/tiers"
	"github.com/go-nearside/nearside/cache/internal/keys"
	"github.com/go-nearside/nearside/cache/internal/loadlimit"
	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/cache/internal/pending"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/cache/internal/validity"
	"github.com/go-nearside/nearside/internal/bushook"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/dev/telemetrytest"
	"github.com/go-nearside/nearside/internal/group"
	"github.com/go-nearside/nearside/internal/hook"
	"github.com/go-nearside/nearside/internal/servertime"
	"github.com/go-nearside/nearside/internal/telemetry"
	"github.com/go-nearside/nearside/internal/transport"
	"github.com/go-nearside/nearside/invalidation"
)

// The settings of every process.
const (
	Heartbeat   = time.Second
	DegradedTTL = 5 * time.Second
	WriteBudget = 2 * time.Second
	MaxLoads    = 4
	// RetryInterval keeps an unconfirmed invalidation pending for the rest of most tests.
	RetryInterval = time.Hour
)

const namespace = "test"

// Process stands for a cache.Client.
type Process struct {
	*base.Client
	Logs     *redistest.Log
	Recorded *telemetrytest.Recorder
	Bus      *invalidation.Bus // nil without WithBus

	world            *World
	backend          backend
	local, withBus   bool
	caches           sync.Map // of *tiers.Tiers, by name
	hints            tiers.MissHints
	deletes, retries group.Group
}

// WithoutRedis makes a process like one from cache.OpenLocal.
func WithoutRedis(p *Process) { p.local = true }

// WithoutBus makes a process like one whose heartbeat is off.
func WithoutBus(p *Process) { p.SetBus(store.BusDisabled) }

// WithBus lets a process send and receive messages.
func WithBus(p *Process) { p.withBus = true }

// Using makes a process initialize the given client instead of its own.
func Using(client *base.Client) func(*Process) { return func(p *Process) { p.Client = client } }

// Process returns a new process, which is closed when the test ends.
func (w *World) Process(options ...func(*Process)) *Process {
	p := &Process{Client: new(base.Client), Logs: new(redistest.Log), Recorded: telemetrytest.New(w.t), world: w}
	p.SetBus(store.BusLive)
	for _, option := range options {
		option(p)
	}

	p.Backend = &p.backend
	p.Clock = servertime.NewClock()
	p.Log = slog.New(slog.NewTextHandler(p.Logs, nil))
	p.Telemetry = telemetry.Open(p.Recorded.Providers, "enginetest")
	p.Limiter = loadlimit.New(MaxLoads)
	p.Generations = new(local.Generations)
	p.Work = group.NewPool(0)
	p.Loaders = group.NewPool(0)
	p.Closing = make(chan struct{})
	p.Heartbeat = Heartbeat
	p.DegradedTTL = DegradedTTL
	p.WriteBudget = WriteBudget
	p.Delivery = &pending.Runtime{Clock: p.Clock, Log: p.Log, Sends: &p.deletes, Retries: &p.retries, Closing: p.Closing, RetryInterval: RetryInterval}

	if p.local {
		p.backend.Backend = store.Memory{Clock: p.Clock}
	} else {
		p.connect()
	}
	p.Tags = validity.NewTags(p.Backend, p.Delivery, keys.TagSetKey(namespace))
	w.processes = append(w.processes, p)
	w.t.Cleanup(p.end)
	return p
}

func (p *Process) connect() {
	t := p.world.t
	rdb := dial(p.world)
	calls := transport.New(rdb, WriteBudget)
	t.Cleanup(func() { calls.Close(time.Minute) })

	var inside bushook.Bus
	if p.withBus {
		bus, err := invalidation.Open(rdb, invalidation.Config{Namespace: namespace, Heartbeat: Heartbeat, Logger: p.Log})
		Is(t, err, nil)
		t.Cleanup(func() { _ = bus.Close() })
		redistest.Eventually(t, "the bus is live", bus.Live)
		p.Bus = bus
		inside = hook.Of(bus)
	}

	p.Delivery.Redis = calls
	p.backend.Backend = &store.Redis{
		Read: calls, Write: calls, Topology: calls.Topology(), Clock: p.Clock, Bus: inside, Log: p.Log,
		Deletes: &p.deletes, Retries: &p.retries, Closing: p.Closing, CountError: func(error, string) {},
	}
}

// Close makes later calls fail and waiting ones return, as the first step of cache.Client.Close does.
func (p *Process) Close() {
	if p.Closed.CompareAndSwap(false, true) {
		close(p.Closing)
	}
	synctest.Wait()
}

func (p *Process) end() {
	p.Close()
	left := p.Work.Close(time.Minute) + p.deletes.Close(time.Minute) + p.retries.Close(time.Minute) + p.Loaders.Close(time.Minute)
	Equal(p.world.t, "goroutines after the test", left, 0)
	for _, t := range p.caches.Range {
		if tier := t.(*tiers.Tiers).Local; tier != nil {
			tier.Close()
		}
	}
}

// FindTiers returns the tiers of the cache with a name, or nil.
func (p *Process) FindTiers(name string) *tiers.Tiers {
	found, _ := p.caches.Load(name)
	t, _ := found.(*tiers.Tiers)
	return t
}

// backend is a store.Backend whose health a test decides.
type backend struct {
	store.Backend
	bus     atomic.Uint32
	failing atomic.Bool
}

func (b *backend) BusState() store.BusState { return store.BusState(b.bus.Load()) }
func (b *backend) Failing() bool            { return b.failing.Load() }

// SetBus sets the result of BusState.
func (p *Process) SetBus(state store.BusState) { p.backend.bus.Store(uint32(state)) }

// SetFailing sets whether a circuit breaker appears to be open.
func (p *Process) SetFailing(failing bool) { p.backend.failing.Store(failing) }

// BeginStartup makes AwaitStartup wait until finish is called.
func (p *Process) BeginStartup() (finish func()) {
	p.SetBus(store.BusDown)
	p.Started = make(chan struct{})
	p.Starting.Store(true)
	return func() {
		p.SetBus(store.BusLive)
		p.Starting.Store(false)
		close(p.Started)
		synctest.Wait()
	}
}
