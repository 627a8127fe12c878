package simulation

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/go-nearside/nearside/cache"
)

// Repaired: when Redis goes back in time, a cache is invalidated only if no process can replay the difference. Fresh
// checks that one of the two happens. A cache that is not known to reload loses only its loaded entries.

// repairGrace is how long a process waits before it invalidates a cache that it cannot replay.
const repairGrace = 3 * time.Second

// giveUp records that a process has invalidated a cache in place of a replay.
type giveUp struct {
	process    *process
	cache      cacheName
	at         time.Duration
	onlyLoaded bool // the values that were set are kept
}

// giveUpLog is a log handler that records those.
type giveUpLog struct {
	slog.Handler
	p     *process
	cache cacheName
}

func (giveUpLog) Enabled(context.Context, slog.Level) bool { return true }

func (l giveUpLog) WithAttrs(attrs []slog.Attr) slog.Handler {
	for _, attr := range attrs {
		if attr.Key == "cache" {
			l.cache = cacheName(attr.Value.String())
		}
	}
	l.Handler = l.Handler.WithAttrs(attrs)
	return l
}

func (l giveUpLog) Handle(ctx context.Context, r slog.Record) error {
	w := l.p.w
	all := strings.Contains(r.Message, "this cache is invalidated") || strings.Contains(r.Message, "this cache is emptied")
	onlyLoaded := strings.Contains(r.Message, "loaded entries are discarded") && l.cache != values // which has none
	if all || onlyLoaded {
		w.locked(func() {
			if l.p.dead() { // the simulation closes a killed process, none of whose commands reach Redis
				return
			}
			w.giveUps = append(w.giveUps, giveUp{l.p, l.cache, w.now(), onlyLoaded})
			w.events = append(w.events, event{w.now(), l.p.name, "cannot replay " + string(l.cache) + ", and invalidates it"})
		})
	}
	return l.Handler.Handle(ctx, r)
}

// checkGiveUps checks each of them, and returns it as a call of InvalidateAll for the other invariants.
func (k *checker) checkGiveUps() (calls []*call) {
	for _, g := range k.giveUps {
		c := &call{span: span{g.at, g.at + writeTrips*k.config.roundTrip()}, process: g.process, action: invalidateAll, cache: g.cache, implicit: true}
		if !k.connected(g.process, c.span) {
			c.err = cache.ErrUnconfirmed
		}
		calls = append(calls, c)

		switch {
		case g.cache == values && k.config.Access != cache.GrantsAccess:
			k.failCall("Repaired: emptied", c, "was made by the library, although the values do not grant access")
		case g.cache == fetched && !g.onlyLoaded:
			k.failCall("Repaired: emptied", c, "was made by the library, although a cache without a loader, or with a stub, may hold only copies")
		case !slices.ContainsFunc(k.faults, func(f *step) bool { return k.mayNeedGiveUp(f, g) }):
			k.failCall("Repaired: needless invalidation", c, "was made by the library, although every loss could be replayed")
		}
	}
	return calls
}

// wentBack reports whether a fault restores earlier data.
func (s *step) wentBack() bool { return s.loss > 0 && s.loss != everything }

// mayNeedGiveUp reports whether a fault has restored data for which no process can have promised a replay in time.
func (k *checker) mayNeedGiveUp(f *step, g giveUp) bool {
	if !f.wentBack() || f.end() > g.at {
		return false
	}
	sinceMark := span{f.at - f.loss - 2*k.config.Heartbeat, g.at}
	disturbed := func(p *process) bool {
		return k.faultDuring(sinceMark, func(other *step) bool { return other != f && (p.separates(other) || other.losesData()) })
	}
	// A write that fails, or races with a subscription, can leave a gap in the sequence numbers. So can a retry that times out.
	beforeLoss := span{sinceMark.start - 3*k.config.Heartbeat, f.at}
	mayHaveGap := slices.ContainsFunc(k.calls, func(c *call) bool {
		if c.isRead() {
			return false
		}
		failsDirectly := c.overlaps(beforeLoss) && (c.err != nil || c.start < startup)
		return failsDirectly || k.retryMayFail(c, beforeLoss)
	})
	return mayHaveGap || !slices.ContainsFunc(k.processes, func(p *process) bool {
		return p.life.start+startup < sinceMark.start && !disturbed(p) && !disturbed(g.process)
	})
}

// retryMayFail reports whether the fault that has left a call unconfirmed still separates its process during a span.
func (k *checker) retryMayFail(c *call, during span) bool {
	return errors.Is(c.err, cache.ErrUnconfirmed) && slices.ContainsFunc(k.faults, func(f *step) bool {
		lasts := span{f.at, f.end()}
		return c.process.separates(f) && lasts.overlaps(c.span) && lasts.overlaps(during)
	})
}

// repairedByGiveUp returns when the suspect's cache must have been replayed or invalidated, even if no process that
// knew of its invalidation is left.
func (s *suspect) repairedByGiveUp() time.Duration {
	name, earliest := s.origin.cache, everything
	mayBeInvalidated := name.hasLoader() || name == fetched || name == values && s.config.Access == cache.GrantsAccess
	if !mayBeInvalidated || !s.config.hasBus() || s.invalidation.call.action == replace || !s.invalidation.call.confirmed() {
		return everything
	}
	for _, f := range s.faults {
		// The marks must show the loss, and nothing else may interrupt the repair.
		marked := span{f.at - 3*s.config.Heartbeat, f.at}
		repaired := f.end() + 2*recovery + repairGrace
		alone := !s.faultDuring(span{min(marked.start, f.at-f.loss), max(repaired, s.call.end)}, func(other *step) bool {
			return other != f && !other.affectsDatabase() && (other.action != kill || other.end() > marked.start)
		})
		hadMarks := f.at-f.loss > startup
		if f.wentBack() && f.loss > marked.length() && f.lossSpan().overlaps(s.invalidation.call.span) && alone && hadMarks {
			earliest = min(earliest, repaired)
		}
	}
	return earliest
}
