package cache_test

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/invalidation"
)

const oldRow, newRow = "old|red", "new|red" // with the tag "red"

var invalidationScopes = map[string]func(context.Context, *instance) error{
	"key":         func(ctx context.Context, i *instance) error { return i.Invalidate(ctx, "k") },
	"whole cache": func(ctx context.Context, i *instance) error { return i.InvalidateAll(ctx) },
	"tag":         func(ctx context.Context, i *instance) error { return i.client.InvalidateTags(ctx, "red") },
	"all tags":    func(ctx context.Context, i *instance) error { return i.client.InvalidateAllTags(ctx) },
	"transaction": func(ctx context.Context, i *instance) error {
		ctx, finish := cache.InTx(ctx)
		return errors.Join(i.Set(ctx, "k", "uncommitted"), finish())
	},
}

// readPath is one way to read the key "k".
type readPath struct {
	policy   cache.Policy
	noLoader bool
	// prepare runs once oldRow is cached. The function it returns runs after the invalidation.
	prepare func(*combination) func()
	read    func(context.Context, *instance) string // "" if there is no value
	want    string                                  // after the invalidation
}

func readByGet(ctx context.Context, i *instance) string {
	v, _ := i.Get(ctx, "k")
	return v
}

var readPaths = map[string]readPath{
	"Get": {read: readByGet, want: newRow},
	"GetMany": {want: newRow, read: func(ctx context.Context, i *instance) string {
		rows, _ := i.GetMany(ctx, []string{"k", "other"})
		return rows["k"]
	}},
	"consistent": {want: newRow, policy: cache.Policy{TTL: time.Hour, ReplicaLag: time.Minute}, read: func(ctx context.Context, i *instance) string {
		return readByGet(cache.Consistent(ctx), i)
	}},
	"index": {want: newRow, read: func(ctx context.Context, i *instance) string {
		index, _ := cache.NewIndex(i.Cache, "n", func(context.Context, int) (string, error) { return "k", nil }, func(string) int { return 1 })
		defer index.Close()
		v, _ := index.Get(ctx, 1)
		return v
	}},
	"switched back on": {read: readByGet, want: newRow, prepare: func(c *combination) func() {
		mustDo(c.t, c.reader.SetMode(cache.ModeOff))
		return func() { mustDo(c.t, c.reader.SetMode(cache.ModeOn)) }
	}},
	"no loader": {noLoader: true, read: readByGet},
	"GetCached": {read: func(ctx context.Context, i *instance) string {
		v, _ := i.GetCached(ctx, "k")
		return v
	}},
	"inspect": {read: func(ctx context.Context, i *instance) string {
		state := i.Look(ctx, "k")
		v, _ := cmp.Or(state.Local.Value, state.Redis.Value).(string)
		return v
	}},
	"stale fallback": {read: readByGet, policy: cache.Policy{TTL: 20 * time.Millisecond, StaleTTL: time.Hour}, prepare: func(c *combination) func() {
		c.fail(errors.New("database is down"))
		eventually(c.t, "the entry expires", func() bool { r, _ := c.reader.GetResult(c.t.Context(), "k"); return r.Stale })
		c.reader.client.Idle(c.t)
		return func() {}
	}},
	"refresh-ahead": {read: readByGet, want: newRow, policy: cache.Policy{TTL: time.Minute, RefreshAfter: 1e-4, RetryAfter: time.Minute}, prepare: func(c *combination) func() {
		refresh, loads := c.hold(c.t), c.loads()
		eventually(c.t, "a refresh has read the old row", func() bool { readByGet(c.t.Context(), c.reader); return c.loads() > loads })
		return func() {
			refresh.open()
			c.reader.client.Idle(c.t)
		}
	}},
}

// combination is one case of TestInvalidate_HoldsOnEveryReadPath_Long.
type combination struct {
	*world
	t          *testing.T
	policy     cache.Policy
	noLoader   bool
	reader     *instance
	invalidate func(context.Context, *instance) error
}

func (c *combination) open(options ...func(*setup)) *instance {
	if c.noLoader {
		options = append(options, withoutLoader)
	}
	i := c.instance(c.t, slices.Concat([]func(*setup){withHeartbeat(slowHeartbeat), func(s *setup) { s.policy = c.policy }}, options)...)
	if i.client.Bus() != nil {
		i.awaitLive(c.t)
	}
	return i
}

