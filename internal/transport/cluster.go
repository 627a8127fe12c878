package transport

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
)

// Calls to a cluster go to the queue of each key's node. They go through go-redis's own routing
// only until the nodes are discovered, and to follow MOVED and ASK.

// maxNodes limits the number of queues while cluster nodes come and go.
const maxNodes = 1000

// queueFor returns the queue of a key's node. It does not wait for the slot map.
func (c *Client) queueFor(ctx context.Context, key string) *queue {
	if !c.server.discovered.Load() {
		return c.root
	}
	node := c.server.master(ctx, key)
	c.mu.RLock()
	q := c.queues[node]
	c.mu.RUnlock()
	if q != nil {
		return q
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.queues[node] == nil {
		if c.closed || len(c.queues) > maxNodes {
			return c.root
		}
		c.queues[node] = newQueue(c, c.server.breakerFor(node))
	}
	return c.queues[node]
}

// perNode groups n keys by node, and calls send concurrently with the indexes of each group. It
// returns an error only if all groups fail.
func (c *Client) perNode(ctx context.Context, n int, key func(i int) string, send func(q *queue, indexes []int) error) error {
	type part struct {
		queue   *queue
		indexes []int
		err     error
	}
	var parts []*part
	for i := range n {
		q := c.queueFor(ctx, key(i))
		at := slices.IndexFunc(parts, func(p *part) bool { return p.queue == q })
		if at < 0 {
			at = len(parts)
			parts = append(parts, &part{queue: q})
		}
		parts[at].indexes = append(parts[at].indexes, i)
	}
	var others sync.WaitGroup
	for _, p := range parts[1:] {
		others.Go(func() { p.err = send(p.queue, p.indexes) })
	}
	err := send(parts[0].queue, parts[0].indexes)
	others.Wait()
	for _, p := range parts[1:] {
		if err != nil && (p.err == nil || Unknown(p.err)) { // never hide that a command may have run
			err = p.err
		}
	}
	return err
}

func pick[T any](all []T, indexes []int) []T {
	picked := make([]T, len(indexes))
	for i, at := range indexes {
		picked[i] = all[at]
	}
	return picked
}

func (c *Client) clusterDo(ctx context.Context, cmds []*Command, flags callFlags) error {
	began := time.Now()
	if !c.server.discovered.Load() {
		return c.route(ctx, cmds, flags)
	}
	return c.perNode(ctx, len(cmds), func(i int) string { return cmds[i].Key() }, func(q *queue, indexes []int) (err error) {
		part := cmds
		if len(indexes) == len(cmds) {
			err = q.do(ctx, part, flags)
		} else {
			part = pick(cmds, indexes)
			err = sendCopies(ctx, part, func(copies []*Command) error { return q.do(ctx, copies, flags) })
		}
		c.server.observe(err)
		if err != nil {
			return err
		}
		c.follow(ctx, began, c.redirected(part), flags)
		return nil
	})
}

// redirected examines the replies of a node, and returns the commands that must be sent to another one.
func (c *Client) redirected(cmds []*Command) (moved []*Command) {
	for _, cmd := range cmds {
		c.server.observe(cmd.Err())
		if isRedirect(cmd.Err()) {
			moved = append(moved, cmd)
		}
	}
	return moved
}

// awaitDiscovery waits for at most one budget until the first attempt to load the slot map has ended.
func (c *Client) awaitDiscovery(ctx context.Context) {
	if c.server.discovered.Load() {
		return
	}
	select {
	case <-c.server.discoveryEnded:
	case <-time.After(c.budget):
	case <-ctx.Done():
	}
}

func (c *Client) clusterGet(ctx context.Context, key string) (string, error) {
	began := time.Now()
	if c.server.discovered.Load() {
		value, err := c.queueFor(ctx, key).get(ctx, key)
		c.server.observe(err)
		if !isRedirect(err) {
			return value, err
		}
	}
	get := NewCommand(ctx, "get", key)
	c.follow(ctx, began, []*Command{get}, 0)
	return get.Text()
}

func (c *Client) clusterGetMany(ctx context.Context, keys []string, valueSize int64, reads []Read) error {
	began := time.Now()
	if !c.server.discovered.Load() {
		gets := commandPerKey(ctx, "get", keys)
		err := c.route(ctx, gets, 0)
		for i := 0; err == nil && i < len(gets); i++ {
			reads[i].Value, reads[i].Err = gets[i].Text()
		}
		return err
	}
	return c.perNode(ctx, len(keys), func(i int) string { return keys[i] }, func(q *queue, indexes []int) error {
		part := make([]Read, len(indexes))
		err := q.getMany(ctx, pick(keys, indexes), valueSize, part)
		var moved []int
		for i, at := range indexes {
			reads[at].Err = err
			if err == nil {
				reads[at] = part[i]
			}
			c.server.observe(reads[at].Err)
			if isRedirect(reads[at].Err) {
				moved = append(moved, at)
			}
		}
		gets := commandPerKey(ctx, "get", pick(keys, moved))
		c.follow(ctx, began, gets, 0)
		for i, at := range moved {
			reads[at].Value, reads[at].Err = gets[i].Text()
		}
		return err
	})
}

// follow routes commands within the rest of their call's budget, and stores a result in each.
func (c *Client) follow(caller context.Context, began time.Time, cmds []*Command, flags callFlags) {
	if len(cmds) == 0 {
		return
	}
	ctx, cancel := context.WithDeadline(caller, began.Add(c.budget))
	defer cancel()
	_ = sendCopies(ctx, cmds, func(copies []*Command) error {
		err := c.route(ctx, copies, flags)
		if errors.Is(err, context.DeadlineExceeded) && caller.Err() == nil {
			return ErrBudget
		}
		return err
	})
}

// route sends commands through the go-redis cluster client, bypassing the queues.
func (c *Client) route(ctx context.Context, cmds []*Command, flags callFlags) error {
	if c.root.breaker.rejects(c.budget, flags) {
		return ErrBreakerOpen
	}
	key := cmds[0].Key()
	began := time.Now()
	err := c.root.runner.Do(ctx, cmds...)
	c.root.breaker.record(began, key, outcome(err, cmds))
	c.root.breaker.recordCall(flags, err, cmds)
	if Classify(err) != Caller {
		c.server.onTrip(time.Since(began), len(cmds), err)
	}
	c.server.discovered.CompareAndSwap(false, err == nil)
	return err
}

// sendCopies passes copies of cmds to send, and stores their results, or the error of send, in cmds.
// Unlike the copies, cmds can therefore be read even if the round trip was abandoned.
func sendCopies(ctx context.Context, cmds []*Command, send func([]*Command) error) error {
	copies := make([]*Command, len(cmds))
	for i, cmd := range cmds {
		copies[i] = cmd.Copy(ctx)
	}
	err := send(copies)
	for i, cmd := range cmds {
		cmd.SetErr(err)
		if err == nil {
			cmd.setResult(copies[i])
		}
	}
	return err
}

func isRedirect(err error) bool {
	if err == nil || err == redis.Nil {
		return false
	}
	return redis.HasErrorPrefix(err, "MOVED") || redis.HasErrorPrefix(err, "ASK")
}
