package redistest

import (
	"context"
	"net"
	"slices"
	"sync"
	"time"
)

// link is one proxied connection. Each direction has a receiving and a forwarding goroutine with a queue
// between them, so that a delay adds latency without reducing throughput.
type link struct {
	proxy  *Proxy
	done   <-chan struct{} // closed by cancel when the link is closed
	cancel context.CancelFunc
	client net.Conn
	queue  [2]chan chunk

	// Guarded by the proxy's mu.
	server  net.Conn // nil until dialed
	closed  bool
	held    [2]int64
	tail    []byte // the last request bytes forwarded, since a match may span two chunks
	chosen  bool   // see Proxy.Only
	holed   bool   // lost bytes in a black hole
	reply   awaited
	cutNext bool      // close when the awaited reply arrives
	passed  time.Time // the time of the last traffic

	upstream string
}

// chunk is the result of one read. Empty data means that the peer has closed.
type chunk struct {
	data []byte
	at   time.Time
}

// newLink returns a link and the context to pass to run.
func newLink(p *Proxy, client net.Conn) (*link, context.Context) {
	ctx, cancel := context.WithCancel(context.Background())
	return &link{
		passed: time.Now(), upstream: p.upstream,
		proxy:  p,
		done:   ctx.Done(),
		cancel: cancel,
		client: client,
		queue:  [2]chan chunk{make(chan chunk, 64), make(chan chunk, 64)},
	}, ctx
}

// run dials the server and forwards traffic until the link is closed and its goroutines have exited.
func (l *link) run(ctx context.Context) {
	defer l.close()
	var dialer net.Dialer
	server, err := dialer.DialContext(ctx, "tcp", l.upstream)
	if err != nil {
		return
	}
	l.proxy.mu.Lock()
	l.server = server
	if l.closed {
		server.Close()
	}
	l.proxy.mu.Unlock()

	var wg sync.WaitGroup
	wg.Go(func() { l.receive(ToServer, l.client) })
	wg.Go(func() { l.forward(ToServer, server) })
	wg.Go(func() { l.receive(ToClient, server) })
	wg.Go(func() { l.forward(ToClient, l.client) })
	wg.Go(l.watchIdle)
	wg.Wait()
}

func (l *link) close() {
	l.proxy.mu.Lock()
	defer l.proxy.mu.Unlock()
	l.closeLocked()
}

func (l *link) closeLocked() {
	if l.closed {
		return
	}
	l.closed = true
	l.cancel()
	l.client.Close()
	if l.server != nil {
		l.server.Close()
	}
	p := l.proxy
	delete(p.links, l)
	p.stats.Live--
	for dir, n := range l.held {
		p.stats.Held[dir] -= n
		p.stats.Lost[dir] += n
	}
	l.held = [2]int64{}
	p.changed.Broadcast()
}

// receive queues the data read from src.
func (l *link) receive(dir Direction, src net.Conn) {
	buf := make([]byte, 32<<10)
	for {
		n, err := src.Read(buf)
		if n > 0 && !l.enqueue(dir, slices.Clone(buf[:n])) {
			return
		}
		if err != nil {
			l.enqueue(dir, nil)
			return
		}
	}
}

func (l *link) enqueue(dir Direction, data []byte) bool {
	p := l.proxy
	p.mu.Lock()
	if !l.closed {
		l.held[dir] += int64(len(data))
		p.stats.Held[dir] += int64(len(data))
		p.changed.Broadcast()
	}
	p.mu.Unlock()
	select {
	case l.queue[dir] <- chunk{data: data, at: time.Now()}:
		return true
	case <-l.done:
		return false
	}
}

// forward writes queued data to dst, subject to the faults.
func (l *link) forward(dir Direction, dst net.Conn) {
	for {
		var c chunk
		select {
		case c = <-l.queue[dir]:
		case <-l.done:
			return
		}
		if dir == ToServer {
			l.choose(c.data)
		}
		if !l.wait(dir, c) {
			return
		}
		if !l.admit(dir, c.data) {
			continue
		}
		if c.data == nil {
			l.close()
			return
		}
		if !l.carry(dir, len(c.data)) {
			return
		}
		if _, err := dst.Write(c.data); err != nil {
			l.close()
			return
		}
	}
}

// carry waits for the transfer time of n bytes. It reports false if the link is closed first.
func (l *link) carry(dir Direction, n int) bool {
	p := l.proxy
	p.mu.Lock()
	l.passed = time.Now()
	until := p.occupyLocked(dir, n)
	p.mu.Unlock()
	rest := time.Until(until)
	if rest <= 0 {
		return true
	}
	select {
	case <-time.After(rest):
		return true
	case <-l.done:
		return false
	}
}

func (l *link) choose(request []byte) {
	p := l.proxy
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.only != "" && l.contains(request, p.only) {
		l.chosen = true
	}
}

// wait blocks while a delay or freeze holds the chunk. It reports false if the link is closed first.
func (l *link) wait(dir Direction, c chunk) bool {
	p := l.proxy
	for {
		p.mu.Lock()
		frozen := p.frozen[dir] && p.hitsLocked(l)
		rest := time.Until(c.at.Add(l.delayLocked(dir, c.data)))
		turned := p.turned
		p.mu.Unlock()
		if !frozen && rest <= 0 {
			return true
		}
		var due <-chan time.Time
		if !frozen {
			due = time.After(rest)
		}
		select {
		case <-due:
		case <-turned:
		case <-l.done:
			return false
		}
	}
}

func (l *link) delayLocked(dir Direction, data []byte) time.Duration {
	p := l.proxy
	var delay, most time.Duration
	if p.hitsLocked(l) {
		delay = p.delay[dir]
	}
	if dir == ToServer {
		for match, d := range p.slow {
			if l.contains(data, match) {
				most = max(most, d)
			}
		}
	}
	return delay + most
}

// admit records a chunk that is due, and reports whether to forward it.
func (l *link) admit(dir Direction, data []byte) bool {
	p := l.proxy
	p.mu.Lock()
	defer p.mu.Unlock()
	if l.closed {
		return false
	}
	n := int64(len(data))
	l.held[dir] -= n
	p.stats.Held[dir] -= n
	defer p.changed.Broadcast()

	lost := p.blackHole && p.hitsLocked(l)
	l.holed = l.holed || lost
	if data != nil && !lost {
		if dir == ToServer {
			l.watchRequestLocked(data)
		} else {
			lost = l.dropReplyLocked()
		}
	}
	if lost {
		p.stats.Lost[dir] += n
		return false
	}
	p.stats.Passed[dir] += n
	return true
}
