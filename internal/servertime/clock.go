// Package servertime estimates the clock of a Redis server from the times in its replies.
package servertime

import (
	"math"
	"sync"
	"sync/atomic"
	"time"
)

// Tick is the interval at which a running clock checks for pauses.
const Tick = 10 * time.Millisecond

// Clock is one client's monotonic time, in nanoseconds since it opened, and its estimate of the
// Redis server's time.
type Clock struct {
	start  time.Time
	Coarse atomic.Int64 // the last tick; it lags after a pause, so it must not decide expiry
	Server atomic.Pointer[estimate]

	maxPause int64
	resumed  func()
	ticking  sync.Mutex
}

// NewClock returns a clock that starts at 1, so that 0 can mean "never".
func NewClock() *Clock { return &Clock{start: time.Now().Add(-1), maxPause: math.MaxInt64} }

// Fork returns a clock with the same local time, for the estimate of another server's clock.
func (c *Clock) Fork() *Clock { return &Clock{start: c.start, maxPause: math.MaxInt64} }

// OnResume arranges for resumed to be called after the process was paused for longer than maxPause.
// It must be called before Run and Checked.
func (c *Clock) OnResume(maxPause time.Duration, resumed func()) {
	c.maxPause = int64(max(maxPause, 2*Tick))
	c.resumed = resumed
	c.Coarse.Store(c.Now())
}

// Run advances the coarse clock until stop is closed.
func (c *Clock) Run(stop <-chan struct{}) {
	ticker := time.NewTicker(Tick)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
			c.tick()
		case <-stop:
			return
		}
	}
}

func (c *Clock) tick() {
	c.ticking.Lock()
	defer c.ticking.Unlock()
	now := c.Now()
	if now-c.Coarse.Load() > c.maxPause {
		c.resumed()
	}
	c.Coarse.Store(now) // last, so that Checked waits for resumed
}

// Checked is like Now, but first handles a pause that the ticker has not noticed yet. A request can
// run before the ticker when a stopped process continues.
func (c *Clock) Checked() int64 {
	now := c.Now()
	if now-c.Coarse.Load() > c.maxPause {
		c.tick()
	}
	return now
}

// Now returns the current time on this clock.
func (c *Clock) Now() int64 { return int64(time.Since(c.start)) }

// At converts t to this clock.
func (c *Clock) At(t time.Time) int64 { return int64(t.Sub(c.start)) }

// estimate bounds the offset of the server's clock from the local one, as of the local time at. All
// fields are in nanoseconds.
type estimate struct {
	at, Lower, Upper int64
}

// drift is the inverse of the fastest rate at which two clocks diverge: 200 ppm, twice that of a poor crystal.
const drift = 5000

func (e estimate) aged(now int64) estimate {
	slack := max(0, now-e.at) / drift
	return estimate{at: now, Lower: e.Lower - slack, Upper: e.Upper + slack}
}

// Observe records a server time, in microseconds, from a request that was sent and answered at the given
// local times. The sample narrows the estimate. If the two conflict, a clock was set or the server was
// replaced, so the sample replaces the estimate.
func (c *Clock) Observe(server, sent, received int64) {
	// The upper bound allows for an immediate reply and for drift during its transit.
	sample := estimate{at: received, Lower: server*1000 - received, Upper: (server+1)*1000 - sent + (received-sent)/drift + 1}
	known := c.Server.Load()
	if known != nil {
		old := known.aged(received)
		both := estimate{at: received, Lower: max(old.Lower, sample.Lower), Upper: min(old.Upper, sample.Upper)}
		if both.Lower <= both.Upper {
			sample = both
		}
	}
	c.Server.CompareAndSwap(known, &sample) // a concurrent sample is just as useful
}

// Doubt discards the estimate of the server's clock.
func (c *Clock) Doubt() { c.Server.Store(nil) }

// Exact returns a lower bound of the server's time, in microseconds, that is accurate to 10 ms. It reports
// false if the estimate is less precise, or older than a second, because the clock may have been set since.
func (c *Clock) Exact() (server int64, ok bool) {
	now := c.Now()
	known := c.Server.Load()
	if known == nil || now-known.at > int64(time.Second) || known.Upper-known.Lower > int64(Tick) {
		return 0, false
	}
	return (now + known.aged(now).Lower) / 1000, true
}

// Reading is one instant on the local clock and on the server's.
type Reading struct {
	Now              int64 // on the local clock
	Known            bool  // whether Earliest and Latest are set
	Earliest, Latest int64 // bounds of the server's time, in microseconds
}

// Local converts a past server time to an approximate local time.
func (r *Reading) Local(server int64) int64 {
	return r.Now - max(0, (r.Earliest+r.Latest)/2-server)*1000
}

// Reading returns the current time on both clocks.
func (c *Clock) Reading() Reading {
	r := Reading{Now: c.Now()}
	if known := c.Server.Load(); known != nil {
		e := known.aged(r.Now)
		r.Known = true
		r.Earliest = (r.Now + e.Lower) / 1000
		r.Latest = (r.Now+e.Upper)/1000 + 1
	}
	return r
}
