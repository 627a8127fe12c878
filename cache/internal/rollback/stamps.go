package rollback

import (
	"context"
	_ "embed"
	"maps"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/option"
	"github.com/go-nearside/nearside/internal/servertime"
	"github.com/go-nearside/nearside/internal/transport"
)

// Only a process that knew the old server can tell what a new one lacks. Each cache therefore has a stamp on each primary, with the
// run ID of the server on which it was last checked. A process that has stamped a cache vouches for it on any later server, because
// its marks reveal a loss. Any other that finds the stamp of another server waits for such a survivor, and then invalidates the cache.
//
// A stamp is "<run ID> <time of a mark>". While a survivor is awaited, "<run ID> <server's time>" of its discovery follows.

//go:embed stamps.lua
var stampsLua string

var stampsScript = transport.NewScript("stamps", marksLibrary.Link(stampsLua)).Repeatable()

// The results of stamps.lua.
const (
	stamped   = iota
	awaited   // it was last checked on another server
	unchecked // and no survivor has vouched for it within Grace
)

const (
	// restampAfter is how often a stamp is renewed, so that Redis does not evict it. A client with many caches waits for
	// restampPerCache each instead.
	restampAfter    = time.Minute
	restampPerCache = 100 * time.Millisecond
	// stampMargin is how much longer than the entries a stamp lasts, because they are stored between its renewals.
	stampMargin = 24 * time.Hour
	// stampsPerScript keeps a script from blocking Redis.
	stampsPerScript = 200
)

// stamp is the last one that this process has stored for a cache on a primary.
type stamp struct {
	server string
	at     servertime.Client
	losses uint64 // Repairer.losses before that
}

// StampKey returns the key of the stamp of a cache, on the primary of a key of marks.
func StampKey(marks, cache string) string { return marks + ":checked:" + option.Escape(cache) }

// CheckServersNow wakes CheckServers, because a cache or a server is new.
func (r *Repairer) CheckServersNow() {
	select {
	case r.checkNow <- struct{}{}:
	default:
	}
}

// CheckServers keeps the stamps of the caches current, until the client closes.
func (r *Repairer) CheckServers() {
	for {
		r.checkServers(r.Lifetime)
		select {
		case <-time.After(Grace / claimChecks):
		case <-r.checkNow:
		case <-r.Lifetime.Done():
			return
		}
	}
}

func (r *Repairer) checkServers(ctx context.Context) {
	caches := slices.DeleteFunc(slices.Collect(r.Caches), func(c *Cache) bool { return c.engine.Kind.Irreplaceable })
	expired := r.Client.Clock.Now().Add(-max(restampAfter, time.Duration(len(caches))*restampPerCache))
	losses := r.losses.Load()
	servers := r.Marks.servers()

	doubts := map[*Cache]*doubt{}
	for key, server := range servers {
		due := slices.DeleteFunc(slices.Clone(caches), func(c *Cache) bool {
			last := c.stamps[key]
			return last.server == server && last.at > expired && last.losses == losses
		})
		r.stampAll(ctx, key, server, due, doubts)
	}
	maps.DeleteFunc(doubts, func(_ *Cache, d *doubt) bool { return !d.overdue })
	r.settle(ctx, doubts)

	for key, server := range servers {
		var settled []*Cache
		for c, d := range doubts {
			if d.settled && slices.Contains(d.primaries, key) {
				c.stamps[key] = stamp{server: server} // it vouches from now on
				settled = append(settled, c)
			}
		}
		r.stampAll(ctx, key, server, settled, nil)
	}
}

// doubt describes a cache for which no survivor has vouched. It is settled on all of its primaries at once, because an
// invalidation covers the whole cluster.
type doubt struct {
	primaries    []string
	overdue      bool // on one of them, the wait has ended
	fromSnapshot bool // one of them has restarted from a snapshot
	settled      bool
}

// stampAll runs the script for caches, and adds those that it has not stamped to doubts. It leaves failures to the next round.
func (r *Repairer) stampAll(ctx context.Context, key, server string, caches []*Cache, doubts map[*Cache]*doubt) {
	for some := range slices.Chunk(caches, stampsPerScript) {
		next := stamp{server: server, at: r.Client.Clock.Now(), losses: r.losses.Load()}
		command := r.stampCommand(ctx, key, next, some)
		if err := r.Marks.Send(ctx, command); err != nil {
			return
		}
		reply, _ := command.Int64Slice()
		if len(reply) != 1+len(some) {
			return
		}

		for i, c := range some {
			switch reply[1+i] {
			case stamped:
				c.noteStamp(key, next)
			case awaited, unchecked:
				if doubts[c] == nil {
					doubts[c] = new(doubt)
				}
				doubts[c].primaries = append(doubts[c].primaries, key)
				doubts[c].overdue = doubts[c].overdue || reply[1+i] == unchecked
				doubts[c].fromSnapshot = doubts[c].fromSnapshot || reply[0] == 1
			}
		}
	}
}

func (r *Repairer) stampCommand(ctx context.Context, key string, next stamp, caches []*Cache) *transport.Command {
	keys := []string{key}
	args := []string{next.server, r.Marks.markAt(next.at).text(), strconv.FormatInt(Grace.Microseconds(), 10)}
	for _, c := range caches {
		life := next.at.Sub(c.engine.Tiers.Pending.Horizon())
		vouches := ""
		if c.vouchesOn(key, next.server) {
			vouches = "1"
		}
		keys = append(keys, StampKey(key, c.engine.Name))
		args = append(args, transport.Millis(life+stampMargin), vouches)
	}
	return stampsScript.CommandOf(ctx, keys, args...)
}

func (c *Cache) noteStamp(key string, s stamp) {
	c.stamps[key] = s
	c.stampedOn[s.server] = s.at
	maps.DeleteFunc(c.stampedOn, func(_ string, at servertime.Client) bool { return s.at.Sub(at) > stampMargin })
}

// vouchesOn reports whether this process has stamped the cache at a key or on a server. A resharding gives a server another key,
// which may have an old stamp.
func (c *Cache) vouchesOn(key, server string) bool {
	return c.stamps[key].server != "" || c.stampedOn[server] != 0
}

// settle invalidates the caches that need it.
func (r *Repairer) settle(ctx context.Context, doubts map[*Cache]*doubt) {
	var all errgroup.Group
	all.SetLimit(concurrentRepairs)
	for c, d := range doubts {
		all.Go(func() error {
			d.settled = c.settle(ctx, d.fromSnapshot)
			return nil
		})
	}
	_ = all.Wait()
}

// settle keeps the values that cannot be reloaded unless they are from a snapshot, because a promotion or an append-only file
// rarely loses anything.
func (c *Cache) settle(ctx context.Context, fromSnapshot bool) (settled bool) {
	const problem = "nearside: no process has had this cache open since the previous Redis server, which may have had later changes, so "
	switch {
	case c.engine.Tiers.Pending.AllPending(): // an earlier round has failed
		return false
	case c.canReload():
		c.engine.Log.Warn(problem + "this cache is invalidated")
	case fromSnapshot:
		c.engine.Log.Error(problem + "this cache is emptied, because the snapshot may contain values that were removed; set appendonly yes")
	default:
		return true
	}
	return store.Applied(c.engine.Invalidator.InvalidateAll(ctx))
}
