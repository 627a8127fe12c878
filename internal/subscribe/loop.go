// Package subscribe maintains one pub/sub subscription and reports whenever it may have missed messages.
//
// go-redis reconnects silently, never detects a half-open connection, and can block for seconds while
// it reconnects or closes. A Loop therefore receives in one goroutine per connection and discards the
// PubSub at the first sign of a problem. It creates the next one while the old one closes in the background.
//
// # Concurrency
//
// A Loop calls its callbacks one at a time, and never after Close has returned 0. They must not block,
// because nothing is received meanwhile. They may call Beat and Drop.
package subscribe

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/group"
	"github.com/go-nearside/nearside/internal/retry"
	"github.com/go-nearside/nearside/internal/transport"
)

// The reasons for which a Loop drops a connection.
const (
	CauseError       = "error"        // the connection failed or delivered unreadable data
	CauseSilence     = "silence"      // no heartbeat arrived in time
	CauseUnconfirmed = "unconfirmed"  // Redis did not confirm the subscription in time
	CauseUnsubscribe = "unsubscribed" // Redis ended the subscription
)

// Config holds the channels, timeout and callbacks of a Loop.
type Config struct {
	Channels []string
	// Silence is how long a connection may last without Beat. It also bounds the wait for the confirmation.
	Silence time.Duration
	// Quiet means that the owner sends no heartbeats and calls Drop instead. Silence then bounds only
	// the wait for the confirmation.
	Quiet bool

	Live    func()                        // all channels are confirmed
	Lost    func(cause string, err error) // the connection was dropped, even if it was never confirmed
	Message func(channel, payload string) // a message arrived
}

// Loop is a subscription that reconnects until it is closed.
type Loop struct {
	topology  *transport.Topology
	subscribe transport.Subscriber
	config    Config
	ctx       context.Context
	cancel    context.CancelFunc
	work      group.Group

	// callbackMu is held during callbacks and while a connection is dropped, so that a dropped
	// connection cannot cause a callback.
	callbackMu sync.Mutex

	mu      sync.Mutex  // never held during a callback
	current *connection // guarded by mu; messages on other connections are ignored
}

// connection is one PubSub.
type connection struct {
	ended chan dropReason // holds only the first cause

	// All guarded by the loop's mu.
	pubsub  transport.PubSub // nil while dialing
	missing map[string]bool  // the unconfirmed channels
	beat    time.Time        // when the latest heartbeat was sent, or the connection was started or confirmed
	healthy bool             // a heartbeat has arrived
}

type dropReason struct {
	cause string
	err   error
}

// The delay between connections grows from minPause to maxPause while none receives a heartbeat.
const (
	minPause = 20 * time.Millisecond
	maxPause = time.Second
	// maxReceivers limits the connections, including dropped ones that are still closing.
	maxReceivers = 4
)

// Start starts a subscription without waiting for Redis. For a *redis.Client, each step of a handshake
// takes at most Silence or one second, whichever is less. For other clients, their ReadTimeout applies.
func Start(topology *transport.Topology, config Config) *Loop {
	l := &Loop{topology: topology, config: config}
	l.subscribe = transport.SubscriberOf(topology, min(config.Silence, time.Second))
	l.ctx, l.cancel = context.WithCancel(context.Background())
	l.work.Go(l.run)
	return l
}

// Close ends the subscription and waits for its goroutines, for at most d. It returns the number that
// are still running.
func (l *Loop) Close(d time.Duration) (left int) {
	l.cancel()
	return l.work.Close(d)
}

// Beat records the arrival of a heartbeat that the owner sent at the given time.
func (l *Loop) Beat(sent time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if c := l.current; c != nil {
		c.healthy = true
		if sent.After(c.beat) {
			c.beat = sent
		}
	}
}

// Drop drops the current connection because of a problem that the owner detected.
func (l *Loop) Drop(cause string, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.current != nil {
		l.current.end(cause, err)
	}
}

func (c *connection) end(cause string, err error) {
	select {
	case c.ended <- dropReason{cause, err}:
	default:
	}
}

