package transport

import "time"

const LargeBytes = largeBytes

// Busy returns the number of workers that are making a round trip.
func (c *Client) Busy() (n int) {
	for _, q := range c.allQueues() {
		q.mu.Lock()
		for _, w := range q.workers {
			if !w.began.IsZero() {
				n++
			}
		}
		q.mu.Unlock()
	}
	return n
}

// Waiting returns the number of queued calls.
func (c *Client) Waiting() (n int) {
	for _, q := range c.allQueues() {
		q.mu.Lock()
		n += len(q.waiting)
		q.mu.Unlock()
	}
	return n
}

// BatchBytes returns how many bytes a round trip may transfer.
func (c *Client) BatchBytes() int64 { return c.pace.limit.Load() }

// ShrinkBatches lowers BatchBytes to its minimum, as a timeout of a small batch does.
func (c *Client) ShrinkBatches() { c.pace.observeTimeout(minBatchBytes) }

// Abandoned returns the number of calls that are still running after their callers have returned.
func (r *Runner) Abandoned() int { return int(r.abandoned.Load()) }

// Trips returns the number of round trips.
func (r *Runner) Trips() uint64 { return r.trips.Load() }

// SetDistance replaces the measured latency.
func (c *Client) SetDistance(d time.Duration) { c.root.runner.pool.latency.Store(int64(d)) }

// Renewals returns how often the connections have been replaced.
func (r *Runner) Renewals() uint64 { return r.renewals() }

// EndRoleChecks has the effect of a minute without a READONLY reply.
func (r *Runner) EndRoleChecks() { r.pool.suspects.until.Store(new(time.Now())) }

// DelayTimer makes the timer of the root queue appear to be late by d, as it is in a process that is short of CPU.
func (c *Client) DelayTimer(d time.Duration) {
	c.root.mu.Lock()
	defer c.root.mu.Unlock()
	c.root.timerDue -= d
}
