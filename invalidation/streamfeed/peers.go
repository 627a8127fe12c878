package streamfeed

import (
	"time"

	"github.com/go-nearside/nearside/invalidation/feed"
)

// peersExpire is how long after taking an entry another process still counts as a reader.
const peersExpire = time.Minute

// peers detects other readers of the group. They share one consumer, so they show only by advancing the group.
type peers struct {
	last string    // the group's last delivered ID after the previous read
	seen time.Time // when another process last advanced it
}

// observe suspends the feed's caches without Redis while other processes take entries.
func (p *peers) observe(to *feed.Sink, r *readResult) {
	switch {
	case r.gap: // which invalidates everything
	case p.last == "":
		to.Suspend() // so that Resume invalidates what was cached while others may have read
	case r.first != p.last:
		p.seen = time.Now()
	}
	p.last = r.last
	if time.Since(p.seen) < peersExpire {
		to.Suspend()
	} else {
		to.Resume()
	}
}
