package invalidation

import (
	"cmp"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/group"
	"github.com/go-nearside/nearside/internal/option"
	"github.com/go-nearside/nearside/internal/outage"
	"github.com/go-nearside/nearside/internal/subscribe"
	"github.com/go-nearside/nearside/internal/transport"
)

// Handler receives invalidations. Nil fields are skipped. Calls are sequential and ordered, and may
// use any bus method except Close. A handler that falls 1,024 events behind receives a gap instead
// (CauseSlow). A panic is logged and also followed by a gap (CausePanic).
type Handler struct {
	// Inline runs the handler on the receiving goroutine, which delays all other messages. An inline
	// handler must not block, panic or call the bus.
	Inline bool
	// Keys is called when another process invalidates keys.
	Keys func(keys []string)
	// All is called when another process invalidates every key under the name.
	All func()
	// Wake is a hint that waiters should check these keys again. It can be lost without a gap.
	//
	// Deprecated: only package cache needs it. Use a Redis channel of your own for hints.
	Wake func(keys []string)
	// Gap is called with a cause when messages may have been missed. Discard or revalidate all
	// local data.
	Gap func(cause string)
	// Detailed is reserved for package cache. It replaces Keys and All, and also receives a number that the
	// publisher may have put into the message. There are no keys in place of a call of All.
	Detailed func(keys []string, detail uint64)
}

// Bus delivers invalidations between processes through Redis pub/sub.
type Bus struct {
	config       Config
	id           publisher
	channel      string // shared by all buses
	beatChannel  string // for this bus's heartbeats
	aclPattern   string // matches all channels; used in ACL advice
	oneServer    bool   // the client is a *redis.Client
	calls        *transport.Runner
	loop         *subscribe.Loop
	out          *outbox
	work         group.Group
	handlerGroup group.Group // the goroutines that run handlers
	opened       time.Time
	stop         chan struct{}
	beatNow      chan struct{} // capacity 1; requests an immediate heartbeat
	closing      sync.Once

	live          atomic.Bool
	untested      atomic.Bool  // no heartbeat has been published since the subscription was confirmed
	replaced      atomic.Bool  // the server changed, and the gap has not been reported yet
	lastBeatSent  atomic.Int64 // the send time of the newest heartbeat received, in nanoseconds since opened
	anonymous     atomic.Bool  // the server does not identify itself, so any reconnect may be a failover
	warnedInfo    atomic.Bool
	wrongDatabase atomic.Bool // the channel belongs to another database

	mu               sync.Mutex
	handlers         []*subscription // guarded by mu; in subscription order; copied on write
	health           Health          // guarded by mu
	server           string          // guarded by mu; the server that answered the last beat
	outage           outage.Tracker  // ends when a heartbeat returns
	subscribedBefore bool            // owned by the receiving goroutine
	in               *inbox          // owned by the receiving goroutine
	earlyCloses      int             // guarded by mu; consecutive subscriptions that ended before their first heartbeat
	unreadable       string          // owned by the receiving goroutine; the gap cause for an unreadable message since the last heartbeat
}

// ErrClosed means that the bus is closed.
var ErrClosed = errors.New("the bus is closed")

var errNoBus = errors.New("invalidation: the bus is disabled")

//go:embed beat.lua
var beatLua string

var beatScript = transport.NewScript("beat", beatLua).Repeatable()

// Open starts a bus without waiting for Redis; see [Bus.Live]. It accepts any client except a Ring.
// The caller remains responsible for closing the client.
func Open(rdb redis.UniversalClient, config Config) (*Bus, error) {
	config, err := config.withDefaults()
	if err := errors.Join(option.Client(rdb), err); err != nil {
		return nil, fmt.Errorf("invalidation: %w", err)
	}
	id := newPublisher()
	number, verified := database(rdb)
	// In a cluster the hash tag puts both channels on one node.
	namespace := strings.NewReplacer("%", "%25", ":", "%3A").Replace(config.Namespace)
	channel := fmt.Sprintf("%s:b:{%[1]s:%d}", namespace, number)
	b := &Bus{
		config: config, id: id, channel: channel, beatChannel: channel + ":" + id.String(), aclPattern: namespace + ":b:*",
		calls: transport.NewRunner(rdb, config.Budget),
		out:   newOutbox(), in: newInbox(config.Heartbeat), opened: time.Now(), stop: make(chan struct{}), beatNow: make(chan struct{}, 1),
		health: Health{Gaps: map[string]uint64{}, Since: time.Now()},
	}
	topology := transport.TopologyOf(rdb)
	b.oneServer = topology.SingleAddress
	b.calls.Warm()
	b.loop = subscribe.Start(rdb, subscribe.Config{
		Channels: []string{b.channel, b.beatChannel}, Silence: config.Silence,
		Live: b.subscribed, Lost: b.lost, Message: b.received,
	})
	b.work.Go(func() { b.beat(number, verified) })
	b.work.Go(b.announce)
	if b.oneServer {
		b.work.Go(func() { b.watchServer(topology) })
	}
	return b, nil
}

