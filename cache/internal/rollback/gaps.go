package rollback

import (
	"time"

	"github.com/go-nearside/nearside/internal/servertime"
	"github.com/go-nearside/nearside/invalidation"
)

// This file follows the gaps of the bus. They tell which messages a process may lack, and reveal some losses that the marks cannot.

// MaxStartupWait limits how long the first calls of a client wait for the bus to subscribe.
const MaxStartupWait = time.Second

// gapHistory records when the bus may have lost messages.
type gapHistory struct {
	first   servertime.Atomic[servertime.Client] // when the first subscription began, or 0
	last    servertime.Atomic[servertime.Client] // 0 if the process has been subscribed since it started
	trouble servertime.Atomic[servertime.Client] // the first gap since the bus last worked for a while, or 0
}

// subscribedAt returns the time from which a subscription that begins now has every message. One that is part of the
// startup counts from the beginning, like the first mark.
func (r *Repairer) subscribedAt() servertime.Client {
	if now := r.Client.Clock.Now(); now.Sub(0) > MaxStartupWait {
		return now
	}
	return 0
}

// markSubscription stores new marks after a subscription that has begun at a time, unless that counts as the start.
func (r *Repairer) markSubscription(at servertime.Client) {
	if !r.hasBus() {
		return
	}
	r.Marks.NoteSubscription()
	if at != 0 {
		r.Marks.MarkNow()
	}
}

// LastGap returns when the bus may last have lost messages, or 0 if the process has been subscribed since it started.
func (r *Repairer) LastGap() servertime.Client { return r.gaps.last.Load() }

// firstSubscribed returns when the first subscription began, even if that counts as the start.
func (r *Repairer) firstSubscribed() servertime.Client {
	first := r.gaps.first.Load()
	if first == 0 && r.hasBus() {
		return Never
	}
	return first
}

// heardSince returns the time from which this process has received every message.
func (r *Repairer) heardSince() servertime.Client {
	last := r.LastGap()
	subscribing := r.hasBus() && last == 0 && r.subscribedAt() == 0
	if subscribing || r.busIsLive() {
		return last
	}
	return Never
}

// NoteGap handles the possible loss of bus messages.
func (r *Repairer) NoteGap(cause string) {
	now := r.Client.Clock.Now()
	if cause == invalidation.CauseSubscribed {
		r.gaps.first.CompareAndSwap(0, now)
	}
	if cause == invalidation.CauseSubscribed && r.gaps.last.Load() == 0 {
		r.gaps.last.Store(r.subscribedAt())
	} else {
		r.gaps.last.Store(now)
		r.gaps.trouble.CompareAndSwap(0, now)
	}

	switch cause {
	case invalidation.CauseNewServer:
		r.onNewServer(r.gaps.trouble.Load())
	case invalidation.CauseSubscribed, invalidation.CauseMissing:
		r.markSubscription(r.gaps.last.Load())
	}
	r.OnGap()
}

// silentBeats is the number of heartbeats after which the bus has noticed a failed server.
const silentBeats = 4

// EndTrouble ends a series of gaps once the bus has stayed live.
func (r *Repairer) EndTrouble() {
	quiet := r.Client.Clock.Now().Sub(r.gaps.last.Load())
	if r.busIsLive() && quiet > silentBeats*r.Client.Heartbeat {
		r.gaps.trouble.Store(0)
	}
}

// onNewServer handles a new server, whose predecessor the bus lost at a time. It repairs what the marks cannot reveal.
func (r *Repairer) onNewServer(lostAt servertime.Client) {
	r.Client.Clock.Forget()
	status := r.Marks.Status()
	r.Marks.MarkNow() // the last attempt may have failed while the server was starting
	topology := r.Redis.Topology
	allWatched := status.Complete && (topology.SingleAddress || topology.Clustered)

	switch {
	case !allWatched:
		r.repair(&Loss{From: lostAt.Add(-AssumedLoss)})
	case !status.Identified: // the loss may be shorter than the time between two marks
		r.repair(&Loss{From: lostAt.Add(-(silentBeats + 1) * r.Client.Heartbeat)})
	}
}
