package transport

import (
	"context"
	"slices"
	"time"
)

// A client that With has made sends its small calls as guests of the original client, its host, while that is busy with
// the same node. A guest joins the host's next round trip, but keeps its own budget. If that round trip is large or does
// not begin soon, the guest goes to its home queue.
//
// Redis pauses writes during a planned failover, and with them the rest of their pipeline. If a round trip with guests
// stalls, its reads are therefore sent again. Further calls stay at home until one is answered promptly there.
//
// A round trip also stalls if a value is much larger than expected. Reading that again would halve the bandwidth of both
// transfers, so the lengths are probed first. The host then takes no guests for as long as large values recur.

const (
	// maxSharedBytes limits a round trip with guests, so that no call waits for a long transfer of the other client.
	maxSharedBytes = minBatchBytes
	maxGuestBytes  = maxSharedBytes / 4
	// maxSharedLatency is the latency from which waiting for a worker of the host costs more than a round trip saves.
	maxSharedLatency = 500 * time.Microsecond
)

// visit offers a call to the host. If it reports true, the host has taken it, and the caller must leave q.work.
func (q *queue) visit(c *call, deadline time.Duration) bool {
	if !q.prompt.Load() || c.readsKeys() || q.bytes(c) > maxGuestBytes {
		return false
	}
	host := q.host
	if !host.runner.interruptible() || host.runner.roundTripTime() >= maxSharedLatency || host.readsLargeValues() {
		return false
	}

	host.mu.Lock()
	defer host.mu.Unlock()
	if !host.busyLocked() || len(host.guests) >= MaxBatch || host.closed {
		return false
	}
	if !q.work.Enter() {
		return false
	}
	c.deadline = deadline
	c.finished.Store(false)
	host.guests = append(host.guests, c)
	host.serveLocked()
	return true
}

// observePrompt records the duration and the outcome of one of the queue's own round trips.
func (q *queue) observePrompt(took time.Duration, outcome error) {
	if q.host != nil {
		q.prompt.Store(outcome == nil && took < q.host.maxQueueDelay())
	}
}

// observeTransfer records the duration and the actual size of a round trip with reads.
func (q *queue) observeTransfer(took time.Duration, bytes int64) {
	if bytes > maxSharedBytes && took >= q.maxQueueDelay() {
		q.largeUntil.Store(int64(q.now() + largeTTL))
	}
}

func (q *queue) readsLargeValues() bool {
	return q.large.active.Load() || q.now() < time.Duration(q.largeUntil.Load())
}

// addGuestsLocked adds the guests that fit to a round trip of the given size, and sends the others home.
func (q *queue) addGuestsLocked(w *worker, commands int, bytes int64) {
	for _, c := range q.guests {
		withCommands := commands + len(c.cmds)
		withBytes := bytes + q.bytes(c)
		fits := withCommands <= MaxBatch && withBytes <= maxSharedBytes
		if !fits || !c.home.prompt.Load() {
			c.goHome()
			continue
		}
		if c.claimed.CompareAndSwap(false, true) {
			w.calls = append(w.calls, c)
			w.guestsHome = c.home
			commands = withCommands
			bytes = withBytes
		}
	}
	q.guests = slices.Delete(q.guests, 0, len(q.guests))
}

// dismissGuestsLocked sends the waiting guests home.
func (q *queue) dismissGuestsLocked() {
	for _, c := range q.guests {
		c.goHome()
	}
	q.guests = slices.Delete(q.guests, 0, len(q.guests))
}

func (c *call) goHome() {
	if err := c.home.enqueue(c, c.deadline); err != nil {
		c.finish(err)
	}
}

// beginSharing prepares a round trip if it has guests. One call, which is sent last, reads the keys of all the others,
// because those may be sent again and return while this round trip still uses its arguments and results.
func (w *worker) beginSharing(epoch time.Time) {
	if w.guestsHome == nil {
		return
	}
	lastGuest := w.calls[len(w.calls)-1]
	w.timeout = max(w.timeout, lastGuest.deadline-w.began.Sub(epoch))

	all := &call{keys: make([]string, 0, len(w.keysRead))}
	for _, c := range w.calls {
		all.keys = append(all.keys, c.keys...)
	}
	all.reads = make([]Read, len(all.keys))
	w.sent = slices.DeleteFunc(slices.Clone(w.calls), (*call).readsKeys)
	w.sent = append(w.sent, all)
}

func (w *worker) allReads() *call { return w.sent[len(w.sent)-1] }

// endSharing gives the reads of a round trip with guests their results, unless they have been sent again.
func (w *worker) endSharing() {
	if w.guestsHome == nil {
		return
	}
	w.guestsHome = nil

	reads := w.allReads().reads
	for _, c := range w.calls {
		n := copy(c.reads, reads)
		reads = reads[n:]
	}
}

// giveUpLocked lets another worker take the place of one whose round trip has stalled, and rescues its reads.
func (q *queue) giveUpLocked(w *worker) {
	w.guestsHome.prompt.Store(false)
	w.stalled = true
	q.stalled++
	if len(q.waiting) > 0 {
		q.serveLocked()
	}
	if all := w.allReads(); len(all.keys) > 0 {
		q.work.Go(func() { q.rescue(w, all) })
	}
}

// rescue sends the reads of a stalled round trip again, unless their size explains the stall. all identifies that round trip.
func (q *queue) rescue(w *worker, all *call) {
	if q.totalLength(all.keys) > maxSharedBytes {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if stillStalled := w.guestsHome != nil && w.allReads() == all; stillStalled {
		q.requeueLocked(w, (*call).readsKeys)
		q.serveLocked()
	}
}

// totalLength returns the size of the values of keys, or 0 if Redis does not tell it.
func (q *queue) totalLength(keys []string) (total int64) {
	ctx := context.Background()
	cmds := commandPerKey(ctx, "strlen", keys)
	if err := q.breaker.runner.do(ctx, q.budget, cmds); err != nil {
		return 0
	}
	for _, cmd := range cmds {
		length, _ := cmd.Int64()
		total += length
	}
	return total
}
