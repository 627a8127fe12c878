package invalidation

import (
	"context"
	_ "embed"
	"sync"
	"time"

	"github.com/go-nearside/nearside/internal/bushook"
	"github.com/go-nearside/nearside/internal/merge"
	"github.com/go-nearside/nearside/internal/retry"
	"github.com/go-nearside/nearside/internal/transport"
)

// A buffer is usually published by the next message of any process. Each publisher covers the end of a burst: if its message
// has not come back within the window, it publishes the buffer. If it has died, the next heartbeat of any bus does that.

//go:embed publish.lua
var publishLua string

var publishScript = transport.NewScript("publish", merge.Library.Link(publishLua)).Repeatable()

// routeFor implements bushook.Outbox.
func (b *Bus) routeFor(tag string, buffers int) bushook.Route {
	window, buffered := b.pacer.window(buffers, time.Since(b.opened))
	if !buffered {
		return bushook.Route{}
	}
	return bushook.Route{Buffer: merge.Buffer(b.channel, tag), Window: window}
}

// commandVia returns the command that sends a message along a route. Without a message, it publishes the buffer if that is
// as old as the window.
func (b *Bus) commandVia(ctx context.Context, r bushook.Route, payload string) *transport.Command {
	if r.Buffer == "" {
		return transport.NewCommand(ctx, "publish", b.channel, payload)
	}
	return publishScript.Command(ctx, r.Buffer, merge.Route(b.channel, r.Buffer, r.Window), payload)
}

// heldMessages are the messages of this bus that may still be in a buffer.
type heldMessages struct {
	added chan struct{} // capacity 1

	mu       sync.Mutex
	byNumber map[uint64]heldMessage // guarded by mu
}

type heldMessage struct {
	bushook.Route
	due time.Time
}

func newHeldMessages() *heldMessages {
	return &heldMessages{added: make(chan struct{}, 1), byNumber: map[uint64]heldMessage{}}
}

// add records a message whose command has ended.
func (h *heldMessages) add(number uint64, r bushook.Route) {
	h.mu.Lock()
	h.byNumber[number] = heldMessage{Route: r, due: time.Now().Add(r.Window)}
	h.mu.Unlock()
	select {
	case h.added <- struct{}{}:
	default:
	}
}

// remove forgets a message that has come back.
func (h *heldMessages) remove(number uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.byNumber, number)
}

// takeDue removes the messages that are due at a time, and returns the shortest of their windows for each buffer. next is
// when another message is due, or zero if there is none.
func (h *heldMessages) takeDue(now time.Time) (windows map[string]time.Duration, next time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	windows = map[string]time.Duration{}
	for number, m := range h.byNumber {
		if m.due.After(now) {
			if next.IsZero() || m.due.Before(next) {
				next = m.due
			}
			continue
		}
		delete(h.byNumber, number)
		if shortest, found := windows[m.Buffer]; !found || m.Window < shortest {
			windows[m.Buffer] = m.Window
		}
	}
	return windows, next
}

// flushLoop publishes the buffers of overdue messages until the bus is closed.
func (b *Bus) flushLoop() {
	for {
		select {
		case <-b.held.added:
		case <-b.stop:
			return
		}
		for next := b.flushDue(); !next.IsZero(); next = b.flushDue() {
			// The extra time lets most messages come back first, and limits the commands to a few per window.
			if !retry.Sleep(b.stop, time.Until(next)+b.pacer.windowFor(1)/4) {
				return
			}
		}
	}
}

// flushDue publishes the buffers of the messages that are due, and returns when the next one is.
func (b *Bus) flushDue() (next time.Time) {
	windows, next := b.held.takeDue(time.Now())
	b.flush(context.Background(), windows)
	return next
}

// lastFlushTimeout leaves Close the time for its announcement.
const lastFlushTimeout = 500 * time.Millisecond

// flushAll publishes the buffers of all held messages at once, for Close.
func (b *Bus) flushAll() {
	windows, _ := b.held.takeDue(time.Now().Add(merge.MaxWindow))
	for buffer := range windows {
		windows[buffer] = 0
	}
	ctx, cancel := context.WithTimeout(context.Background(), lastFlushTimeout)
	defer cancel()
	b.flush(ctx, windows)
}

// flush publishes each buffer that is as old as its window. Heartbeats make up for a failure.
func (b *Bus) flush(ctx context.Context, windows map[string]time.Duration) {
	var commands []*transport.Command
	for buffer, window := range windows {
		commands = append(commands, b.commandVia(ctx, bushook.Route{Buffer: buffer, Window: window}, ""))
	}
	_ = b.calls.Do(ctx, commands...)
}
