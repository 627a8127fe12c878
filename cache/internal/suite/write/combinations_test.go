package write

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/invalidation"
)

// readPath is one way to read the key "k".
type readPath struct {
	policy   cache.Policy
	noLoader bool
	// prepare runs once OldRow is cached. The function it returns runs after the invalidation.
	prepare func(*combination) func()
	read    func(context.Context, *Instance) string // "" if there is no value
	want    string                                  // after the invalidation
}

func readByGet(ctx context.Context, i *Instance) string {
	v, _ := i.Get(ctx, "k")
	return v
}

var readPaths = map[string]readPath{
	"Get": {read: readByGet, want: NewRow},
	"GetMany": {want: NewRow, read: func(ctx context.Context, i *Instance) string {
		rows, _ := i.GetMany(ctx, []string{"k", "other"})
		return rows["k"]
	}},
	"consistent": {want: NewRow, policy: cache.Policy{TTL: time.Hour, ReplicaLag: time.Minute}, read: func(ctx context.Context, i *Instance) string {
		return readByGet(cache.Consistent(ctx), i)
	}},
	"index": {want: NewRow, read: func(ctx context.Context, i *Instance) string {
		index, _ := cache.NewIndex(i.Cache, "n", func(context.Context, int) (string, error) { return "k", nil }, func(string) int { return 1 })
		defer index.Close()
		v, _ := index.Get(ctx, 1)
		return v
	}},
	"switched back on": {read: readByGet, want: NewRow, prepare: func(c *combination) func() {
		MustDo(c.t, c.reader.SetMode(cache.ModeOff))
		return func() { MustDo(c.t, c.reader.SetMode(cache.ModeOn)) }
	}},
	"no loader": {noLoader: true, read: readByGet},
	"GetCached": {read: func(ctx context.Context, i *Instance) string {
		v, _ := i.GetCached(ctx, "k")
		return v
	}},
	"inspect": {read: func(ctx context.Context, i *Instance) string {
		state := i.Look(ctx, "k")
		v, _ := cmp.Or(state.Local.Value, state.Redis.Value).(string)
		return v
	}},
	"stale fallback": {read: readByGet, policy: cache.Policy{TTL: 20 * time.Millisecond, StaleTTL: time.Hour}, prepare: func(c *combination) func() {
		c.Fail(errors.New("database is down"))
		Eventually(c.t, "the entry expires", func() bool { r, _ := c.reader.GetResult(c.t.Context(), "k"); return r.Stale })
		AwaitIdle(c.t, c.reader.Client)
		return func() {}
	}},
	"refresh-ahead": {read: readByGet, want: NewRow, policy: cache.Policy{TTL: time.Minute, RefreshAfter: 1e-4, RetryAfter: time.Minute}, prepare: func(c *combination) func() {
		refresh, loads := c.Hold(c.t), c.Loads()
		Eventually(c.t, "a refresh has read the old row", func() bool { readByGet(c.t.Context(), c.reader); return c.Loads() > loads })
		return func() {
			refresh.Open()
			AwaitIdle(c.t, c.reader.Client)
		}
	}},
}

// combination is one case of TestInvalidate_HoldsOnEveryReadPath_Long.
type combination struct {
	*World
	t          *testing.T
	policy     cache.Policy
	noLoader   bool
	reader     *Instance
	invalidate func(context.Context, *Instance) error
}

func (c *combination) open(options ...func(*Setup)) *Instance {
	if c.noLoader {
		options = append(options, WithoutLoader)
	}
	i := c.Instance(c.t, slices.Concat([]func(*Setup){WithHeartbeat(SlowHeartbeat), func(s *Setup) { s.Policy = c.policy }}, options)...)
	if i.Client.Bus() != nil {
		i.AwaitLive(c.t)
	}
	return i
}

// loseInFailover restarts Redis from a snapshot that predates the writer's invalidation.
func (c *combination) loseInFailover(writer *Instance) {
	MustDo(c.t, c.Server.Admin().Save(c.t.Context()).Err())
	MustDo(c.t, c.invalidate(c.t.Context(), writer))
	c.Server.Kill(c.t)
	awaitMarks := ExpectMarks(c.t, writer.Client) // the client may reconnect before StartAgain returns, and then marks only once a minute
	c.Server.StartAgain(c.t)
	awaitMarks() // they reveal the loss
	Eventually(c.t, "recovery", func() bool {
		bus, stats := writer.Client.Bus().Health(), writer.Stats()
		return bus.Gaps[invalidation.CauseNewServer] > 0 && bus.Live && stats.UnconfirmedKeys == 0 && !stats.Bypassed && !TagsPending(writer.Client)
	})
}

