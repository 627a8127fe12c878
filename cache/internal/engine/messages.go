package engine

import (
	"context"

	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/invalidation"
)

// Subscribe applies the cache's bus messages until stop is called, and remembers them for a failover. The client
// handles gaps.
func (e *Engine) Subscribe(bus *invalidation.Bus) (stop func()) {
	// Inline, because a received invalidation must apply to every later read.
	stops := []func(){bus.Subscribe(e.Name, invalidation.Handler{Inline: true, Keys: e.receiveKeys, Wake: e.waiters.wake, All: e.receiveAll})}
	for _, onlyLoaded := range []bool{false, true} {
		repaired := func(keys []string) { e.Pending.Repaired(keys, onlyLoaded) }
		stops = append(stops, bus.Subscribe(store.RepairName(e.Name, onlyLoaded), invalidation.Handler{Inline: true, Wake: repaired}))
	}
	return func() {
		for _, stop := range stops {
			stop()
		}
	}
}

func (e *Engine) receiveKeys(encoded []string) {
	for _, key := range encoded {
		e.evictInvalidated(key)
	}
	e.waiters.wake(encoded)
	if e.loader != nil || e.fetched.Load() { // otherwise there is nothing that a repair may delete
		for _, key := range encoded {
			e.Pending.Heard(e.keys.Prefix + key)
		}
	}
	e.Counters.Received.Add(uint64(len(encoded)))
}

func (e *Engine) receiveAll() {
	e.Validity.Epochs.Invalidate()
	if !e.Pending.MayHaveOnlyCopies.Load() {
		e.Pending.Heard("") // the server may fail before the epoch is read
	}
	if e.epochDue.Add(1) == 1 {
		e.rt.Work.Go(e.rememberEpoch)
	}
}

// rememberEpoch reads the epoch that another process has started, so that a replay can restore it. Starting a new
// one would invalidate the values that were set since.
func (e *Engine) rememberEpoch() {
	for due := e.epochDue.Load(); due > 0; due = e.epochDue.Add(-due) {
		if _, epoch := e.Validity.Epochs.Fetch(context.Background(), nil); epoch != 0 {
			e.Pending.HeardAt("", int64(epoch))
		}
	}
}