// database returns the client's database number. Pub/sub ignores databases, so the number is part of the
// channel name. A client that does not expose it is assumed to use 0, which checkDatabase verifies.
func database(rdb redis.UniversalClient) (number int, verified bool) {
	if c, ok := rdb.(interface{ Options() *redis.Options }); ok {
		return c.Options().DB, true
	}
	return 0, false
}

var errHiddenDatabase = errors.New("invalidation: the wrapped Redis client uses a database other than 0; pass the *redis.Client or use database 0")

// checkDatabase asks Redis which database the client uses. After a mismatch the bus never becomes live,
// because it is subscribed to the wrong channel.
func (b *Bus) checkDatabase(number int) (checked bool) {
	ctx := context.Background()
	c := transport.NewCommand(ctx, "client", "info")
	if err := b.calls.Do(ctx, c); err != nil {
		return false
	}
	info, err := c.Text()
	if err != nil {
		return transport.Classify(err) == transport.Denied || transport.Classify(err) == transport.Reply // CLIENT INFO is unavailable, so stop asking
	}
	_, rest, found := strings.Cut(info, " db=")
	text, _, _ := strings.Cut(rest, " ")
	if uses, err := strconv.Atoi(text); found && err == nil && uses != number {
		b.wrongDatabase.Store(true)
		b.loop.Doubt(CauseDatabase, errHiddenDatabase)
		b.config.Logger.Warn("nearside: the invalidation bus is down; local entries expire early", "error", errHiddenDatabase, "database", uses)
	}
	return true
}

// Close publishes the final sequence number and stops the bus. No handler call starts after it
// returns. It takes at most Config.Budget plus one second, is idempotent and accepts a nil Bus. It
// must not be called from a handler.
func (b *Bus) Close() error {
	if b == nil {
		return nil
	}
	first := false
	b.closing.Do(func() {
		first = true
		close(b.stop)
	})
	deadline := time.Now().Add(b.config.Budget + time.Second)
	b.loop.Close(0) // first, because a handshake that it has begun can take a second
	left := b.work.Close(time.Until(deadline))
	left += b.loop.Close(time.Until(deadline)) + b.calls.Close(time.Until(deadline))
	b.setLive(false)
	if first {
		b.gap(CauseClosed)
	}
	for _, s := range b.subscribers() {
		s.finish()
	}
	running := b.handlerGroup.Close(max(0, time.Until(deadline)))
	for _, s := range b.subscribers() {
		s.end()
	}
	if left+running > 0 {
		return fmt.Errorf("invalidation: close: %d Redis calls and %d handlers are still running", left, running)
	}
	return nil
}

// Subscribe delivers the messages for a name to a handler until stop is called. stop does not wait for
// a running handler. A closed bus delivers nothing.
func (b *Bus) Subscribe(name string, handler Handler) (stop func()) {
	name = strings.Clone(name)
	s := &subscription{name: name, handler: handler, wake: make(chan struct{}, 1), ended: make(chan struct{})}
	b.mu.Lock()
	b.handlers = append(slices.Clip(b.handlers), s)
	b.mu.Unlock()
	if !handler.Inline {
		b.handlerGroup.Go(func() {
			s.run(func(value any, stack []byte) {
				b.countGap(CausePanic)
				b.config.Logger.Error("nearside: an invalidation handler panicked and will receive a gap", "name", name, "panic", value, "stack", string(stack))
			})
		})
	}
	return func() {
		b.mu.Lock()
		b.handlers = slices.DeleteFunc(slices.Clone(b.handlers), func(other *subscription) bool { return other == s })
		b.mu.Unlock()
		s.end()
	}
}

// dispatch delivers an event to the matching subscriptions.
func (b *Bus) dispatch(e event, to func(*subscription) bool) {
	for _, s := range b.subscribers() {
		if to(s) && !s.deliver(e) {
			b.countGap(CauseSlow)
		}
	}
}

