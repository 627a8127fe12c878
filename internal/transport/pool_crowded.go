package transport

import (
	"cmp"
	"context"
	"math"
	"time"

	"github.com/redis/go-redis/v9"
)

// The application and any number of connPools share one go-redis pool, so a quarter of it must remain available. A
// connPool that has had to return all its connections is crowded. Its calls to a distant server then use the idle
// connections of go-redis, until there is room to hold one again.

const (
	minPoolSize = 8 // a smaller go-redis pool cannot spare any connection
	// crowdedHold is how long a connection may be passed between waiting calls while there is no room.
	crowdedHold = 400 * time.Millisecond
	// resumeAfter is how long there must be room before connections are held again. Otherwise they would be borrowed in
	// each lull of a busy pool, which fails commands of the application if MaxActiveConns is set.
	resumeAfter = time.Second
)

// room returns how many more connections may be borrowed. It is negative if some should be returned.
func (p *connPool) room() int {
	if p.capacity < minPoolSize {
		return math.MinInt32
	}
	stats := p.rdb.PoolStats()
	return p.capacity*3/4 - (int(stats.TotalConns) - int(stats.IdleConns))
}

// exhausted reports whether a call cannot have a held connection without borrowing more than there is room for.
func (p *connPool) exhausted() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.idle) == 0 && p.rttCurrent && (p.crowded || p.room() <= 0)
}

// canDelegate reports whether go-redis can make a round trip without a handshake, for which the call may have no time.
// If a connection for pipelines is missing, it is opened for later calls.
func (p *connPool) canDelegate(pipeline bool) bool {
	stats := p.rdb.PoolStats()
	if pipelines := stats.PipelineStats; pipeline && pipelines != nil {
		if pipelines.IdleConns > 0 {
			return true
		}
		if int(pipelines.TotalConns) < cmp.Or(p.rdb.Options().PipelinePoolSize, redis.DefaultPipelinePoolSize) {
			p.warmPipelines()
			return false
		}
		// Pipelines use the main pool while their own is full.
	}
	return stats.IdleConns > 0 || int(stats.TotalConns) >= p.capacity
}

// exchangeCrowded is exchangePooled for a distant server. It keeps the latency current, and resumes holding
// connections once there is room for one and its replacement.
func (p *connPool) exchangeCrowded(ctx context.Context, timeout time.Duration, cmds []*Command) error {
	began := time.Now()
	if err := p.exchangePooled(ctx, timeout, cmds); err != nil {
		return err
	}
	p.mu.Lock()
	p.lastUse = time.Now()
	p.observeLatencyLocked(p.lastUse.Sub(began))
	if p.room() < 2 {
		p.lastLow = p.lastUse
	}
	resume := p.lastUse.Sub(p.lastLow) >= resumeAfter
	p.mu.Unlock()
	if resume {
		p.warm()
	}
	return nil
}
