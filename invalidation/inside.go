package invalidation

import (
	"github.com/go-nearside/nearside/internal/bushook"
	"github.com/go-nearside/nearside/internal/hook"
	"github.com/go-nearside/nearside/internal/servertime"
)

// busHook is embedded in Bus; see package hook.
type busHook = hook.Field[bushook.Bus]

// inside implements bushook.Bus and bushook.Outbox.
type inside struct{ bus *Bus }

func (i inside) Live() bool { return i.bus.Live() }

func (i inside) Prepare(name string, keys ...string) bushook.Message {
	return i.numbered(message{kind: keysMessage, name: name, keys: keys})
}

func (i inside) PrepareAll(name string) bushook.Message {
	return i.numbered(message{kind: allMessage, name: name})
}

func (i inside) numbered(m message) bushook.Message {
	m.from = i.bus.id
	m.number = i.bus.out.next()
	return bushook.Message{Channel: i.bus.channel, Payload: m.text(), Outbox: i, Number: m.number}
}

func (i inside) PrepareWake(name string, keys ...string) bushook.Message {
	m := message{kind: wakeMessage, from: i.bus.id, name: name, keys: keys}
	return bushook.Message{Channel: i.bus.channel, Payload: m.text()}
}

func (i inside) Subscribe(name string, handler bushook.Handler) (stop func()) {
	return i.bus.subscribe(name, handler)
}

func (i inside) ObserveTime(clock *servertime.Clock) { i.bus.clock.Store(clock) }

func (i inside) RouteFor(tag string, buffers int) bushook.Route { return i.bus.routeFor(tag, buffers) }

func (i inside) Finish(number uint64, via bushook.Route, void bool) {
	if via.Window > 0 && !void {
		i.bus.held.add(number, via)
	}
	i.bus.out.done(number, void)
}
