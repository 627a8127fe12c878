package redistest

import "time"

// turn changes the faults under the lock, and wakes the goroutines that hold data.
func (p *Proxy) turn(change func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	change()
	close(p.turned)
	p.turned = make(chan struct{})
}

// Only limits Delay, Freeze, BlackHole and Cut to connections that send match, starting with that request.
// For example, "subscribe" affects subscriptions but not commands. Call it before the clients connect. The
// default, "", means all connections.
func (p *Proxy) Only(match string) {
	p.turn(func() {
		p.only = match
		for l := range p.links {
			l.chosen = false
		}
	})
}

// Lead sends new connections to another server. Existing ones are unaffected.
func (p *Proxy) Lead(upstream string) {
	p.turn(func() { p.upstream = upstream })
}

// Refuse resets new connections until it is called with false. Existing ones are unaffected. A client's dial
// succeeds and its first command fails; to refuse the dial itself, stop the server.
func (p *Proxy) Refuse(on bool) {
	p.turn(func() { p.refuse = on })
}

// Cut closes both sides of the open connections, and returns their number. Held data is lost.
func (p *Proxy) Cut() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.closeLinksLocked(p.hitsLocked)
}

// CutOn closes connections whose request contains match, like a proxy that rejects a command. An empty match
// disables it.
func (p *Proxy) CutOn(match string) {
	p.turn(func() { p.cutOn = match })
}

// Delay adds latency in one direction. Zero removes it, and releases delayed data.
func (p *Proxy) Delay(dir Direction, d time.Duration) {
	p.turn(func() { p.delay[dir] = d })
}

// DelayMatching adds latency to requests that contain match, and to the data queued after them. Zero removes
// it, and releases delayed data. If several matches apply, the longest delay is used.
func (p *Proxy) DelayMatching(match string, d time.Duration) {
	p.turn(func() { p.slow[match] = d })
}

// Freeze holds the bytes of one direction, with sockets open, until [Proxy.Thaw]. Bytes received earlier may
// still pass.
func (p *Proxy) Freeze(dir Direction) {
	p.turn(func() { p.frozen[dir] = true })
}

// Thaw unfreezes both directions, and forwards the held data in order.
func (p *Proxy) Thaw() {
	p.turn(func() { p.frozen = [2]bool{} })
}

// BlackHole discards all traffic, including closes, until [Proxy.Heal]. Sockets stay open, and new
// connections are accepted.
func (p *Proxy) BlackHole() {
	p.turn(func() { p.blackHole = true })
}

// Heal ends the black hole. It closes the connections that lost bytes, and returns their number.
func (p *Proxy) Heal() int {
	n := 0
	p.turn(func() {
		p.blackHole = false
		n = p.closeLinksLocked(func(l *link) bool { return l.holed })
	})
	return n
}

// hitsLocked reports whether the faults apply to a connection.
func (p *Proxy) hitsLocked(l *link) bool { return p.only == "" || l.chosen }
