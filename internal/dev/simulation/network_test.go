package simulation

import (
	"bytes"
	"io"
	"regexp"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearside/nearside/internal/retry"
)

// The functions in this file require world.mu.

// Salts separate the random choices that are made at the same time.
const (
	toServer = iota
	toClient
	flakiness
	queryTime
	jitter
)

// random returns a number in [0, 1) that depends only on the seed and the arguments.
func (w *world) random(parts ...int) float64 {
	h := w.seed
	for _, part := range parts { // SplitMix64
		h += uint64(part) + 0x9e3779b97f4a7c15
		h = (h ^ h>>30) * 0xbf58476d1ce4e5b9
		h = (h ^ h>>27) * 0x94d049bb133111eb
		h ^= h >> 31
	}
	return float64(h>>11) / (1 << 53)
}

// draw is random for a process at the current millisecond. The coarse time keeps small differences from spreading.
func (w *world) draw(p *process, salt, detail int) float64 {
	return w.random(p.slot, salt, detail, int(w.now()/time.Millisecond))
}

// currentJitter is the jitterSource of the scenario that is running. Goroutines of an earlier one may still read it.
var currentJitter atomic.Pointer[func() float64]

func init() { retry.Random = func() float64 { return (*currentJitter.Load())() } }

// jitterSource returns the library's random numbers. It does not require world.mu.
func (w *world) jitterSource() func() float64 {
	var mu sync.Mutex
	draws := map[int]int{} // by millisecond
	return func() float64 {
		mu.Lock()
		defer mu.Unlock()
		now := int(w.now() / time.Millisecond)
		draws[now]++
		return w.random(jitter, now, draws[now])
	}
}

// active returns a fault with one of the actions that affects a process at a time, or nil.
func (w *world) active(p *process, at time.Duration, actions ...action) *step {
	for _, f := range w.faults {
		if f.at <= at && at < f.end() && f.affects(p.slot) && f.is(actions...) {
			return f
		}
	}
	return nil
}

// after returns the first time from at on when none of the faults affects a process.
func (w *world) after(p *process, at time.Duration, actions ...action) time.Duration {
	for f := w.active(p, at, actions...); f != nil; f = w.active(p, at, actions...) {
		at = f.end()
	}
	return at
}

// delay returns how long a message of a given size takes if it is sent now.
func (w *world) delay(p *process, direction, size int) time.Duration {
	now, x := w.now(), w.draw(p, direction, size)
	delay := time.Duration((0.05 + 0.94*x*x) * float64(w.config.MaxDelay))
	if f := w.active(p, now, slow); f != nil {
		delay = readBudget*time.Duration(f.amount)/200 + delay/8
	}
	if resumed := w.after(p, now, stall, pause); resumed > now {
		return resumed - now + delay
	}
	if resumed := w.after(p, now+delay, stall, pause); resumed > now+delay {
		return resumed - now + delay
	}
	return delay
}

// stream is one direction of a connection. Like TCP, it delivers in order, and nothing after a loss.
type stream struct {
	conn      *conn
	direction int
	queue     []segment
	broken    bool
}

type segment struct {
	data []byte
	last bool // the sender has closed the connection
	sent time.Duration
	at   time.Duration

	// A held request waits until a later one has changed the same key, or until its time. Late commands
	// then land inside other calls far more often than a random delay would achieve.
	heldFor []byte
	skip    int // the number of such requests to let pass
	since   time.Duration
}

var entryKey = regexp.MustCompile(`nearside:c:\w+:\d+\r\n`)

func (s *stream) send(seg segment) {
	c, w, now := s.conn, s.conn.w, s.conn.w.now()
	muted := s.direction == toClient && len(c.channels) > 0 && w.active(c.process, now, mute) != nil
	if s.broken = s.broken || muted || w.active(c.process, now, partition) != nil; s.broken {
		return
	}
	seg.sent = now
	seg.at = now + w.delay(c.process, s.direction, len(seg.data))
	if f := w.active(c.process, now, flaky); f != nil && !seg.last {
		switch x := w.draw(c.process, flakiness, len(seg.data)); {
		case x < 0.05 && s.direction == toClient:
			c.reset()
			return
		case x < 0.2 && s.direction == toServer && entryKey.Match(seg.data):
			seg.heldFor = slices.MinFunc(entryKey.FindAll(seg.data, -1), bytes.Compare) // their order can vary
			seg.skip, seg.since, seg.at = int(x*1000)%4, now+writeBudget, max(seg.at, f.end())
			w.held = append(w.held, s)
		case x > 0.95:
			seg.at = max(seg.at, min(now+time.Duration((1-x)*40*float64(writeBudget)), f.end()))
		}
	}
	s.enqueue(seg)
}

func (s *stream) enqueue(seg segment) {
	w := s.conn.w
	seg.at = w.unique(seg.at)
	s.queue = append(s.queue, seg)
	w.schedule(seg.at, s.deliver)
}

// deliver passes on the segments that are due.
func (s *stream) deliver() {
	c := s.conn
	for len(s.queue) > 0 && s.queue[0].at <= c.w.now() {
		seg := s.queue[0]
		s.queue = s.queue[1:]
		switch {
		case s.direction == toClient:
			if c.unread = append(c.unread, seg.data...); seg.last {
				c.err = io.EOF
			}
			c.wake()
		case seg.last:
			c.disconnect()
		default:
			c.unparsed, c.sent = append(c.unparsed, seg.data...), seg.sent
			if replies := c.server.serve(c); len(replies) > 0 {
				c.down.send(segment{data: replies})
			}
			c.w.releaseHeld(seg.data)
		}
	}
}

// releaseHeld delivers the held requests that were waiting for this one.
func (w *world) releaseHeld(request []byte) {
	if bytes.Contains(request, []byte("get\r\n")) {
		return
	}
	w.held = slices.DeleteFunc(w.held, func(s *stream) bool { return len(s.queue) == 0 })
	for _, s := range slices.Clone(w.held) {
		if len(s.queue) == 0 {
			continue
		}
		seg := &s.queue[0]
		if seg.heldFor != nil && w.now() > seg.since && bytes.Contains(request, seg.heldFor) {
			if seg.skip--; seg.skip < 0 {
				seg.heldFor, seg.at = nil, w.now()
				s.deliver()
			}
		}
	}
}

// disconnect makes the server forget a connection and its undelivered requests, without telling the client.
func (c *conn) disconnect() {
	c.up.queue, c.up.broken = nil, true
	c.server.conns = slices.DeleteFunc(slices.Clone(c.server.conns), func(other *conn) bool { return other == c })
}

// reset closes a connection from the server's side and discards the data in transit. The client learns of it
// when packets get through again.
func (c *conn) reset() {
	c.disconnect()
	c.down.queue, c.down.broken = nil, true
	c.down.enqueue(segment{last: true, at: c.w.after(c.process, c.w.now(), partition) + c.w.delay(c.process, toClient, 0)})
}
