package transport

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/group"
)

// lines are connections to one server that are ready for a command. They come from the client's
// pool and go back there.
//
//	the server is near                 -> the client's pool -> the command
//	it is far                          -> a line that waits, or one that is made in the background -> the command
//	the command must not be sent twice -> a line that has just answered, or is asked first -> the command
//
// go-redis makes a connection on the context of the command that needs it, and throws it away when
// that ends. A dial, TLS and the handshake take four round trips or more. So with a budget of two
// round trips there would never be a connection. Here a budget bounds the wait for a line, and the
// making of one goes on without it.
//
// A server or a balancer closes idle connections, and under TLS go-redis does not notice before it has
// sent a command. One that may be sent twice then goes once more.
type lines struct {
	rdb    *redis.Client // without time-outs of its own
	blind  bool          // the pool does not notice that a connection was closed
	budget time.Duration // of a command
	most   int           // lines that are kept while nobody uses them
	ctx    context.Context
	cancel context.CancelFunc
	work   group.Group

	mu      sync.Mutex
	idle    []*line       // guarded by mu; the one that was used last is at the end
	waiting []chan opened // guarded by mu; in the order of asking; each holds one
	opening int           // guarded by mu; lines that are being made
	since   time.Time     // guarded by mu; when the first of them was begun since one was made
	begun   time.Time     // guarded by mu; when the last of them was begun
	failed  bool          // guarded by mu; the last one could not be made: the next is made when somebody needs it
	trip    time.Duration // guarded by mu; about the shortest time that a command takes; 0: unknown
	moved   bool          // guarded by mu; trip has to be measured again
	far     atomic.Bool   // guarded by mu for writing; a connection cannot be made within the budget, as far as is known
	doubted time.Time     // guarded by mu; when a line was last found closed
	timer   *time.Timer   // guarded by mu; runs look
	looking bool          // guarded by mu; the timer runs
	closed  bool          // guarded by mu
}

// line is a connection that is used by one trip at a time.
type line struct {
	conn     *redis.Conn
	began    time.Time // when it was taken from the pool
	taken    time.Time // by the trip that uses it
	used     time.Time // when a trip last ended well
	answered time.Time // when anything last did
}

// opened is what came of the making of a line.
type opened struct {
	line *line
	err  error
}

const (
	// maxOpening bounds the lines that are made at once where those begun before may hang.
	maxOpening = 16
	// openTries is how many connections may break off while one is made.
	openTries = 3
	// openExtra is how much longer than the budget a line may take to be made. The Close of each package waits
	// for a second beyond its budget, since nothing ends a handshake earlier.
	openExtra = 900 * time.Millisecond
	// restless is how long a line is trusted after its last answer. No server closes one that soon.
	restless = 500 * time.Millisecond
	// Lines to a server that is far are asked now and then while they are idle, so that neither
	// end forgets them: first each restless, then more and more seldom.
	maxRest = 15 * time.Second
	// farTrips is how many round trips a budget must have room for, or else the server is far.
	farTrips = 10
	// maxIdle is the most lines that are kept while nobody uses them, and a quarter of the pool. One of fewer
	// than minPool connections has none to spare, and gets each back at once.
	maxIdle = 2
	minPool = 8
	// maxHold is how long a line to a server that is near is used before it goes back to the pool, whose
	// hooks see it only there.
	maxHold = 5 * time.Second
)

func newLines(rdb *redis.Client, budget time.Duration) *lines {
	rdb = patient(rdb)
	o := rdb.Options()
	s := &lines{rdb: rdb, blind: o.TLSConfig != nil, budget: budget}
	if o.PoolSize >= minPool {
		s.most = min(o.PoolSize/4, maxIdle)
	}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.far.Store(true) // until it is known
	return s
}

// measuredLocked records how long a command takes. s.mu is held.
func (s *lines) measuredLocked(trip time.Duration) {
	s.trip, s.moved = max(1, trip), false
	s.far.Store(farTrips*s.trip >= s.budget && s.most > 0)
}

// freshLocked reports whether a line is known to be good. Those to a server that is far are asked while
// they are idle, since there would be no time for it now. s.mu is held.
func (s *lines) freshLocked(l *line, now time.Time) bool {
	return l.answered.After(s.doubted) && (s.far.Load() || now.Sub(l.answered) < restless)
}

