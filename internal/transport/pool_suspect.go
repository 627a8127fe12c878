package transport

import (
	"context"
	"slices"
	"sync/atomic"
	"time"
)

// A renewal misses the connections that the application is using, and those that MinIdleConns hides below new ones.
// A read on one of them would return the data of the demoted primary. After a READONLY reply, round trips therefore
// ask their connection for the server's role, until they have discarded as many as the renewal left open.
//
// go-redis has a separate pool for pipelines, whose connections cannot be borrowed for that check. If the renewal has
// left one of them open, pipelines use the main pool instead, until a later renewal leaves none.

// suspectFor limits those checks, because go-redis may have closed the suspect connections itself.
const suspectFor = time.Minute

// suspects are the connections that may still lead to a demoted primary.
type suspects struct {
	count          atomic.Int64              // an upper bound for the main pool
	until          atomic.Pointer[time.Time] // nil before the first READONLY reply
	inPipelinePool atomic.Bool
}

// remain reports whether connections must be checked.
func (s *suspects) remain() bool {
	if s.count.Load() <= 0 {
		return false
	}
	until := s.until.Load()
	return until != nil && time.Now().Before(*until)
}

// requireMainPool reports whether commands form a pipeline that must avoid the pool for pipelines.
func (s *suspects) requireMainPool(cmds []*Command) bool {
	return len(cmds) > 1 && s.inPipelinePool.Load()
}

// suspectOpenConns records the connections that a renewal has left open.
func (p *connPool) suspectOpenConns() {
	stats := p.stats()
	p.suspects.count.Store(int64(stats.TotalConns))

	sawReadOnly := p.suspects.until.Load() != nil
	pipelinesOpen := stats.PipelineStats != nil && stats.PipelineStats.TotalConns > 0
	p.suspects.inPipelinePool.Store(sawReadOnly && pipelinesOpen)
}

// borrowUnsuspected returns a connection whose server is not a replica, and discards those whose server is. It returns
// nil once no suspects remain. If the address itself leads to a replica, the reads then go there.
func (p *connPool) borrowUnsuspected(ctx context.Context) (*conn, error) {
	for p.suspects.remain() {
		c := p.newConn()
		hello := NewCommand(ctx, "hello")
		err := c.Process(ctx, cmderOf(hello))
		switch {
		case isConnClosed(err):
			_ = c.Close()
		case !isReply(err):
			_ = c.Close()
			return nil, err
		case describesReplica(hello.Val()):
			c.discard(ctx)
		default: // also if a proxy does not know HELLO
			return c, nil
		}
		p.suspects.count.Add(-1)
	}
	return nil, nil
}

// describesReplica reports whether a reply to HELLO is that of a replica.
func describesReplica(reply any) bool {
	switch fields := reply.(type) {
	case map[any]any:
		return fields["role"] == "replica"
	case []any: // RESP2
		i := slices.Index(fields, any("role"))
		return i >= 0 && i+1 < len(fields) && fields[i+1] == "replica"
	}
	return false
}
