package invalidation

import (
	"maps"
	"time"

	"github.com/go-nearside/nearside/internal/transport"
)

// Health describes the state of a bus.
type Health struct {
	Live  bool      // the subscription is receiving heartbeats
	Since time.Time // when Live last changed
	// LastBeat is the arrival time of the last heartbeat. Lag is its latency from publication to delivery,
	// which is a sample rather than a bound.
	LastBeat time.Time
	Lag      time.Duration
	Gaps     map[string]uint64 // by cause
	Received uint64            // messages from other processes
	// Malformed counts payloads on the channel that are not a message.
	Malformed uint64
	Problem   error // the last heartbeat or subscription error; cleared by the next heartbeat
}

// Live reports whether the subscription is receiving heartbeats. It returns false for a nil Bus.
func (b *Bus) Live() bool {
	if b == nil || !b.live.Load() {
		return false
	}
	// The subscription loop normally detects silence first. Checking the heartbeat's age covers a stalled
	// loop.
	return int64(time.Since(b.opened))-b.lastBeatSent.Load() < int64(b.config.Silence+b.config.Silence/4)
}

// Health returns the state of the bus. For a nil Bus, Problem reports that it is disabled.
func (b *Bus) Health() Health {
	if b == nil {
		return Health{Problem: errNoBus}
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	h := b.health
	h.Live = b.Live()
	h.Received = b.invalidations.Load()
	h.Gaps = maps.Clone(h.Gaps)
	if b.wrongDatabase.Load() {
		h.Problem = errHiddenDatabase
	}
	return h
}

// maxEarlyCloses is the number of consecutive subscriptions that close before their first heartbeat, from
// which the fault is considered persistent.
const maxEarlyCloses = 5

// problem records why the bus is down, and logs errors that need an operator.
func (b *Bus) problem(err error) {
	remedy := ""
	b.mu.Lock()
	switch class := transport.Classify(err); {
	case class == transport.Denied:
		remedy = class.Remedy("invalidation") + ", including &" + b.aclPattern + " ~" + b.aclPattern
	case class == transport.Unauthenticated, class == transport.Reply:
		remedy = transport.Remedy(err, "invalidation")
	case class == transport.Transport && b.earlyCloses >= maxEarlyCloses && !transport.DialFailed(err):
		remedy = "the connection is repeatedly closed during the handshake or SUBSCRIBE; check that Redis and any proxy " +
			"allow HELLO, AUTH, CLIENT and SUBSCRIBE"
	}
	b.health.Problem = err
	b.mu.Unlock()
	if remedy != "" && b.outage.Fail() {
		b.config.Logger.Warn("nearside: the invalidation bus is down; local entries expire early: "+remedy, "error", err)
	}
}

func (b *Bus) setLive(live bool) (changed bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.live.Swap(live) == live {
		return false
	}
	b.health.Since = time.Now()
	return true
}
