package transport

import (
	"slices"
	"time"
)

// A client that With has made sends its small calls as guests of the original client, its host, while that is busy with
// the same node. A guest joins the host's next round trip, but keeps its own budget. If that round trip is large or does
// not begin soon, the guest goes to its home queue.
//
// Redis pauses writes during a planned failover, and with them the rest of their pipeline. If a round trip with guests
// stalls, its reads are therefore sent again. Further calls stay at home until one is answered promptly there.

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
	if !host.runner.interruptible() || host.runner.roundTripTime() >= maxSharedLatency {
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
func (w *worker) beginSharing() {
	if w.guestsHome == nil {
		return
	}
	w.timeout = max(w.timeout, w.guestsHome.budget)

	all := &call{keys: make([]string, 0, len(w.keysRead))}
	for _, c := range w.calls {
		all.keys = append(all.keys, c.keys...)
	}
	all.reads = make([]Read, len(all.keys))
	w.sent = slices.DeleteFunc(slices.Clone(w.calls), (*call).readsKeys)
	w.sent = append(w.sent, all)
}

// endSharing gives the reads of a round trip with guests their results, unless they have been sent again.
func (w *worker) endSharing() {
	if w.guestsHome == nil {
		return
	}
	w.guestsHome = nil

	reads := w.sent[len(w.sent)-1].reads
	for _, c := range w.calls {
		n := copy(c.reads, reads)
		reads = reads[n:]
	}
}

// giveUpLocked leaves a stalled round trip to its commands. Another worker takes the place of w, and sends the reads again.
func (q *queue) giveUpLocked(w *worker) {
	w.guestsHome.prompt.Store(false)
	w.stalled = true
	q.stalled++
	q.requeueLocked(w, (*call).readsKeys)
	if len(q.waiting) > 0 {
		q.serveLocked()
	}
}
