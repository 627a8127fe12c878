// Package servertime estimates the clock of a Redis server from the times in its replies.
//
// The client's clock and the server's have different origins and units, so each has its own type: Client and Server. Only
// a Clock and its Reading convert between them.
package servertime

import (
	"math"
	"sync"
	"sync/atomic"
	"time"
)

// Tick is the interval at which a running clock checks for pauses.
const Tick = 10 * time.Millisecond

// Clock is one client's monotonic time, and its estimate of the Redis server's time.
type Clock struct {
	start  time.Time
	Coarse Atomic[Client] // the last tick; it lags after a pause, so it must not decide expiry
	Server atomic.Pointer[estimate]

	maxPause time.Duration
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
	c.maxPause = max(maxPause, 2*Tick)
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
	if now.Sub(c.Coarse.Load()) > c.maxPause {
		c.resumed()
	}
	c.Coarse.Store(now) // last, so that Checked waits for resumed
}

// Checked is like Now, but first handles a pause that the ticker has not noticed yet. A request can
// run before the ticker when a stopped process continues.
func (c *Clock) Checked() Client {
	now := c.Now()
	if now.Sub(c.Coarse.Load()) > c.maxPause {
		c.tick()
	}
	return now
}

// Now returns the current time on this clock.
func (c *Clock) Now() Client { return Client(time.Since(c.start)) }

// At converts t to this clock.
func (c *Clock) At(t time.Time) Client { return Client(t.Sub(c.start)) }

// estimate bounds the offset of the server's clock from the client's, as of a time.
type estimate struct {
	at           Client
	Lower, Upper time.Duration
}

// offset returns how far a time on the server's clock is ahead of one on the client's.
func offset(server Server, client Client) time.Duration { return server.Sub(0) - client.Sub(0) }

// onServer is the inverse of offset.
func onServer(client Client, offset time.Duration) Server {
	return Server(0).Add(client.Sub(0) + offset)
}

// drift is the inverse of the fastest rate at which two clocks diverge: 200 ppm, twice that of a poor crystal.
const drift = 5000

func (e estimate) aged(now Client) estimate {
	slack := max(0, now.Sub(e.at)) / drift
	return estimate{at: now, Lower: e.Lower - slack, Upper: e.Upper + slack}
}

// Observe records the server's time from a request that was sent and answered at the given
// times. The sample narrows the estimate. If the two conflict, a clock was set or the server was
// replaced, so the sample replaces the estimate.
func (c *Clock) Observe(server Server, sent, received Client) {
	// The upper bound allows for an immediate reply and for drift during its transit.
	sample := estimate{at: received, Lower: offset(server, received), Upper: offset(server+1, sent) + received.Sub(sent)/drift + 1}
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

// Forget discards the estimate of the server's clock.
func (c *Clock) Forget() { c.Server.Store(nil) }

// Exact returns a lower bound of the server's time that is accurate to 10 ms. It reports
// false if the estimate is less precise, or older than a second, because the clock may have been set since.
func (c *Clock) Exact() (server Server, ok bool) {
	now := c.Now()
	known := c.Server.Load()
	if known == nil || now.Sub(known.at) > time.Second || known.Upper-known.Lower > Tick {
		return 0, false
	}
	return onServer(now, known.aged(now).Lower), true
}

// Reading is one instant on the client's clock and on the server's.
type Reading struct {
	Now              Client
	Known            bool   // whether Earliest and Latest are set
	Earliest, Latest Server // bounds of the server's time
}

// OnClient converts a past time to the client's clock, approximately.
func (r *Reading) OnClient(past Server) Client {
	now := r.middle()
	return r.Now.Add(min(past, now).Sub(now))
}

// OnServer converts a past time to the server's clock, approximately.
func (r *Reading) OnServer(past Client) Server { return r.middle().Add(-r.Now.Sub(past)) }

func (r *Reading) middle() Server { return (r.Earliest + r.Latest) / 2 }

// ReadingOf returns the bounds of a server's clock when its reply to a request has just arrived.
func (c *Clock) ReadingOf(replied Server, sent Client) Reading {
	now := c.Now()
	return Reading{Now: now, Known: true, Earliest: replied, Latest: replied.Add(now.Sub(sent)) + 1}
}

// Reading returns the current time on both clocks.
func (c *Clock) Reading() Reading {
	r := Reading{Now: c.Now()}
	if known := c.Server.Load(); known != nil {
		e := known.aged(r.Now)
		r.Known = true
		r.Earliest = onServer(r.Now, e.Lower)
		r.Latest = onServer(r.Now, e.Upper) + 1
	}
	return r
}
