package cache

import (
	"context"
	"time"

	"github.com/go-nearside/nearside/cache/internal/rollback"
	"github.com/go-nearside/nearside/internal/servertime"
	"github.com/go-nearside/nearside/internal/transport"
	"github.com/go-nearside/nearside/invalidation"
)

// This file notices that Redis may have lost changes, from the marks of package rollback and from the gaps of the bus.
// failover.go repairs the caches.

// maxClusterInterval limits the time between two marks on a cluster node. A restarted one refuses commands for two
// seconds, so even one without a run ID is noticed.
const maxClusterInterval = time.Second

func (c *clientState) newMarks() *rollback.Watch {
	interval := c.config.Heartbeat
	if c.redis.Topology.Clustered && (interval == Off || interval > maxClusterInterval) {
		interval = maxClusterInterval
	}
	timeout := max(c.config.ReadBudget, c.config.WriteBudget)

	return rollback.NewWatch(rollback.Config{
		Clock:    c.rt.Clock,
		Log:      c.rt.Log,
		Interval: interval,
		Keys:     c.redis.MarksKeys,
		Overdue:  c.redis.OverdueRoute,
		Send: func(ctx context.Context, command *transport.Command) error {
			if err := c.redis.Write.DoAside(ctx, timeout, command); err != nil {
				return err
			}
			return command.Err()
		},
		HeardSince:   c.heardSince,
		OlderChanges: &c.rt.OlderChanges,
		OnLoss:       c.repair,
	})
}

// gapHistory records when the bus may have lost messages, on the client's clock.
type gapHistory struct {
	first   servertime.Atomic[servertime.Client] // when the first subscription began, or 0
	last    servertime.Atomic[servertime.Client] // 0 if the process has been subscribed since it started
	trouble servertime.Atomic[servertime.Client] // the first gap since the bus last worked for a while, or 0
}

// subscribedAt returns the time from which a subscription that begins now has every message. One that is part of the
// startup counts from the beginning, like the first mark.
func (c *clientState) subscribedAt() servertime.Client {
	if now := c.rt.Clock.Now(); now.Sub(0) > maxStartupWait {
		return now
	}
	return 0
}

// markSubscription stores new marks after a subscription that has begun at a time, unless that counts as the start.
func (c *clientState) markSubscription(at servertime.Client) {
	if c.bus == nil {
		return
	}
	c.marks.NoteSubscription()
	if at != 0 {
		c.marks.MarkNow()
	}
}

// firstSubscribed returns when the first subscription began, even if that counts as the start.
func (c *clientState) firstSubscribed() servertime.Client {
	first := c.gaps.first.Load()
	if first == 0 && c.bus != nil {
		return rollback.Never
	}
	return first
}

// heardSince returns the time from which this process has received every message.
func (c *clientState) heardSince() servertime.Client {
	last := c.gaps.last.Load()
	subscribing := c.bus != nil && last == 0 && c.subscribedAt() == 0
	if subscribing || c.bus.Live() {
		return last
	}
	return rollback.Never
}

// onGap handles the possible loss of bus messages.
func (c *clientState) onGap(cause string) {
	now := c.rt.Clock.Now()
	if cause == invalidation.CauseSubscribed {
		c.gaps.first.CompareAndSwap(0, now)
	}
	if cause == invalidation.CauseSubscribed && c.gaps.last.Load() == 0 {
		c.gaps.last.Store(c.subscribedAt())
	} else {
		c.gaps.last.Store(now)
		c.gaps.trouble.CompareAndSwap(0, now)
	}

	switch cause {
	case invalidation.CauseNewServer:
		c.onNewServer(c.gaps.trouble.Load())
	case invalidation.CauseSubscribed, invalidation.CauseMissing:
		c.markSubscription(c.gaps.last.Load())
	}
	c.markUnverified()
}

// silentBeats is the number of heartbeats after which the bus has noticed a failed server.
const silentBeats = 4

// endTrouble ends a series of gaps once the bus has stayed live.
func (c *clientState) endTrouble() {
	quiet := c.rt.Clock.Now().Sub(c.gaps.last.Load())
	if c.bus.Live() && quiet > silentBeats*c.config.Heartbeat {
		c.gaps.trouble.Store(0)
	}
}

// onNewServer handles a new server, whose predecessor the bus lost at a time. It repairs what the marks cannot reveal.
func (c *clientState) onNewServer(lostAt servertime.Client) {
	c.rt.Clock.Forget()
	status := c.marks.Status()
	c.marks.MarkNow() // the last attempt may have failed while the server was starting
	topology := c.redis.Topology
	allWatched := status.Complete && (topology.SingleAddress || topology.Clustered)

	switch {
	case !allWatched:
		c.repair(&rollback.Loss{From: lostAt.Add(-rollback.AssumedLoss)})
	case !status.Identified: // the loss may be shorter than the time between two marks
		c.repair(&rollback.Loss{From: lostAt.Add(-(silentBeats + 1) * c.config.Heartbeat)})
	}
}
