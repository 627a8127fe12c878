package feed

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strconv"
	"sync/atomic"

	"github.com/go-nearside/nearside/invalidation"
)

// The keys of a message are its kind, Position.Log and Position.Offset. An announcement continues with a digest of each
// of the reader's targets.
const (
	requestKind      = "request"
	announcementKind = "reached"
	headerKeys       = 3
)

// messenger carries the requests and announcements of Sync, within this process and over the buses of its clients.
type messenger struct {
	name    string
	buses   []*invalidation.Bus
	stops   []func()
	targets []string // digests

	announced func(Position)                 // must not block
	requested atomic.Pointer[func(Position)] // must not block; nil unless this process reads the log
}

func (f *Feed) newMessenger(announced func(Position)) *messenger {
	m := &messenger{name: "\x00feed " + f.config.Name, announced: announced}
	for _, target := range (&Sink{f}).Targets() {
		m.targets = append(m.targets, fmt.Sprintf("%.6x", sha256.Sum256([]byte(target))))
	}
	for client := range f.clients {
		if bus := client.Bus(); bus != nil {
			m.buses = append(m.buses, bus)
			m.stops = append(m.stops, bus.Subscribe(m.name, invalidation.Handler{Inline: true, Keys: m.receive}))
		}
	}
	return m
}

func (m *messenger) unsubscribe() {
	for _, stop := range m.stops {
		stop()
	}
}

func (m *messenger) ask(ctx context.Context, p Position) { m.send(ctx, requestKind, p) }

func (m *messenger) announce(ctx context.Context, p Position) {
	m.send(ctx, announcementKind, p, m.targets...)
}

func (m *messenger) send(ctx context.Context, kind string, p Position, targets ...string) {
	keys := append([]string{kind, p.Log, strconv.FormatUint(p.Offset, 10)}, targets...)
	m.receive(keys) // a bus does not deliver its own messages
	for _, bus := range m.buses {
		if bus.Live() { // a failed message would cause a gap in the other processes
			_ = bus.Publish(context.WithoutCancel(ctx), m.name, keys...) // the caller of Sync asks again
		}
	}
}

func (m *messenger) receive(keys []string) {
	if len(keys) < headerKeys {
		return
	}
	offset, err := strconv.ParseUint(keys[2], 10, 64)
	if err != nil {
		return
	}
	p := Position{Log: keys[1], Offset: offset}
	switch requested := m.requested.Load(); {
	case keys[0] == requestKind && requested != nil:
		(*requested)(p)
	case keys[0] == announcementKind && m.coveredBy(keys[headerKeys:]):
		m.announced(p)
	}
}

// coveredBy reports whether a reader invalidates all targets of this process.
func (m *messenger) coveredBy(targets []string) bool {
	return !slices.ContainsFunc(m.targets, func(mine string) bool { return !slices.Contains(targets, mine) })
}