// take returns a line, for as long as ctx lives. With fresh it is one that has just answered.
func (s *lines) take(ctx context.Context, fresh bool) (*line, error) {
	now := time.Now()
	s.mu.Lock()
	if s.closed {
		s.mu.Unlock()
		return nil, redis.ErrClosed
	}
	if n := len(s.idle); n > 0 && (!fresh || s.freshLocked(s.idle[n-1], now)) {
		l := s.idle[n-1]
		s.idle[n-1], s.idle = nil, s.idle[:n-1]
		s.mu.Unlock()
		l.taken = now
		return l, nil
	}
	if !s.far.Load() {
		s.mu.Unlock()
		return s.open(ctx)
	}
	mine := make(chan opened, 1)
	s.waiting = append(s.waiting, mine)
	if s.opening < len(s.waiting) || s.opening < maxOpening && now.Sub(s.begun) > s.patienceLocked() {
		s.beginLocked()
	}
	s.mu.Unlock()
	select {
	case o := <-mine:
		if o.line != nil && s.tooLate(ctx) {
			s.keep(o.line)
			return nil, ErrConnecting
		}
		return o.line, o.err
	case <-ctx.Done():
		return nil, s.leave(ctx, mine)
	}
}

// tooLate reports whether a command would not be answered before ctx ends. It would only spoil its
// line.
func (s *lines) tooLate(ctx context.Context) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	end, bounded := ctx.Deadline()
	return bounded && time.Until(end) < s.trip+s.trip/4
}

// leave ends the wait for a line, and says why there is none.
func (s *lines) leave(ctx context.Context, mine chan opened) error {
	s.mu.Lock()
	at := slices.Index(s.waiting, mine)
	if at >= 0 {
		s.waiting = slices.Delete(s.waiting, at, at+1)
	}
	young := time.Since(s.since) < s.patienceLocked()
	s.mu.Unlock()
	if at < 0 {
		if o := <-mine; o.line != nil { // it came in the same moment
			s.keep(o.line)
		}
	}
	if young {
		return ErrConnecting
	}
	return ctx.Err()
}

// release takes a line back from a trip that ended well.
func (s *lines) release(l *line) {
	l.used = time.Now()
	l.answered = l.used
	took := l.used.Sub(l.taken)
	s.mu.Lock()
	if s.trip == 0 || s.moved || took < s.trip {
		s.measuredLocked(took)
	} else {
		s.measuredLocked(s.trip + (took-s.trip)/64)
	}
	s.mu.Unlock()
	s.keep(l)
}

// lost records that a command got no answer in time. The server may be another one now, and far away.
func (s *lines) lost() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.moved = true
	s.far.Store(true)
	if len(s.idle)+s.opening == 0 {
		s.beginLocked()
	}
}

// doubt records that a connection was found closed: the others may have been closed with it.
func (s *lines) doubt() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.doubted = time.Now()
}

// spoil takes a line back that a trip has spoiled: the pool closes it, and another takes its place.
// If it was closed from outside, the others may have been closed with it.
func (s *lines) spoil(l *line, broke bool) {
	_ = l.conn.Close()
	var idle []*line
	s.mu.Lock()
	if broke {
		s.doubted = time.Now()
		idle, s.idle = s.idle, nil
	}
	far := s.far.Load()
	if far && len(s.idle)+s.opening == 0 {
		s.beginLocked()
	}
	s.mu.Unlock()
	for _, other := range idle {
		if !far || !s.work.Go(func() { s.refresh(other) }) {
			_ = other.conn.Close()
		}
	}
}

// keep gives a line to a waiter, or keeps it for a while, or gives it back.
func (s *lines) keep(l *line) {
	if !s.kept(l) {
		_ = l.conn.Close()
	}
}

func (s *lines) kept(l *line) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	most := s.most
	if !s.far.Load() && (!s.blind || time.Since(l.began) > maxHold) {
		most = 0
	}
	switch {
	case s.closed:
	case len(s.waiting) > 0:
		l.taken = time.Now()
		s.waiting[0] <- opened{line: l}
		s.waiting = slices.Delete(s.waiting, 0, 1)
		return true
	case len(s.idle) < most:
		s.idle = append(s.idle, l)
		if s.timer == nil {
			s.timer = time.AfterFunc(restless/4, s.look)
		} else if !s.looking {
			s.timer.Reset(restless / 4)
		}
		s.looking = true
		return true
	}
	return false
}

// close gives all lines back, and waits for those that are being made, at most for d. It returns how
// many were left.
func (s *lines) close(d time.Duration) (left int) {
	s.mu.Lock()
	s.closed = true
	if s.timer != nil {
		s.timer.Stop()
	}
	idle := s.idle
	s.idle = nil
	s.mu.Unlock()
	for _, l := range idle {
		_ = l.conn.Close()
	}
	s.cancel()
	return s.work.Close(d)
}
