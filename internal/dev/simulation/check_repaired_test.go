package simulation

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/go-nearside/nearside/cache"
)

// Repaired: when Redis goes back in time, a cache is invalidated only if no process can replay the difference. Fresh
// checks that one of the two happens. One that grants access is emptied only if a removal was lost, or if no process
// has survived a restart. A loss is reported only if a change was lost.

// repairGrace is how long a process waits before it invalidates a cache that it cannot replay.
const repairGrace = 3 * time.Second

// giveUp records that a process has invalidated a cache in place of a replay.
type giveUp struct {
	process    *process
	cache      cacheName
	at         time.Duration
	noSurvivor bool // it has found the stamp of another server
}

// lossReport records that a process has logged a loss of authoritative values.
type lossReport struct {
	process *process
	at      time.Duration
	emptied bool // it has found none of its keys
}

// giveUpLog is a log handler that records both.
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
	noSurvivor := strings.Contains(r.Message, "no process has had this cache open")
	if strings.Contains(r.Message, "a Redis primary has lost") {
		w.locked(func() {
			w.lossReports = append(w.lossReports, lossReport{l.p, w.now(), strings.Contains(r.Message, "or evicted")})
			w.events = append(w.events, event{w.now(), l.p.name, "reports a loss"})
		})
	}
	if all {
		w.locked(func() {
			if l.p.dead() { // the simulation closes a killed process, none of whose commands reach Redis
				return
			}
			w.giveUps = append(w.giveUps, giveUp{l.p, l.cache, w.now(), noSurvivor})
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
		case g.cache == values && k.config.Authoritative && k.config.Access != cache.GrantsAccess:
			k.failCall("Repaired: emptied", c, "was made by the library, although the values do not grant access")
		case g.noSurvivor:
			k.checkNoSurvivor(g, c)
		case !slices.ContainsFunc(k.faults, func(f *step) bool { return k.mayNeedGiveUp(f, g) }):
			k.failCall("Repaired: needless invalidation", c, "was made by the library, although every loss could be replayed")
		case g.cache == values && k.config.Authoritative && !k.mayHaveLost(g.at, k.removesDuring):
			k.failCall("Repaired: needless logout", c, "was made by the library, although no removal was lost")
		}
	}
	return calls
}

// checkNoSurvivor checks that the latest server may have had no survivor, and that only a restart loses values.
func (k *checker) checkNoSurvivor(g giveUp, c *call) {
	var last *step
	for _, f := range k.faults {
		if f.is(restart, failover) && f.end() < g.at {
			last = f
		}
	}
	switch {
	case last == nil || k.hasSurvivor(last):
		k.failCall("Repaired: needless invalidation", c, "was made by the library, although a process has survived")
	case last.action == failover && (g.cache == values || g.cache == fetched):
		k.failCall("Repaired: needless logout", c, "was made by the library after a promotion")
	}
}

// hasSurvivor reports whether a process had certainly stamped the caches before a change of the server, and was undisturbed after it.
func (k *checker) hasSurvivor(f *step) bool {
	during := span{f.at - repairGrace - time.Second, f.end() + repairGrace}
	return slices.ContainsFunc(k.processes, func(p *process) bool {
		return p.life.start < during.start && !k.faultDuring(during, func(other *step) bool { return other != f && p.separates(other) })
	})
}

// repairedAfterReboot returns when the suspect's cache must have been invalidated, because no process has survived the loss.
func (s *suspect) repairedAfterReboot() time.Duration {
	name := s.origin.cache
	irreplaceable := name == values && s.config.Authoritative && s.config.Access != cache.GrantsAccess
	if irreplaceable || !s.config.hasBus() || s.config.Anonymous {
		return everything
	}
	for _, f := range s.faults {
		lost := f.wentBack() && f.lossSpan().overlaps(s.invalidation.call.span)
		invalidates := f.action == restart || name.hasLoader()
		if !lost || !invalidates || !s.killedAll(f) {
			continue
		}
		stamped := f.at - f.loss - repairGrace - time.Second
		alone := stamped > 0 && !s.faultDuring(span{stamped, s.call.end}, func(other *step) bool {
			return other != f && !other.affectsDatabase() && (other.action != kill || other.at > f.at || other.at < f.at-f.loss)
		})
		evicted := slices.ContainsFunc(s.faults, func(other *step) bool { return other.action == evict && s.tookMarks(other) })
		if alone && !evicted {
			return max(f.end(), s.call.process.life.start) + recovery + repairGrace
		}
	}
	return everything
}

