package simulation

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/go-nearside/nearside/cache"
)

// Modes and audits. Reads keep the other invariants in every mode, so that also covers switching back on.

// addRollout adds audits and changes of mode to a finished scenario.
func (g *generator) addRollout() {
	c := &g.config
	if c.Caches[0] == values || !g.chance(0.3) {
		return
	}
	c.Policy.AuditDelay, c.Policy.AuditLimit = min(c.Policy.TTL/4, 4*time.Second), pick[int64](g, 5, 1000)
	c.Policy.AuditReportOnly = true                                     // a repair would be an invalidation that the history lacks
	if g.chance(0.5) && (c.LocalOnly == "" || c.Policy.LocalTTL == 0) { // live objects must outlast the delay
		c.Policy.AuditRate = 1
	}
	for range pick(g, 0, 4, 12, 30) {
		s := step{at: pick(g, g.steps...).at + time.Nanosecond, action: setMode, process: g.process(), cache: pick(g, c.Caches...)}
		if s.cacheMode = pick(g, cache.ModeOn, cache.ModeShadow, cache.ModeOff); s.cache.hasLoader() || s.cache == fetched && s.cacheMode != cache.ModeShadow {
			g.steps = append(g.steps, s)
		}
	}
	slices.SortStableFunc(g.steps, func(a, b step) int { return cmp.Compare(a.at, b.at) })
}

func (name cacheName) hasLoader() bool { return name == rows || name == pages || name == tree }

// modeSpan is a period in which a cache of a process was not on.
type modeSpan struct {
	span
	cache cacheName
	mode  cache.Mode
}

func (p *process) setMode(s *step) {
	w := p.w
	p.yield()
	must(p.caches[s.cache].SetMode(s.cacheMode))
	w.mu.Lock()
	defer w.mu.Unlock()
	for i := range p.modes {
		if m := &p.modes[i]; m.cache == s.cache {
			m.end = min(m.end, w.now())
		}
	}
	if s.cacheMode != cache.ModeOn {
		p.modes = append(p.modes, modeSpan{span{w.now(), everything}, s.cache, s.cacheMode})
	}
	w.events = append(w.events, event{w.now(), p.name, "switches " + string(s.cache) + " to " + string(s.cacheMode)})
}

// uncached reports whether the cache of a call was in one mode other than on throughout.
func (c *call) uncached() bool {
	return slices.ContainsFunc(c.process.modes, func(m modeSpan) bool { return m.cache == c.cache && m.start < c.start && c.end < m.end })
}

// mayBeUncached reports whether the cache of a call, or the one that it is built from, was not on at some point.
func (c *call) mayBeUncached() bool {
	return slices.ContainsFunc(c.process.modes, func(m modeSpan) bool {
		return (m.cache == c.cache || m.cache == innerCache(c.cache)) && m.overlaps(c.span)
	})
}

// mismatch is a logged result of an audit.
type mismatch struct {
	at      time.Duration
	process *process
	cache   cacheName
	key     int
	cached  *origin // nil if the row was inserted or deleted
}

// equal is Hooks.Equal. Every value is unique, so it compares the rows that they were built from.
func (p *process) equal(cached, loaded value) bool {
	p.w.mu.Lock()
	defer p.w.mu.Unlock()
	p.compared = p.w.originOf(cached)
	return slices.EqualFunc(p.compared.parts, p.w.originOf(loaded).parts, func(a, b part) bool { return a.row == b.row || !a.exists && !b.exists })
}

// mismatchLog is a log handler that records the mismatches of a process.
type mismatchLog struct {
	p     *process
	cache cacheName
}

func (mismatchLog) Enabled(context.Context, slog.Level) bool { return true }
func (l mismatchLog) WithGroup(string) slog.Handler          { return l }

func (l mismatchLog) WithAttrs(attrs []slog.Attr) slog.Handler {
	return mismatchLog{l.p, cacheName(attrs[0].Value.String())}
}

func (l mismatchLog) Handle(_ context.Context, r slog.Record) error {
	w, attrs := l.p.w, map[string]string{}
	for a := range r.Attrs {
		attrs[a.Key] = a.Value.String()
	}
	if attrs["fields"] == "" {
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	m := mismatch{at: w.now(), process: l.p, cache: l.cache}
	for w.config.encodedKey(m.key) != attrs["key"] {
		m.key++
	}
	if attrs["kind"] == string(cache.MismatchChanged) {
		m.cached = l.p.compared
	}
	w.mismatches = append(w.mismatches, m)
	return nil
}

// checkMismatches requires that a reported entry had been outdated for all of AuditDelay. Whether it may be is up to Fresh.
func (k *checker) checkMismatches() {
	for _, m := range k.mismatches {
		suspected := m.at - k.policy.AuditDelay
		outdated, confirmed := false, (*origin)(nil)
		for _, o := range k.origins {
			if o.cache != m.cache || o.key != m.key {
				continue
			}
			old := slices.ContainsFunc(o.parts, func(p part) bool { return p.version < k.db.row(p.id, suspected).version })
			if o.start < suspected && o == cmp.Or(m.cached, o) {
				outdated = outdated || old || m.cache == pages && k.config.PageOwners // the page may lack a new owner
			} else if old && o.process == m.process && o.call == nil && suspected <= o.start && o.start <= m.at {
				confirmed = o
			}
		}
		if !outdated && !k.excuse(auditExceptions, &suspect{checker: k, origin: confirmed}) {
			k.fail("Audited: false alarm", span{suspected, m.at}, "%s at %s: reported %s %d, which was current at %s", m.process.name, seconds(m.at), m.cache, m.key, seconds(suspected))
		}
	}
}
