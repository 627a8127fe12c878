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

// suspectFor limits those checks, because go-redis may have closed the suspect connections itself.
const suspectFor = time.Minute

// suspects are the connections that may still lead to a demoted primary.
type suspects struct {
	count atomic.Int64              // an upper bound
	until atomic.Pointer[time.Time] // nil before the first READONLY reply
}

// remain reports whether connections must be checked.
func (s *suspects) remain() bool {
	if s.count.Load() <= 0 {
		return false
	}
	until := s.until.Load()
	return until != nil && time.Now().Before(*until)
}

// suspectOpenConns counts the connections that a renewal has left open.
func (p *connPool) suspectOpenConns() {
	stats := p.stats()
	open := stats.TotalConns
	if stats.PipelineStats != nil {
		open += stats.PipelineStats.TotalConns
	}
	p.suspects.count.Store(int64(open))
}

// borrowUnsuspected returns a connection whose server is not a replica, and discards those whose server is. It returns
// nil once no suspects remain. If the address itself leads to a replica, the reads then go there.
func (p *connPool) borrowUnsuspected(ctx context.Context) (*conn, error) {
	for p.suspects.remain() {
		c, hello := p.newConn(), NewCommand(ctx, "hello")
		err := c.Process(ctx, hello)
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