// loseInFailover restarts Redis from a snapshot that predates the writer's invalidation.
func (c *combination) loseInFailover(writer *instance) {
	mustDo(c.t, c.server.Admin().Save(c.t.Context()).Err())
	mustDo(c.t, c.invalidate(c.t.Context(), writer))
	c.server.Kill(c.t)
	c.server.StartAgain(c.t)
	eventually(c.t, "recovery", func() bool {
		bus, stats := writer.client.Bus().Health(), writer.Stats()
		return bus.Gaps[invalidation.CauseNewServer] > 0 && bus.Live && stats.UnconfirmedKeys == 0 && !stats.Bypassed && !writer.client.TagsPending()
	})
}

// Each condition invalidates the key, and returns an instance that must not serve the old row.
var conditions = map[string]func(*combination) *instance{
	"healthy": func(c *combination) *instance {
		writer, delivered := c.open(tagged), make(chan struct{})
		c.reader.client.Bus().Subscribe("marker", invalidation.Handler{All: func() { close(delivered) }})
		mustDo(c.t, c.invalidate(c.t.Context(), writer))
		mustDo(c.t, writer.client.Bus().PublishAll(c.t.Context(), "marker"))
		receive(c.t, "the messages", delivered)
		return c.reader
	},
	"unconfirmed": func(c *combination) *instance {
		// Without this permission, the invalidation scripts fail before they write anything.
		mustDo(c.t, c.server.Admin().Do(c.t.Context(), "acl", "setuser", "default", "-time").Err())
		if err := c.invalidate(c.t.Context(), c.reader); !errors.Is(err, cache.ErrUnconfirmed) {
			c.t.Fatalf("got %v, want ErrUnconfirmed", err)
		}
		mustDo(c.t, c.server.Admin().Do(c.t.Context(), "acl", "setuser", "default", "+time").Err())
		return c.reader
	},
	"bus gap": func(c *combination) *instance {
		mustDo(c.t, c.invalidate(c.t.Context(), c.open(tagged, func(s *setup) { s.config.Heartbeat = cache.Off })))
		c.server.KillClients(c.t, "pubsub")
		eventually(c.t, "the reader subscribes again", func() bool {
			bus := c.reader.client.Bus().Health()
			return bus.Gaps[invalidation.CauseSubscribed] > 1 && bus.Live
		})
		return c.reader
	},
	"failover": func(c *combination) *instance {
		c.loseInFailover(c.reader)
		return c.reader
	},
	"OpenLocal": func(c *combination) *instance {
		mustDo(c.t, c.invalidate(c.t.Context(), c.reader))
		return c.reader
	},
	"new process": func(c *combination) *instance {
		mustDo(c.t, c.invalidate(c.t.Context(), c.reader))
		return c.open(tagged)
	},
	"write-only process": func(c *combination) *instance {
		c.loseInFailover(c.open()) // it has no tagged cache and never reads
		return c.open(tagged)
	},
}

// No read path returns an invalidated value, under any condition. A new feature adds an entry to one
// of the three tables.
func TestInvalidate_HoldsOnEveryReadPath_Long(t *testing.T) {
	for scope, invalidate := range invalidationScopes {
		for name, path := range readPaths {
			for condition, apply := range conditions {
				t.Run(scope+"/"+name+"/"+condition, func(t *testing.T) {
					t.Parallel()
					server := redistest.Start
					if slices.Contains([]string{"healthy", "new process", "OpenLocal"}, condition) { // these inject no fault
						server = func(t testing.TB, _ ...string) *redistest.Server { return redistest.Shared(t) }
					}
					c := &combination{world: newWorldOn(t, server(t)), t: t, policy: cmp.Or(path.policy, cache.Policy{TTL: time.Hour}), noLoader: path.noLoader, invalidate: invalidate}
					c.reader = c.open(tagged, func(s *setup) { s.once, s.local = condition == "unconfirmed", condition == "OpenLocal" })
					c.put("k", oldRow)
					if c.noLoader {
						mustDo(t, c.reader.Set(t.Context(), "k", oldRow))
					}
					c.reader.mustGet(t, "k", oldRow)
					c.reader.client.Idle(t)
					finish := func() {}
					if path.prepare != nil {
						finish = path.prepare(c)
					}
					if got := path.read(t.Context(), c.reader); got != oldRow {
						t.Fatalf("before the invalidation: %q, want %q", got, oldRow)
					}
					c.put("k", newRow)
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
