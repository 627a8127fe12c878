package simulation

import (
	"bufio"
	"bytes"
	"context"
	"io"
	"net"
	"os"
	"syscall"
	"time"

	"github.com/alicebob/miniredis/v2/server"
)

// conn is a connection from a process to a server. It implements the client's end; the server reads and writes
// its fields. They are guarded by world.mu.
type conn struct {
	w        *world
	process  *process
	server   *redisServer
	up, down stream

	unread   []byte
	err      error // of Read once unread is empty, and of Write
	closed   bool  // by the client
	deadline time.Time
	changed  chan struct{} // wakes Read

	unparsed []byte
	sent     time.Duration // when the client sent the last of those bytes
	peer     *server.Peer
	replies  bytes.Buffer
	channels []string
}

// dial connects a process to the current server, which takes a round trip.
func (w *world) dial(ctx context.Context, p *process) (net.Conn, error) {
	w.mu.Lock()
	connected := w.now() + w.delay(p, toServer, 0) + w.config.MaxDelay/2
	w.mu.Unlock()
	if err := p.sleepUntil(ctx, connected); err != nil {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: err}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.server == nil || p.dead() {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}
	}
	c := &conn{w: w, process: p, server: w.server, changed: make(chan struct{}, 1)}
	c.up, c.down = stream{conn: c, direction: toServer}, stream{conn: c, direction: toClient}
	c.peer = server.NewPeer(bufio.NewWriter(&c.replies))
	w.server.conns, p.conns = append(w.server.conns, c), append(p.conns, c)
	// A subscription, which dials without a deadline, holds a mutex during its handshake. Its Close would wait for
	// that mutex, which stops fake time, so the handshake ends with its context.
	if _, pooled := ctx.Deadline(); !pooled {
		context.AfterFunc(ctx, func() {
			w.locked(func() { c.err = net.ErrClosed })
			c.wake()
		})
	}
	return c, nil
}

func (c *conn) wake() {
	select {
	case c.changed <- struct{}{}:
	default:
	}
}

func (c *conn) Read(b []byte) (int, error) {
	c.w.mu.Lock()
	defer c.w.mu.Unlock()
	for {
		switch {
		case c.closed:
			return 0, &net.OpError{Op: "read", Net: "tcp", Err: net.ErrClosed}
		case !c.deadline.IsZero() && !time.Now().Before(c.deadline):
			return 0, &net.OpError{Op: "read", Net: "tcp", Err: os.ErrDeadlineExceeded}
		case len(c.unread) > 0:
			n := copy(b, c.unread)
			c.unread = c.unread[n:]
			return n, nil
		case c.err != nil:
			return 0, c.err
		}
		var timeout <-chan time.Time
		if !c.deadline.IsZero() {
			timeout = time.After(time.Until(c.deadline) + 7) // after the timer of a context with the same deadline
		}
		c.w.mu.Unlock()
		select {
		case <-c.changed:
		case <-timeout:
		}
		c.w.mu.Lock()
	}
}

// Write never blocks. As with TCP, it succeeds on a connection that the server has closed.
func (c *conn) Write(b []byte) (int, error) {
	c.w.mu.Lock()
	defer c.w.mu.Unlock()
	if c.closed {
		return 0, &net.OpError{Op: "write", Net: "tcp", Err: net.ErrClosed}
	}
	c.up.send(segment{data: bytes.Clone(b)})
	return len(b), nil
}

// Close leaves the data that was already written on its way.
func (c *conn) Close() error {
	c.w.mu.Lock()
	defer c.w.mu.Unlock()
	if !c.closed {
		c.closed = true
		c.up.send(segment{last: true})
		c.wake()
	}
	return nil
}

func (c *conn) SetReadDeadline(t time.Time) error {
	c.w.mu.Lock()
	defer c.w.mu.Unlock()
	c.deadline = t
	c.wake()
	return nil
}

func (c *conn) SetDeadline(t time.Time) error    { return c.SetReadDeadline(t) }
func (c *conn) SetWriteDeadline(time.Time) error { return nil }
func (c *conn) LocalAddr() net.Addr              { return &net.TCPAddr{} }
func (c *conn) RemoteAddr() net.Addr             { return &net.TCPAddr{} }

// SyscallConn lets go-redis detect a closed idle connection, as it does on plain TCP.
func (c *conn) SyscallConn() (syscall.RawConn, error) {
	c.w.mu.Lock()
	defer c.w.mu.Unlock()
	if c.err != nil && len(c.unread) == 0 && !c.w.config.TLS {
		return nil, io.EOF
	}
	return idleSocket{}, nil
}

// idleSocket is a socket on which nothing has arrived.
type idleSocket struct{}

func (idleSocket) Control(func(uintptr)) error    { return nil }
func (idleSocket) Read(func(uintptr) bool) error  { return nil }
func (idleSocket) Write(func(uintptr) bool) error { return nil }

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