// killedAll reports whether every process was killed in the time that a fault loses, and was replaced only after it had begun.
func (k *checker) killedAll(f *step) bool {
	for _, p := range k.processes {
		killed := slices.ContainsFunc(k.faults, func(other *step) bool {
			return other.action == kill && other.affects(p.slot) && f.lossSpan().overlaps(span{other.at, other.at}) && other.end() > f.at
		})
		if !killed {
			return false
		}
	}
	return true
}

// checkLossReports checks that each report has a cause.
func (k *checker) checkLossReports() {
	for _, r := range k.lossReports {
		caused := k.mayHaveLost(r.at, k.changesDuring)
		if r.emptied {
			caused = slices.ContainsFunc(k.faults, func(f *step) bool { return f.at < r.at && k.tookMarks(f) })
		}
		if !caused {
			k.fail("Repaired: needless report", span{r.at, r.at}, "%s at %s reported a loss, although no change was lost", r.process.name, seconds(r.at))
		}
	}
}

// tookMarks reports whether a fault has changed the keys from which the library learns what was lost.
func (k *checker) tookMarks(f *step) bool {
	return f.losesData() && slices.ContainsFunc(slices.Collect(maps.Keys(k.changed[f])), func(key string) bool { return strings.Contains(key, ":marks:") })
}

// mayHaveLost reports whether a fault before a time has restored data from before some changes, or has restored it after
// another one had destroyed the evidence of those.
func (k *checker) mayHaveLost(before time.Duration, changedDuring func(span) bool) bool {
	return slices.ContainsFunc(k.faults, func(f *step) bool {
		if !f.wentBack() || f.end() > before {
			return false
		}
		lost := f.lossSpan()
		noEvidence := lost.start < startup || slices.ContainsFunc(k.faults, func(other *step) bool {
			return !other.wentBack() && k.tookMarks(other) && other.at < before && other.end()+recovery > lost.start
		})
		return noEvidence || changedDuring(lost)
	})
}

// removesDuring reports whether Redis may have applied a removal of a value during a span. That includes the invalidation of an
// absent key, which the restored data may have.
func (k *checker) removesDuring(during span) bool {
	for _, held := range k.holdings {
		for i, h := range held {
			if i > 0 && held[i-1].origin != nil && h.by != nil && during.overlaps(span{h.from, h.from}) {
				return true
			}
		}
	}
	epochChanged := slices.ContainsFunc(k.counterChanges[valuesEpochKey], func(c counterChange) bool { return during.overlaps(span{c.at, c.at}) })
	return epochChanged || k.appliesDuring(during, func(c *call) bool { return c.is(invalidate, extend) })
}

// changesDuring is removesDuring for any change.
func (k *checker) changesDuring(during span) bool {
	return k.removesDuring(during) || k.appliesDuring(during, anyCall)
}

func (k *checker) appliesDuring(during span, matches func(*call) bool) bool {
	return slices.ContainsFunc(k.calls, func(c *call) bool {
		return k.mayRemove(c, values, anyKey) && matches(c) && during.overlaps(span{c.start, k.lastEffect(c)})
	})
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
	// Without server IDs, a process replays its removals after each reconnect, and that can time out too.
	replayMayFail := k.config.Anonymous && k.faultDuring(beforeLoss, func(other *step) bool { return other.action == flaky })
	return mayHaveGap || replayMayFail || !slices.ContainsFunc(k.processes, func(p *process) bool {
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
	mayBeInvalidated := name.hasLoader() || name == fetched || !s.config.Authoritative || s.config.Access == cache.GrantsAccess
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
