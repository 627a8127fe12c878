package transport

import (
	"context"
	"time"

	"github.com/redis/go-redis/v9"
)

// conn is a connection borrowed from the go-redis pool. Close returns it.
type conn struct {
	*redis.Conn
	topology            *Topology
	options             *redis.Options // belong to this connection alone, because a handshake can modify them
	borrowed, lastReply time.Time
}

// newConn returns a connection that its first command borrows.
func (p *connPool) newConn() *conn {
	rdb := p.clone(noTimeout)
	return &conn{Conn: rdb.Conn(), topology: p.topology, options: rdb.Options(), borrowed: time.Now()}
}

// borrow returns a connection that has just replied. timeout bounds each read and write until then.
func (p *connPool) borrow(ctx context.Context, timeout time.Duration) (*conn, error) {
	c, err := p.borrowIdle(ctx, timeout)
	if c != nil || err != nil {
		return c, err
	}
	return p.borrowNext(ctx, timeout)
}

// borrowIdle is borrow for the connections that are idle now. It discards those that were closed, and returns nil if
// that leaves none.
func (p *connPool) borrowIdle(ctx context.Context, timeout time.Duration) (*conn, error) {
	for range p.stats().IdleConns {
		c, err := p.borrowNext(ctx, timeout)
		if !isConnClosed(err) {
			return c, err
		}
	}
	return nil, nil
}

// borrowNext verifies the connection that go-redis chooses, which may be a new one.
func (p *connPool) borrowNext(ctx context.Context, timeout time.Duration) (*conn, error) {
	c := p.newConn()
	if err := c.verify(ctx, timeout); err != nil {
		return nil, err
	}
	p.observeLatency(time.Since(c.borrowed)) // corrects a measurement that a busy machine has inflated
	return c, nil
}

// verify makes one round trip, and closes the connection if that fails. timeout bounds each read and write.
func (c *conn) verify(ctx context.Context, timeout time.Duration) error {
	c.setTimeout(timeout)
	err := c.Process(ctx, cmderOf(NewCommand(ctx, "time")))
	if err != nil && !commandRefused(err) {
		_ = c.Close()
		return err
	}
	c.setTimeout(noTimeout)
	c.lastReply = time.Now()
	return nil
}

// discard closes the connection instead of returning it to the pool.
func (c *conn) discard(ctx context.Context) {
	provokeTimeouts(c.options)
	_ = c.Process(ctx, cmderOf(NewCommand(ctx, "ping")))
	_ = c.Close()
}

// provokeTimeouts makes each command of a client close its connection. go-redis has no API for that, but it discards a
// connection after a timeout.
func provokeTimeouts(options *redis.Options) {
	options.ReadTimeout = time.Nanosecond
	options.WriteTimeout = time.Nanosecond
	options.MaxRetries = 0 // a handshake would be retried
	options.Limiter = nil  // the application's circuit breaker must not count these timeouts
}

func (c *conn) setTimeout(timeout time.Duration) {
	c.options.ReadTimeout = c.topology.SocketTimeout(timeout)
	c.options.WriteTimeout = c.options.ReadTimeout
}

// commandRefused reports whether a working server or proxy does not permit or know a command.
func commandRefused(err error) bool {
	return Classify(err) == Denied || redis.HasErrorPrefix(err, "unknown command") || redis.HasErrorPrefix(err, "unsupported command")
}
