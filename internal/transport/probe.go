package transport

import (
	"context"
	"crypto/rand"
	_ "embed"
	"slices"
	"sync/atomic"
	"time"
)

//go:embed probe.lua
var probeLua string

var probeScript = NewScript("probe", probeLua).Repeatable()

// probeKeys makes the chance of missing a second shard one in 2^23.
const probeKeys = 24

// Report is the result of Probe.
type Report struct {
	Servers      int // that scripts reached; 0 if unknown
	Restrictions []Restriction
}

// Probe runs a script under many keys with the given prefix, and stores nothing. Unless channel is
// empty, it also publishes there.
func Probe(ctx context.Context, do Sender, prefix, channel string) (Report, error) {
	commands := make([]*Command, probeKeys)
	for i := range commands {
		commands[i] = probeScript.Command(ctx, prefix+rand.Text(), channel)
	}
	if err := do(ctx, commands...); err != nil {
		return Report{}, err
	}
	var report Report
	servers := map[string]bool{}
	add := func(r Restriction, found bool) {
		if found && !slices.Contains(report.Restrictions, r) {
			report.Restrictions = append(report.Restrictions, r)
		}
	}
	for _, c := range commands {
		reply, _ := c.StringSlice()
		if len(reply) != 4 {
			servers[""] = true
			continue
		}
		servers[reply[0]] = true
		add(NoScriptInfo, InfoWithheld(reply[1]))
		add(NoScriptTime, Restricted(reply[2]))
		add(NoScriptPublish, PublishSeparately(reply[3]))
	}
	if !servers[""] {
		report.Servers = len(servers)
	}
	return report, nil
}

// MultiKey decides whether a script may access unrelated keys. A sharding proxy would run it on the
// shard of its first key and report success. The zero value is ready to use.
type MultiKey struct {
	last     atomic.Pointer[verdict]
	rejected atomic.Bool
}

type verdict struct {
	safe bool
	at   time.Time
}

// Safe reports whether all keys are known to be on one server. It probes again after a minute, because
// shards can be added. The error is that of the round trip.
func (m *MultiKey) Safe(ctx context.Context, do Sender, prefix string) (bool, error) {
	if safe, known := m.Known(); known {
		return safe, nil
	}
	report, err := Probe(ctx, do, prefix, "")
	if err == nil {
		m.last.Store(&verdict{report.Servers == 1, time.Now()})
	}
	return report.Servers == 1, err
}

// Known returns the result of Safe if that needs no probe.
func (m *MultiKey) Known() (safe, known bool) {
	if m.rejected.Load() {
		return false, true
	}
	if last := m.last.Load(); last != nil && time.Since(last.at) < time.Minute {
		return last.safe, true
	}
	return false, false
}

// Observe learns from the error of a multi-key command.
func (m *MultiKey) Observe(err error) {
	if IsCrossSlot(err) {
		m.rejected.Store(true)
	}
}
