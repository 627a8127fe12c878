package transport

import (
	"context"
	"slices"
	"time"
)

// warm begins to make a line, if there is none.
func (s *lines) warm() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.idle)+s.opening == 0 && s.far.Load() {
		s.beginLocked()
	}
}

// look gives lines back that nobody has used for a while. To a server that is far it keeps as many as
// there may be, and asks one after the other, so that there is always one to use.
func (s *lines) look() {
	var away []*line
	now := time.Now()
	s.mu.Lock()
	if s.far.Load() {
		if len(s.idle)+s.opening < s.most && !s.failed {
			s.beginLocked()
		}
		if l := s.idle; len(l) > 1 || len(l) == 1 && s.most <= 1 {
			if oldest := slices.MinFunc(l, func(a, b *line) int { return a.answered.Compare(b.answered) }); now.Sub(oldest.answered) >= oldest.rest() &&
				s.work.Go(func() { s.refresh(oldest) }) {
				s.idle = slices.DeleteFunc(l, func(other *line) bool { return other == oldest })
			}
		}
	} else {
		s.idle = slices.DeleteFunc(s.idle, func(l *line) bool {
			if now.Sub(l.answered) < restless {
				return false
			}
			away = append(away, l)
			return true
		})
	}
	if s.looking = (len(s.idle) > 0 || s.opening > 0) && !s.closed; s.looking {
		s.timer.Reset(restless / 4)
	}
	s.mu.Unlock()
	for _, l := range away {
		_ = l.conn.Close()
	}
}

// rest is how long the line may be idle until it is asked: the longer, the longer nobody has used it.
func (l *line) rest() time.Duration {
	return max(restless, min(l.answered.Sub(l.used)/16, maxRest))
}

// refresh asks a line that was idle. If it is gone, another takes its place.
func (s *lines) refresh(l *line) {
	ctx, cancel := context.WithTimeout(s.ctx, s.openLimit())
	defer cancel()
	if s.ask(ctx, l) == nil {
		s.keep(l)
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.beginLocked()
}

// renew closes all connections that are idle, in the pool too. go-redis has no way to say so, but it closes
// one on which a time-out has struck.
func (s *lines) renew() {
	s.mu.Lock()
	idle := s.idle
	s.idle, s.doubted = nil, time.Now()
	s.mu.Unlock()
	for _, l := range idle {
		_ = l.conn.Close()
	}
	hasty, ctx := s.rdb.WithTimeout(time.Nanosecond), context.Background()
	stats := s.rdb.PoolStats()
	for range stats.IdleConns {
		_ = hasty.Process(ctx, NewCommand(ctx, "ping"))
	}
	if pipelines := stats.PipelineStats; pipelines != nil {
		for range pipelines.IdleConns {
			_ = exchange(ctx, hasty, []*Command{NewCommand(ctx, "ping"), NewCommand(ctx, "ping")})
		}
	}
}
