package main

import (
	"bytes"
	"io"
	"net"
	"sync"
	"time"
)

// States of the connection to Redis.
const (
	redisOK      = "ok"
	redisRefuses = "refuses"    // connections break, and new ones are refused
	redisSlow    = "slow"       // each reply is delayed by 200 ms
	redisHangs   = "black hole" // requests are accepted but never answered
)

const slowBy = 200 * time.Millisecond

// proxy is the network between the instances and Redis.
type proxy struct {
	listener net.Listener
	work     sync.WaitGroup

	mu     sync.Mutex
	target string             // guarded by mu
	state  string             // guarded by mu
	busCut bool               // guarded by mu
	pairs  map[*pair]struct{} // guarded by mu
	closed bool               // guarded by mu
}

// pair is a client connection and its upstream connection.
type pair struct {
	client, server net.Conn
	subscribed     bool // guarded by the proxy's mu
}

func (p *pair) close() {
	p.client.Close()
	p.server.Close()
}

func newProxy(target string) (*proxy, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	p := &proxy{listener: l, target: target, state: redisOK, pairs: map[*pair]struct{}{}}
	p.work.Go(p.accept)
	return p, nil
}

func (p *proxy) addr() string { return p.listener.Addr().String() }

func (p *proxy) accept() {
	for {
		client, err := p.listener.Accept()
		if err != nil {
			return
		}
		p.work.Go(func() { p.serve(client) })
	}
}

func (p *proxy) serve(client net.Conn) {
	defer client.Close()
	p.mu.Lock()
	target, refuses := p.target, p.state == redisRefuses || p.closed
	p.mu.Unlock()
	if refuses {
		return
	}
	server, err := net.DialTimeout("tcp", target, time.Second)
	if err != nil {
		return
	}
	pair := &pair{client: client, server: server}
	defer pair.close()
	p.mu.Lock()
	p.pairs[pair] = struct{}{}
	if p.closed {
		pair.close()
	}
	p.mu.Unlock()
	defer func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.pairs, pair)
	}()
	p.work.Go(func() {
		defer pair.close()
		p.copy(pair, server, client, false)
	})
	p.copy(pair, client, server, true)
}

// copy forwards bytes, subject to the current state.
func (p *proxy) copy(pair *pair, to io.Writer, from io.Reader, replies bool) {
	for buf := make([]byte, 32<<10); ; {
		n, err := from.Read(buf)
		if err != nil {
			return
		}
		state, cut := p.now(pair, !replies && bytes.Contains(buf[:n], []byte("\r\nsubscribe\r\n")))
		switch {
		case cut:
			return
		case state == redisHangs:
			continue
		case state == redisSlow && replies:
			time.Sleep(slowBy)
		}
		if _, err := to.Write(buf[:n]); err != nil {
			return
		}
	}
}

// now records whether a connection has subscribed, and returns the faults that apply to it.
func (p *proxy) now(pair *pair, subscribes bool) (state string, cut bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	pair.subscribed = pair.subscribed || subscribes
	return p.state, p.busCut && pair.subscribed
}

// set changes the state. On recovery, it closes the connections that lost bytes.
func (p *proxy) set(state string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if state == redisRefuses || p.state == redisHangs {
		p.cutLocked(func(*pair) bool { return true })
	}
	p.state = state
}

func (p *proxy) current() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.state
}

// cutBus breaks the subscriptions, and refuses new ones.
func (p *proxy) cutBus(cut bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.busCut = cut; cut {
		p.cutLocked(func(c *pair) bool { return c.subscribed })
	}
}

// pointTo redirects all connections to another server.
func (p *proxy) pointTo(target string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.target = target
	p.cutLocked(func(*pair) bool { return true })
}

func (p *proxy) cutLocked(which func(*pair) bool) {
	for c := range p.pairs {
		if which(c) {
			c.close()
		}
	}
}

func (p *proxy) close() {
	p.listener.Close()
	p.mu.Lock()
	p.closed = true
	p.cutLocked(func(*pair) bool { return true })
	p.mu.Unlock()
	p.work.Wait()
}
