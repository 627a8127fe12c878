package feed

import (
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
	resume  []func()    // guarded by mu; one for each client during a lapse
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
	return left > 0 && p.CaughtUp && l.endLocked()
}

func (l *lapse) begin() {
	l.mu.Lock()
	began := l.timer != nil && l.beginLocked()
	l.mu.Unlock()
	if began {
		l.feed.config.Logger.Warn("nearside: the feed is down or behind, so its entries are loaded again when they are older than Config.DegradedTTL; " +
			"Client.Check has the cause")
	}
}

// stop must be called when Run returns. The limit stays if that has failed, in case the caller ignores the error.
func (l *lapse) stop(failed bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.timer.Stop()
	l.timer = nil
	if failed {
		l.beginLocked()
	} else {
		l.endLocked()
	}
}

func (l *lapse) beginLocked() (began bool) {
	if len(l.resume) > 0 {
		return false
	}
	for client := range l.feed.clients {
		caches, tagged := l.feed.targetsIn(client, isOwnRule)
		if len(caches) > 0 || tagged {
			l.resume = append(l.resume, hook.Of(client).LimitAges(caches, tagged))
		}
	}
	return len(l.resume) > 0
}

// isOwnRule reports whether the application has added a rule. Wrapped functions watch their feed themselves.
func isOwnRule(r *rule) bool { return r.declaration == nil }

func (l *lapse) endLocked() (ended bool) {
	for _, resume := range l.resume {
		resume()
	}
	ended = len(l.resume) > 0
	l.resume = nil
	return ended
}