func (b *Bus) subscribers() []*subscription {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.handlers
}

// beat sends heartbeats. It has a dedicated goroutine, so that other messages cannot delay them.
func (b *Bus) beat(database int, verified bool) {
	ticker := time.NewTicker(b.config.Heartbeat)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
		case <-b.beatNow:
		case <-b.stop:
			return
		}
		b.sendBeat()
		verified = verified || b.checkDatabase(database)
	}
}

// announce publishes the last sequence number once per heartbeat. It runs between two heartbeats, so that it does
// not compete with them for a connection.
func (b *Bus) announce() {
	ticker := time.NewTicker(b.config.Heartbeat / 2)
	defer ticker.Stop()
	for first := true; ; first = false {
		select {
		case <-ticker.C:
			if first {
				ticker.Reset(b.config.Heartbeat)
			}
			b.sendAnnouncement(b.out.announce())
		case <-b.stop:
			b.announceLast()
			return
		}
	}
}

// clusterTransit is how long the last announcement waits on a cluster. It may pass through another node than the
// messages, and would cause a gap if it overtook one.
const clusterTransit = 100 * time.Millisecond

func (b *Bus) announceLast() {
	last := b.out.announceAll()
	if last.number != 0 && !b.oneServer {
		time.Sleep(min(clusterTransit, b.config.Heartbeat))
	}
	b.sendAnnouncement(last)
}

// sendAnnouncement publishes the skipped sequence numbers and then the latest one. After a failure, the next
// interval repeats them.
func (b *Bus) sendAnnouncement(l announcement) {
	if len(l.skipped) > 0 {
		if _, err := b.send(b.channel, message{kind: skipMessage, from: b.id, numbers: l.skipped}); err != nil {
			return
		}
	}
	if l.number == 0 {
		return
	}
	if _, err := b.send(b.channel, message{kind: lastMessage, from: b.id, number: l.number, first: l.first}); err == nil {
		b.out.announced(l)
	}
}

// sendBeat publishes a heartbeat over a command connection, and detects a server change from the reply.
func (b *Bus) sendBeat() {
	first := b.untested.Swap(false)
	reply, err := b.send(b.beatChannel, message{kind: beatMessage, from: b.id, first: uint64(time.Since(b.opened))})
	if err != nil {
		b.problem(fmt.Errorf("invalidation: publish a heartbeat (eval, evalsha, publish, time): %w", err))
		b.untested.CompareAndSwap(false, first)
		return
	}
	if reply.server == "" {
		return
	}

	b.mu.Lock()
	changed := b.server != "" && b.server != reply.server
	b.server = reply.server
	b.mu.Unlock()
	switch {
	case changed:
		b.leaveServer(errors.New("invalidation: the Redis server changed"))
	case first && b.oneServer && !reply.delivered:
		b.followSubscription()
	}
}

// requestBeat makes the bus send a heartbeat now.
func (b *Bus) requestBeat() {
	select {
	case b.beatNow <- struct{}{}:
	default:
	}
}

// beatReply is the result of beat.lua.
type beatReply struct {
	server    string // "anonymous" if the server does not identify itself, and "" if the reply is malformed
	delivered bool   // the channel has a subscriber on that server
}

func (b *Bus) send(channel string, m message) (beatReply, error) {
	ctx := context.Background()
	c := beatScript.Command(ctx, channel, m.text())
	sent := time.Now()
	if err := b.calls.Do(ctx, c); err != nil {
		return beatReply{}, err
	}
	reply, err := c.StringSlice()
	if err != nil || len(reply) != 5 {
		return beatReply{}, err
	}
	b.anonymous.Store(reply[0] == "")
	if transport.Restricted(reply[3]) && !b.warnedInfo.Swap(true) {
		b.config.Logger.Warn("nearside: " + transport.NoScriptInfo.String())
	}
	seconds, err1 := strconv.ParseInt(reply[1], 10, 64)
	micros, err2 := strconv.ParseInt(reply[2], 10, 64)
	if err1 == nil && err2 == nil && b.config.ServerTime != nil {
		b.config.ServerTime(time.Unix(seconds, micros*1000), sent, time.Now())
	}
	// A server that stops identifying itself may be a new one.
	return beatReply{server: cmp.Or(reply[0], "anonymous"), delivered: reply[4] != "0"}, nil
}
