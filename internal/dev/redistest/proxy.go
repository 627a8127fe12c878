package redistest

import (
	"crypto/tls"
	"net"
	"sync"
	"testing"
	"time"
)

// Direction is a direction of traffic through a [Proxy].
type Direction int

const (
	ToServer Direction = iota // requests
	ToClient                  // replies and pushes
)

// Proxy forwards connections to one server, and injects faults that can be switched at any time. A fault
// applies to all current and future connections unless [Proxy.Only] narrows it. Bytes are never reordered
// within a connection: held data also holds everything after it, including the close.
//
// It matches raw bytes rather than commands, and is case-sensitive. go-redis sends command names in lower
// case.
type Proxy struct {
	listener net.Listener
	wg       sync.WaitGroup

	mu       sync.Mutex // guards the rest
	upstream string
	closed   bool
	links    map[*link]struct{}
	stats    Stats
	changed  *sync.Cond    // on mu; signals a change of stats
	turned   chan struct{} // closed and replaced when a fault has changed

	only      string
	refuse    bool
	blackHole bool
	frozen    [2]bool
	delay     [2]time.Duration
	slow      map[string]time.Duration // delays by request substring
	drop      drop
	cutOn     string
	tls       *tls.Config   // nil: plain connections
	speed     int64         // bits per second; 0 is unlimited
	free      [2]time.Time  // when the data so far will have been transferred
	idle      time.Duration // the idle timeout; 0 disables it
}

// Stats holds the counters of a [Proxy]. The arrays count bytes by Direction.
type Stats struct {
	Accepted int      // connections accepted
	Refused  int      // connections reset on arrival
	Live     int      // connections currently open
	Dropped  int      // replies discarded by DropReply
	Passed   [2]int64 // forwarded
	Held     [2]int64 // received and waiting for a delay or a freeze to end
	Lost     [2]int64 // discarded, or held on a connection that was closed
}

// NewProxy starts a proxy on a free loopback port. It is closed, with its connections, when the test ends.
func NewProxy(t testing.TB, upstream string) *Proxy {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatalf("redistest: proxy: %v", err)
	}
	p := &Proxy{
		upstream: upstream,
		listener: listener,
		links:    make(map[*link]struct{}),
		turned:   make(chan struct{}),
		slow:     make(map[string]time.Duration),
	}
	p.changed = sync.NewCond(&p.mu)
	p.wg.Go(p.accept)
	t.Cleanup(p.close)
	return p
}

// Addr returns host and port for the clients.
func (p *Proxy) Addr() string { return p.listener.Addr().String() }

// Stats returns the current counters.
func (p *Proxy) Stats() Stats {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.stats
}

// Await waits until the counters satisfy ok, which must not call the proxy. It fails the test on timeout.
func (p *Proxy) Await(t testing.TB, what string, ok func(Stats) bool) {
	t.Helper()
	p.mu.Lock()
	defer p.mu.Unlock()
	late := false
	timer := time.AfterFunc(patience, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		late = true
		p.changed.Broadcast()
	})
	defer timer.Stop()
	for !ok(p.stats) {
		if late {
			t.Fatalf("redistest: proxy: not seen within %v: %s; %+v", patience, what, p.stats)
		}
		p.changed.Wait()
	}
}

// accept serves connections until the listener is closed.
func (p *Proxy) accept() {
	for {
		client, err := p.listener.Accept()
		if err != nil {
			return
		}
		p.admit(client)
	}
}

// admit starts a link for a new connection, or refuses it.
func (p *Proxy) admit(client net.Conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.refuse || p.closed {
		p.stats.Refused++
		p.changed.Broadcast()
		client.(*net.TCPConn).SetLinger(0) // a reset, not an orderly end
		client.Close()
		return
	}
	if p.tls != nil {
		client = tls.Server(client, p.tls)
	}
	l, ctx := newLink(p, client)
	p.links[l] = struct{}{}
	p.stats.Accepted++
	p.stats.Live++
	p.changed.Broadcast()
	p.wg.Go(func() { l.run(ctx) })
}

func (p *Proxy) close() {
	p.mu.Lock()
	p.closed = true
	p.closeLinksLocked(func(*link) bool { return true })
	p.mu.Unlock()
	p.listener.Close()
	p.wg.Wait()
}

// closeLinksLocked closes the matching connections and returns their number.
func (p *Proxy) closeLinksLocked(which func(*link) bool) int {
	n := 0
	for l := range p.links {
		if which(l) {
			l.closeLocked()
			n++
		}
	}
	return n
}
