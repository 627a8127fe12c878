package feed

import (
	"slices"
	"sync"
	"time"

	"github.com/go-nearside/nearside/internal/hook"
)

// maxLapse is how long a change can go without an invalidation before the caches stop relying on the feed. It exceeds the time
// that a start or a takeover needs.
const maxLapse = 15 * time.Second

// lapse limits the age of the entries that the targets of a feed serve while that does not work.
type lapse struct {
	feed *Feed

	mu      sync.Mutex
	started time.Time   // guarded by mu; of Run
	timer   *time.Timer // guarded by mu; runs begin; nil unless the feed is running
}

// watch must be called when Run starts.
func (l *lapse) watch() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.started = time.Now()
	l.timer = time.AfterFunc(maxLapse, l.begin)
}

// observe handles a report of the source. A backlog counts from the start of Run.
func (l *lapse) observe(p Progress) {
	missesChanges := slices.ContainsFunc(p.Findings, isError)
	if missesChanges {
		return
	}
	ended := l.postpone(p)
	if ended {
		l.feed.config.Logger.Info("nearside: the feed has caught up, so its entries are served for their whole TTL again")
	}
}

func (l *lapse) postpone(p Progress) (ended bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.timer == nil {
		return false
	}
	left := maxLapse - min(p.Lag, time.Since(l.started))
	l.timer.Reset(left)
	return left > 0 && p.CaughtUp && l.feed.unlimitAges()
}

func (l *lapse) begin() {
	l.mu.Lock()
	began := l.timer != nil && l.feed.limitAges()
	l.mu.Unlock()
	if began {
		l.feed.config.Logger.Warn("nearside: the feed is down or behind, so its entries are loaded again when they are older than Config.DegradedTTL; " +
			"Client.Check has the cause")
	}
}

// stop undoes watch.
func (l *lapse) stop() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.timer.Stop()
	l.timer = nil
}

// limitAges reports whether any cache had no limit before.
func (f *Feed) limitAges() (began bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for client := range f.clients {
		caches, tagged := f.targetsIn(client, isOwnRule)
		if len(caches) > 0 || tagged {
			began = hook.Of(client).LimitAges(f.config.Name, caches, tagged) || began
		}
	}
	return began
}

// isOwnRule reports whether the application has added a rule. Wrapped functions watch their feed themselves.
func isOwnRule(r *rule) bool { return r.declaration == nil }

// unlimitAges reports whether any cache had a limit.
func (f *Feed) unlimitAges() (ended bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for client := range f.clients {
		ended = hook.Of(client).UnlimitAges(f.config.Name) || ended
	}
	return ended
}
