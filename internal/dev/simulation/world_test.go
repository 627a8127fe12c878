package simulation

import (
	"context"
	"fmt"
	"io"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// world is one run of a scenario.
type world struct {
	scenario
	began  time.Time
	faults []*step

	mu sync.Mutex // guards the remaining fields, and the state of connections and servers
	history
	db                       *database
	server                   *redisServer // nil while it is down
	servers                  int
	lastOutage               *step
	snapshots                map[*step]snapshot
	processes                []*process // the latest of each slot
	token                    string     // of the session that all processes share
	instants                 map[time.Duration]bool
	held                     []*stream
	hasTagSet                bool
	highestEpoch, highestTag float64     // of the cache values, on any server
	leftovers                []violation // of Clean
}

func (w *world) now() time.Duration { return time.Since(w.began) }

func (w *world) locked(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

// unique returns the first time from at on that it has not returned before, because the order of simultaneous timers
// is random. It requires w.mu.
func (w *world) unique(at time.Duration) time.Duration {
	for w.instants[at] {
		at += 11
	}
	w.instants[at] = true
	return at
}

// schedule calls f at a time, with w.mu held.
func (w *world) schedule(at time.Duration, f func()) {
	time.AfterFunc(at-w.now(), func() { w.locked(f) })
}

// sleepUntil sleeps until a time, or later if the process is paused then.
func (p *process) sleepUntil(ctx context.Context, at time.Duration) error {
	w := p.w
	w.locked(func() { at = w.unique(w.after(p, max(at, w.now()+1), pause)) })
	return sleep(ctx, at-w.now())
}

// yield gives the next action of a process its own instant.
func (p *process) yield() { _ = p.sleepUntil(context.Background(), 0) }

// unclean records a violation of Clean. It requires w.mu.
func (w *world) unclean(format string, args ...any) {
	w.leftovers = append(w.leftovers, violation{"Clean", span{w.now(), w.now()}, fmt.Sprintf(format, args...)})
}

// hangLimit is how long after the last fault a call counts as hung.
const hangLimit = 2 * time.Minute

// run runs a scenario in fake time.
func run(t *testing.T, s scenario) (w *world) {
	w = &world{scenario: s, db: newDatabase(s.config.Keys), snapshots: map[*step]snapshot{}, instants: map[time.Duration]bool{}}
	w.holdings, w.changed = map[int][]holding{}, map[*step]map[string]bool{}
	w.counterChanges = map[string][]counterChange{}
	for i := range s.steps {
		if s.steps[i].isFault() {
			w.faults = append(w.faults, &s.steps[i])
		}
	}
	currentJitter.Store(new(w.jitterSource()))
	defer func() {
		if failure := recover(); failure != nil {
			if !strings.Contains(fmt.Sprint(failure), "deadlock") { // from synctest
				panic(failure)
			}
			w.leftovers = append(w.leftovers, violation{"Clean", span{everything, everything}, "goroutines are left after Close"})
		}
	}()
	// go-redis keeps timers in a sync.Pool, and those of an earlier run must not be used. Two collections empty it.
	runtime.GC()
	runtime.GC()
	synctest.Test(t, func(*testing.T) { w.play() })
	return w
}

func (w *world) play() {
	w.began, w.server = time.Now(), newRedisServer(w, 0, 0, nil)
	for slot := range w.config.Processes {
		time.Sleep(137 * time.Microsecond) // separates the timers of the processes
		w.processes = append(w.processes, w.startProcess(slot, 0))
	}
	var running sync.WaitGroup
	var quiet time.Duration // when the effects of the last fault have ended
	for _, f := range w.faults {
		quiet = max(quiet, f.end()+recovery+w.config.MaxSkew) // a restored lease lasts longer on a server whose clock is behind
		if f.loss > 0 && f.loss != everything {
			w.schedule(f.at-f.loss, func() { w.takeSnapshot(f) })
		}
	}
	for i := range w.steps {
		s := &w.steps[i]
		time.Sleep(max(s.at-w.now(), 1))
		if s.isFault() {
			running.Go(func() { w.inject(s) })
		} else if p := w.process(s.process); p != nil {
			running.Go(func() { p.perform(s) })
		}
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		running.Wait()
		time.Sleep(quiet - w.now())
		w.converge()
	}()
	select {
	case <-done:
	case <-time.After(max(0, quiet-w.now()) + hangLimit): // Prompt reports the calls that have not returned
	}
	w.shutDown()
}

// process returns the process in a slot, or nil if it is dead.
func (w *world) process(slot int) *process {
	w.mu.Lock()
	defer w.mu.Unlock()
	if p := w.processes[slot]; !p.dead() {
		return p
	}
	return nil
}

// takeSnapshot saves the data with which the server of a fault will come back. It requires w.mu.
func (w *world) takeSnapshot(f *step) {
	if w.server == nil {
		w.snapshots[f] = w.snapshots[w.lastOutage]
	} else {
		w.snapshots[f] = w.server.snapshot()
	}
}

// inject runs the faults that have an action of their own. The network and the database look up the others.
func (w *world) inject(f *step) {
	w.mu.Lock()
	defer w.mu.Unlock()
	who, text := "all", f.describeFault()
	if f.process != allProcesses {
		who = w.processes[f.process].name
	}
	switch {
	case f.action == cut && w.server != nil:
		for _, c := range w.server.conns {
			if f.affects(c.process.slot) {
				c.reset()
			}
		}
	case f.action == flush && w.server != nil:
		before := w.server.snapshot()
		w.server.data.FlushAll()
		w.observeFault(f, before)
	case f.action == evict && w.server != nil:
		before := w.server.snapshot()
		text += ": " + w.server.evict(f.amount)
		w.observeFault(f, before)
	case f.is(restart, failover):
		defer w.replaceServer(f)
	case f.action == kill && !w.processes[f.process].dead():
		defer w.replaceProcess(f)
	}
	w.events = append(w.events, event{f.at, who, "FAULT: " + text})
}

// replaceServer stops the server and starts another one after the fault. After a failover, the connections to the
// old server hang until a second later, when keepalives fail. It releases w.mu while it waits.
func (w *world) replaceServer(f *step) {
	for w.server == nil { // the faults that were due during the startup all begin at its end
		rest := w.lastOutage.duration
		w.mu.Unlock()
		time.Sleep(rest)
		w.mu.Lock()
	}
	if f.loss == 0 {
		w.takeSnapshot(f)
	}
	old := w.server
	before := old.snapshot()
	for _, c := range old.conns {
		if f.action == restart {
			c.reset()
		} else {
			c.disconnect()
			w.schedule(f.end()+time.Second, c.reset)
		}
	}
	w.server, w.lastOutage = nil, f
	w.mu.Unlock()
	old.data.Close()
	time.Sleep(f.duration)
	w.mu.Lock()
	w.servers++
	w.server = newRedisServer(w, w.servers, f.skew, w.snapshots[f])
	w.server.promoted = f.action == failover
	w.observeFault(f, before)
}

// replaceProcess kills a process and starts another one after the fault. The old one can no longer reach Redis or
// commit, and is closed only to end its goroutines. It releases w.mu while it waits.
func (w *world) replaceProcess(f *step) {
	old := w.processes[f.process]
	old.life.end = w.now()
	for _, c := range old.conns {
		c.up.send(segment{last: true})
		c.up.broken, c.down.broken, c.down.queue, c.err = true, true, nil, io.EOF
		c.wake()
	}
	w.mu.Unlock()
	var closing sync.WaitGroup
	closing.Go(func() { _ = old.close() })
	time.Sleep(f.duration)
	p := w.startProcess(f.process, strings.Count(old.name, "'")+1)
	w.locked(func() { w.processes[f.process] = p })
	closing.Wait()
	w.mu.Lock()
}

// observeCommand records the leases that a read found, changed values and epochs, and a new tag set. It requires w.mu.
func (w *world) observeCommand(c *conn, args []string) {
	p := c.process
	if touchesValues(args) {
		w.observeValues(p, c.sent, args)
	}
	w.observeCounters(args)
	for _, key := range args[1:] {
		if (args[0] == "get" || args[0] == "mget") && w.server.holdsLease(key) {
			w.leasesSeen = append(w.leasesSeen, leaseSeen{p, key, w.now()})
		}
	}
	if exists := w.server.data.Exists(tagSetKey); exists != w.hasTagSet {
		if w.hasTagSet = exists; exists {
			w.tagSets = append(w.tagSets, w.now())
		}
	}
	if *trace {
		w.events = append(w.events, event{w.now(), p.name, "    redis: " + describeCommand(args)})
	}
}
