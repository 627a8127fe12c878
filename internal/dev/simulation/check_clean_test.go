package simulation

import (
	"context"
	"slices"
	"strconv"
	"time"

	bus "github.com/go-nearside/nearside/invalidation"
)

// Clean: once traffic and faults have stopped, every process converges and nothing is left behind.

// converge reads every key in every process, which the other invariants check, and then looks for leftovers.
func (w *world) converge() {
	w.locked(func() { w.finalReads = w.now() })
	background := 500*time.Millisecond + 2*w.config.MaxQuery // for refreshes, fills and releases
	time.Sleep(background)
	w.checkLeases()
	for slot := range w.config.Processes {
		p := w.process(slot)
		for _, name := range w.config.Caches {
			for key := range w.config.Keys {
				p.read(context.Background(), readOf(name, key, ordinary))
			}
		}
	}
	time.Sleep(background)
	w.checkLeases()
	if delay := w.config.Policy.AuditDelay; delay != 0 { // for the second load of an audit
		time.Sleep(delay + background)
	}
	for slot := range w.config.Processes {
		w.checkIdle(w.process(slot))
	}
}

// checkLeases looks for leases that were not released. It must run before they expire.
func (w *world) checkLeases() {
	p := w.process(0)
	for _, name := range w.config.Caches {
		for key := range w.config.Keys {
			text := strconv.Itoa(key)
			if state := p.caches[name].Look(context.Background(), text); state.LoadingElsewhere || state.Writing {
				w.locked(func() { w.unclean("%s %d still has a lease", name, key) })
			}
		}
	}
}

func (w *world) checkIdle(p *process) {
	stats, flights, pending := p.client.Stats(), 0, 0
	for _, c := range p.client.Caches() {
		s := c.Stats()
		if flights, pending = flights+s.InFlight, pending+s.UnconfirmedKeys; s.Bypassed {
			pending++
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, left := range []struct {
		what string
		n    int
	}{
		{"load slots", stats.LoadsRunning + stats.LoadsWaiting}, {"flights", flights}, {"pending invalidations", pending + stats.UnconfirmedTags},
		{"open circuit breakers", stats.OpenBreakers}, {"stuck calls", stats.StuckCalls},
	} {
		if left.n > 0 {
			w.unclean("%s still has %d %s", p.name, left.n, left.what)
		}
	}
	// A gap discards the local tier. A call that its context ends may leave the fate of its message unknown.
	gaps, timeouts := p.client.Bus().Health().Gaps, slices.ContainsFunc(w.calls, func(c *call) bool { return !c.isRead() && c.err != nil })
	if w.racesWithSubscription(p) {
		delete(gaps, bus.CauseMissing)
	}
	if delete(gaps, bus.CauseSubscribed); len(gaps) > 0 && len(w.faults) == 0 && !timeouts {
		w.unclean("the bus of %s reported gaps without a fault: %v", p.name, gaps)
	}
	if w.config.hasBus() && !p.client.Bus().Live() {
		w.unclean("the bus of %s is still down: %v", p.name, p.client.Bus().Health().Problem)
	}
}

// shutDown closes everything. synctest reports the goroutines that remain.
func (w *world) shutDown() {
	for slot := range w.config.Processes {
		if p := w.process(slot); p != nil {
			err := p.close()
			time.Sleep(time.Millisecond)
			w.locked(func() {
				if err != nil {
					w.unclean("closing %s: %v", p.name, err)
				}
				if slices.ContainsFunc(p.conns, func(c *conn) bool { return !c.closed }) {
					w.unclean("%s has left a connection open", p.name)
				}
			})
		}
	}
	time.Sleep(2 * time.Second) // go-redis tries to dial once a second
	if w.server != nil {
		w.server.data.Close()
	}
}

// racesWithSubscription reports whether another process may have sent several messages at once while p subscribed. They
// can reach Redis out of order, so p cannot tell one that preceded its subscription from a lost one.
func (w *world) racesWithSubscription(p *process) bool {
	const subscribeTrips = 4 // connect, HELLO, CLIENT SETINFO and SUBSCRIBE
	joining, sending := span{p.life.start, p.life.start + subscribeTrips*w.config.roundTrip()}, map[*process]int{}
	return slices.ContainsFunc(w.calls, func(c *call) bool {
		if c.process == p || c.isRead() || !c.overlaps(joining) {
			return false
		}
		sending[c.process]++
		return sending[c.process] > 1 || c.action == invalidateAll // which also covers the index
	})
}
