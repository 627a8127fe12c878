package transport

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/slot"
)

// slotStride is the number of checks in which the owners of all slots are looked up once.
const slotStride = 16

// RestartWatch detects the restarts of a cluster's masters. Unlike a promotion, a restart does not change the
// cluster's epoch, and an idle client sees no error.
type RestartWatch struct {
	server    *server
	checks    int
	runIDs    map[string]string // by address
	known     atomic.Int64      // the length of runIDs
	anonymous atomic.Bool
}

// WatchRestarts returns a watch for a cluster client.
func (c *Client) WatchRestarts() *RestartWatch {
	return &RestartWatch{server: c.server, runIDs: map[string]string{}}
}

// Ready reports whether the masters are known, so that Check can identify them.
func (w *RestartWatch) Ready() bool { return w.server.discovered.Load() }

// Known returns the number of addresses whose run IDs are known.
func (w *RestartWatch) Known() int { return int(w.known.Load()) }

// Anonymous reports whether a master has refused to identify itself. Check then stops asking.
func (w *RestartWatch) Anonymous() bool { return w.anonymous.Load() }

// Check asks each master for its run ID, and reports whether one has changed. Calls must not overlap.
func (w *RestartWatch) Check(ctx context.Context) (restarted bool) {
	if !w.Ready() || w.Anonymous() {
		return false
	}
	masters := w.masters(ctx)
	runIDs := make([]string, len(masters))
	var calls sync.WaitGroup
	for i, node := range masters {
		calls.Go(func() { runIDs[i] = w.runID(ctx, node) })
	}
	calls.Wait()
	for i, id := range runIDs {
		if addr := masters[i].Options().Addr; id != "" {
			restarted = restarted || w.runIDs[addr] != "" && w.runIDs[addr] != id
			w.runIDs[addr] = id
		} else if w.runIDs[addr] != "" && w.Anonymous() { // it may have restarted with other permissions
			restarted = true
		}
	}
	w.known.Store(int64(len(w.runIDs)))
	return restarted
}

// masters returns the owners of the slots, according to the slot map of go-redis.
func (w *RestartWatch) masters(ctx context.Context) (nodes []*redis.Client) {
	w.checks++
	for n := range slot.Count {
		if n%slotStride == w.checks%slotStride {
			w.server.master(ctx, slot.Tag(n))
		}
		if node := w.server.owners[n].Load(); node != nil && !slices.Contains(nodes, node) {
			nodes = append(nodes, node)
		}
	}
	return nodes
}

// runID returns "" if the node does not tell. It bypasses the circuit breaker, which describes the application's calls.
func (w *RestartWatch) runID(ctx context.Context, node *redis.Client) string {
	command := NewCommand(ctx, "info", "server")
	if w.server.breakerFor(node).runner.Do(ctx, command) != nil {
		return ""
	}
	info, err := command.Text()
	id := InfoField(info, "run_id")
	class := Classify(err)
	answered := class == OK || class == Denied || class == Reply
	if answered && id == "" {
		w.anonymous.Store(true)
	}
	return id
}
