package transport

import (
	"context"
	"errors"
	"net"
	"slices"
	"time"

	"github.com/redis/go-redis/v9"
)

// patient returns a clone of a client whose commands, and handshakes, end with their contexts alone. Each
// line has one of its own: go-redis changes the options of a client while it makes a connection, if the
// server refuses a part of the handshake, and two lines would race for them.
func patient(rdb *redis.Client) *redis.Client {
	rdb = rdb.WithTimeout(time.Hour)
	o := rdb.Options()
	o.ContextTimeoutEnabled = true
	o.MaxRetries = 0 // of the handshake; the commands say so themselves
	return rdb
}

// openLimit bounds the making of a line.
func (s *lines) openLimit() time.Duration { return s.budget + openExtra }

// patienceLocked is how long the making of a line may take before something seems to be wrong. s.mu is held.
func (s *lines) patienceLocked() time.Duration {
	if s.trip == 0 {
		return s.openLimit()
	}
	return min(2*farTrips*s.trip, s.openLimit())
}

// beginLocked begins to make a line in the background. s.mu is held.
func (s *lines) beginLocked() {
	if s.closed {
		return
	}
	if s.since.IsZero() {
		s.since = time.Now()
	}
	s.opening++
	s.begun = time.Now()
	s.work.Go(func() {
		ctx, cancel := context.WithTimeout(s.ctx, s.openLimit())
		defer cancel()
		var l *line
		var err error
		for range openTries {
			if l, err = s.open(ctx); err == nil && !s.wanted() {
				err = s.ask(ctx, l) // once more, for the length of a round trip
			}
			if !brokeOff(err) {
				break
			}
		}
		s.mu.Lock()
		s.opening--
		if s.failed = err != nil; err == nil {
			s.since = time.Time{}
			if s.trip == 0 || s.moved { // at most: it may have been made in that time
				s.measuredLocked(l.answered.Sub(l.taken))
			}
		} else if len(s.waiting) > 0 {
			s.waiting[0] <- opened{err: err}
			s.waiting = slices.Delete(s.waiting, 0, 1)
		}
		s.mu.Unlock()
		if err == nil {
			s.keep(l)
		}
	})
}

// wanted reports whether somebody waits for a line.
func (s *lines) wanted() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.waiting) > 0
}

// open returns a line that has answered. Connections of the pool that were closed while they were
// idle are left out.
func (s *lines) open(ctx context.Context) (*line, error) {
	var err error
	for range s.rdb.PoolStats().IdleConns + 1 {
		now := time.Now()
		l := &line{conn: patient(s.rdb).Conn(), began: now, used: now}
		if err = s.ask(ctx, l); err == nil {
			return l, nil
		}
		if !brokeOff(err) {
			break
		}
	}
	return nil, err
}

// ask sees whether a line answers. One that does not is closed.
func (s *lines) ask(ctx context.Context, l *line) error {
	l.taken = time.Now()
	c := NewCommand(ctx, "time")
	if err := l.conn.Process(ctx, c); err != nil && Classify(err) != Denied && !redis.HasErrorPrefix(err, "unknown command") && !redis.HasErrorPrefix(err, "unsupported command") { // those are replies
		_ = l.conn.Close()
		return err
	}
	l.answered = time.Now()
	return nil
}

// brokeOff reports whether a connection ended before the reply had come: the server, or something
// before it, has closed it.
func brokeOff(err error) bool {
	var dial *net.OpError
	return Classify(err) == Transport && !(errors.As(err, &dial) && dial.Op == "dial")
}