// run connects repeatedly until the loop is closed.
func (l *Loop) run() {
	receivers := make(chan struct{}, maxReceivers)
	backoff := retry.Backoff{Min: minPause, Max: maxPause}
	for {
		select {
		case receivers <- struct{}{}:
		case <-l.ctx.Done():
			return
		}
		c := &connection{ended: make(chan dropReason, 1), missing: map[string]bool{}, beat: time.Now()}
		for _, channel := range l.config.Channels {
			c.missing[channel] = true
		}
		l.mu.Lock()
		l.current = c
		l.mu.Unlock()
		ctx, cancel := context.WithCancel(l.ctx)
		l.work.Go(func() {
			defer func() { <-receivers }()
			l.receive(ctx, c)
		})

		end := l.watch(c)
		healthy, pubsub := l.drop(c, end)
		cancel()
		if pubsub != nil {
			// Close can block while go-redis reconnects. It also ends receive.
			end := func() { _ = pubsub.Close() }
			if !l.work.Go(end) {
				end()
			}
		}
		if l.ctx.Err() != nil {
			return
		}
		if healthy {
			backoff.Reset()
		} else if !backoff.Sleep(l.ctx.Done()) {
			return
		}
	}
}

// drop stops the callbacks for a connection and reports its loss.
func (l *Loop) drop(c *connection, end dropReason) (healthy bool, pubsub transport.PubSub) {
	l.callbackMu.Lock()
	defer l.callbackMu.Unlock()
	l.mu.Lock()
	l.current = nil
	healthy = c.healthy
	pubsub = c.pubsub
	l.mu.Unlock()
	if l.ctx.Err() == nil {
		l.config.Lost(end.cause, end.err)
	}
	return healthy, pubsub
}

// watch blocks until a connection must be dropped.
func (l *Loop) watch(c *connection) dropReason {
	timer := time.NewTimer(l.config.Silence)
	defer timer.Stop()
	for {
		select {
		case end := <-c.ended:
			return end
		case <-l.ctx.Done():
			return dropReason{}
		case <-timer.C:
		}
		l.mu.Lock()
		silent := time.Since(c.beat)
		missing := len(c.missing)
		l.mu.Unlock()
		switch {
		case silent < l.config.Silence:
			timer.Reset(l.config.Silence - silent)
		case missing > 0:
			return dropReason{CauseUnconfirmed, fmt.Errorf("subscribe: %d of %d channels are not confirmed after %v", missing, len(l.config.Channels), silent)}
		case !l.config.Quiet:
			return dropReason{CauseSilence, fmt.Errorf("subscribe: no heartbeat for %v", silent)}
		default:
			timer.Reset(l.config.Silence)
		}
	}
}

// receive subscribes and handles messages until the connection is dropped.
func (l *Loop) receive(ctx context.Context, c *connection) {
	pubsub := l.subscribe(ctx, l.config.Channels...)
	l.mu.Lock()
	current := l.current == c
	c.pubsub = pubsub
	l.mu.Unlock()
	if !current {
		_ = pubsub.Close()
		return
	}
	noTimeout := l.topology.SocketTimeout(0)
	for {
		received, err := pubsub.ReceiveTimeout(ctx, noTimeout)
		if err != nil {
			c.end(CauseError, err)
			return
		}
		if !l.handle(c, received) {
			return
		}
	}
}

// handle processes one message, and reports whether the connection is still in use.
func (l *Loop) handle(c *connection, received any) bool {
	l.callbackMu.Lock()
	defer l.callbackMu.Unlock()
	l.mu.Lock()
	current := l.current == c
	l.mu.Unlock()
	if !current {
		return false
	}
	switch r := received.(type) {
	case *redis.Message:
		l.config.Message(r.Channel, r.Payload)
	case *redis.Subscription:
		return l.confirm(c, r)
	}
	return true
}

// confirm records that Redis has confirmed a channel.
func (l *Loop) confirm(c *connection, s *redis.Subscription) bool {
	l.mu.Lock()
	requested := c.missing[s.Channel]
	delete(c.missing, s.Channel)
	all := len(c.missing) == 0
	if all {
		c.beat = time.Now()
		c.healthy = c.healthy || l.config.Quiet
	}
	l.mu.Unlock()
	switch {
	case s.Kind != "subscribe":
		c.end(CauseUnsubscribe, fmt.Errorf("subscribe: unexpected %s for %s", s.Kind, s.Channel))
		return false
	case !requested: // go-redis has reconnected silently
		c.end(CauseError, fmt.Errorf("subscribe: %s was confirmed twice", s.Channel))
		return false
	case all:
		l.config.Live()
	}
	return true
}
