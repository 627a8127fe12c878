package redistest

import "time"

// Speed limits the total bits per second in each direction. Zero removes the limit.
func (p *Proxy) Speed(bits int64) {
	p.turn(func() {
		p.speed, p.free = bits, [2]time.Time{}
	})
}

// CloseIdle closes connections that are idle for d, as servers and load balancers do. Zero disables it.
func (p *Proxy) CloseIdle(d time.Duration) {
	p.turn(func() { p.idle = d })
}

// occupyLocked reserves bandwidth for n bytes, and returns when their transfer will end. p.mu must be held.
func (p *Proxy) occupyLocked(dir Direction, n int) time.Time {
	now := time.Now()
	if p.speed == 0 {
		return now
	}
	if p.free[dir].Before(now) {
		p.free[dir] = now
	}
	p.free[dir] = p.free[dir].Add(time.Duration(float64(n) * 8 / float64(p.speed) * float64(time.Second)))
	return p.free[dir]
}

// idleLocked returns the time until the link's idle timeout, if there is one. p.mu must be held.
func (l *link) idleLocked() (left time.Duration, bounded bool) {
	return l.proxy.idle - time.Since(l.passed), l.proxy.idle > 0
}

// watchIdle closes the link once it has been idle for as long as the proxy allows.
func (l *link) watchIdle() {
	p := l.proxy
	for {
		p.mu.Lock()
		left, bounded := l.idleLocked()
		if bounded && left <= 0 {
			l.closeLocked()
		}
		turned := p.turned
		p.mu.Unlock()
		var due <-chan time.Time
		if bounded {
			due = time.After(left)
		}
		select {
		case <-due:
		case <-turned:
		case <-l.done:
			return
		}
	}
}
