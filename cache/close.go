package cache

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"
)

func (c *clientState) Close() error {
	c.mu.Lock()
	first := c.rt.Closed.CompareAndSwap(false, true)
	for _, cache := range c.caches {
		cache.Tiers.Validity.Epochs.SetUnverified() // stops local hits, because invalidations no longer arrive
	}
	c.mu.Unlock()
	if first {
		close(c.rt.Closing)
		c.endLifetime()
		go c.end()
	}
	<-c.ended
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.closeErr
}

// closeGrace is how long Close waits in addition to the Redis timeouts.
const closeGrace = time.Second

func (c *clientState) end() {
	defer close(c.ended)
	deadline := time.Now().Add(closeGrace + 2*(c.config.ReadBudget+c.config.WriteBudget))
	early := deadline.Add(-c.config.WriteBudget) // leaves time for pending deletes, even if other work hangs
	c.ticking.Close(time.Until(early))
	repairs := c.repairer.Work.Close(time.Until(early))
	var upkeep sync.WaitGroup
	upkeep.Go(func() { c.finishUpkeep(deadline) })
	flights := c.rt.Work.Close(time.Until(early)) + c.deletes.Close(time.Until(early)) + c.retries.Close(time.Until(early))
	unconfirmed := c.flushQueues(deadline)
	upkeep.Wait()
	c.finishTokens(deadline)
	unobserved := c.unobserve()
	bus := make(chan error, 1)
	go func() { bus <- c.bus.Close() }()
	loaders := c.rt.Loaders.Close(time.Until(deadline))
	idle := func() time.Duration { return max(minPause, time.Until(deadline)) } // idle workers need a moment to end
	calls := 0
	if !c.Local() {
		calls = c.redis.Read.Close(idle()) + c.redis.Write.Close(idle())
	}
	busErr := <-bus
	for _, cache := range c.members() {
		cache.freeLocal()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if flights+loaders+calls > 0 {
		c.closeErr = wrap("close: still running: %d reads or writes, %d loaders, %d Redis calls", flights, loaders, calls)
	}
	if unconfirmed > 0 {
		c.closeErr = errors.Join(c.closeErr, wrap("close: %d deletes are lost: %w", unconfirmed, ErrUnconfirmed))
	}
	if repairs > 0 {
		c.closeErr = errors.Join(c.closeErr, wrap("close: the repair after a loss of data is incomplete: %w", ErrUnconfirmed))
	}
	c.closeErr = errors.Join(c.closeErr, busErr, unobserved)
}

// flushQueues concurrently flushes the queues that have unconfirmed invalidations, and returns the number of
// invalidations left.
func (c *clientState) flushQueues(deadline time.Time) int {
	ctx, cancel := context.WithDeadline(context.Background(), deadline)
	defer cancel()
	var left atomic.Int64
	var all sync.WaitGroup
	for _, queue := range c.rt.Delivery.Retrying() {
		all.Go(func() { left.Add(int64(queue.Flush(ctx, closeGrace))) })
	}
	all.Wait()
	return int(left.Load())
}

// minPause is the shortest wait in Close, and the polling interval of Check.
const minPause = 100 * time.Millisecond