// Each condition invalidates the key, and returns an instance that must not serve the old row.
var conditions = map[string]func(*combination) *Instance{
	"healthy": func(c *combination) *Instance {
		writer, delivered := c.open(Tagged), make(chan struct{})
		c.reader.Client.Bus().Subscribe("marker", invalidation.Handler{All: func() { close(delivered) }})
		MustDo(c.t, c.invalidate(c.t.Context(), writer))
		MustDo(c.t, writer.Client.Bus().PublishAll(c.t.Context(), "marker"))
		Receive(c.t, "the messages", delivered)
		return c.reader
	},
	"unconfirmed": func(c *combination) *Instance {
		// Without this permission, the invalidation scripts fail before they write anything.
		MustDo(c.t, c.Server.Admin().Do(c.t.Context(), "acl", "setuser", "default", "-time").Err())
		if err := c.invalidate(c.t.Context(), c.reader); !errors.Is(err, cache.ErrUnconfirmed) {
			c.t.Fatalf("got %v, want ErrUnconfirmed", err)
		}
		MustDo(c.t, c.Server.Admin().Do(c.t.Context(), "acl", "setuser", "default", "+time").Err())
		return c.reader
	},
	"bus gap": func(c *combination) *Instance {
		MustDo(c.t, c.invalidate(c.t.Context(), c.open(Tagged, func(s *Setup) { s.Config.Heartbeat = cache.Off })))
		c.Server.KillClients(c.t, "pubsub")
		Eventually(c.t, "the reader subscribes again", func() bool {
			bus := c.reader.Client.Bus().Health()
			return bus.Gaps[invalidation.CauseSubscribed] > 1 && bus.Live
		})
		return c.reader
	},
	"failover": func(c *combination) *Instance {
		c.loseInFailover(c.reader)
		return c.reader
	},
	"OpenLocal": func(c *combination) *Instance {
		MustDo(c.t, c.invalidate(c.t.Context(), c.reader))
		return c.reader
	},
	"new process": func(c *combination) *Instance {
		MustDo(c.t, c.invalidate(c.t.Context(), c.reader))
		return c.open(Tagged)
	},
	"write-only process": func(c *combination) *Instance {
		c.loseInFailover(c.open()) // it has no tagged cache and never reads
		return c.open(Tagged)
	},
}

// No read path returns an invalidated value, under any condition. A new feature adds an entry to one
// of the three tables.
func TestInvalidate_HoldsOnEveryReadPath_Long(t *testing.T) {
	for scope, invalidate := range InvalidationScopes {
		for name, path := range readPaths {
			for condition, apply := range conditions {
				t.Run(scope+"/"+name+"/"+condition, func(t *testing.T) {
					t.Parallel()
					server := redistest.Start
					if slices.Contains([]string{"healthy", "new process", "OpenLocal"}, condition) { // these inject no fault
						server = func(t testing.TB, _ ...string) *redistest.Server { return redistest.Shared(t) }
					}
					c := &combination{World: NewWorldOn(t, server(t)), t: t, policy: cmp.Or(path.policy, cache.Policy{TTL: time.Hour}), noLoader: path.noLoader, invalidate: invalidate}
					c.reader = c.open(Tagged, func(s *Setup) { s.Once, s.Local = condition == "unconfirmed", condition == "OpenLocal" })
					c.Put("k", OldRow)
					if c.noLoader {
						MustDo(t, c.reader.Set(t.Context(), "k", OldRow))
					}
					c.reader.MustGet(t, "k", OldRow)
					AwaitIdle(t, c.reader.Client)
					finish := func() {}
					if path.prepare != nil {
						finish = path.prepare(c)
					}
					if got := path.read(t.Context(), c.reader); got != OldRow {
						t.Fatalf("before the invalidation: %q, want %q", got, OldRow)
					}
					c.Put("k", NewRow)
					reader := apply(c)
					finish()
					for range 2 {
						if got := path.read(t.Context(), reader); got != path.want {
							t.Errorf("after the invalidation: %q, want %q", got, path.want)
						}
					}
				})
			}
		}
	}
}
