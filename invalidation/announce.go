package invalidation

import (
	"context"
	"math"
	"time"

	"github.com/go-nearside/nearside/internal/bushook"
	"github.com/go-nearside/nearside/internal/merge"
	"github.com/go-nearside/nearside/internal/retry"
)

// announce publishes the last sequence number once per heartbeat. It runs between two heartbeats, so that it does
// not compete with them for a connection.
func (b *Bus) announce() {
	ticker := time.NewTicker(b.config.Heartbeat / 2)
	defer ticker.Stop()
	for first := true; ; first = false {
		select {
		case <-ticker.C:
		case <-b.stop:
		}
		if retry.Stopped(b.stop) {
			b.announceLast()
			return
		}
		if first {
			ticker.Reset(b.config.Heartbeat)
		}
		b.sendAnnouncement(b.out.announce(), b.announcementRoute())
	}
}

// clusterTransit is how long the last announcement waits on a cluster. It may pass through another node than the
// messages, and would cause a gap if it overtook one.
const clusterTransit = 100 * time.Millisecond

func (b *Bus) announceLast() {
	b.flushAll()
	last := b.out.announceAll()
	if last.number != 0 && !b.oneServer {
		time.Sleep(min(clusterTransit, b.config.Heartbeat))
	}
	b.sendAnnouncement(last, b.routeFor("", 1).AtOnce()) // it is not repeated
}

// sendAnnouncement publishes the skipped sequence numbers and then the latest one. After a failure, the next
// interval repeats them.
func (b *Bus) sendAnnouncement(l announcement, r bushook.Route) {
	if len(l.skipped) > 0 {
		if err := b.sendSequence(message{kind: skipMessage, from: b.id, numbers: l.skipped}, r); err != nil {
			return
		}
	}
	if l.number == 0 {
		return
	}

	const inTransit = math.MaxInt64
	b.heldAnnouncement.Store(inTransit)
	if err := b.sendSequence(message{kind: lastMessage, from: b.id, number: l.number, first: l.first}, r); err == nil {
		b.heldAnnouncement.CompareAndSwap(inTransit, int64(time.Since(b.opened)))
		b.out.announced(l)
	}
}

// announcementRoute returns the route of the next announcement. In a busy fleet they are merged too, because their
// deliveries would grow with the square of its size. One that follows a lost one is not, so that a buffer which keeps
// disappearing causes a gap.
func (b *Bus) announcementRoute() bushook.Route {
	r := b.routeFor("", 1)
	held := b.heldAnnouncement.Load()
	lost := held != 0 && b.lastBeatSent.Load()-int64(merge.MaxWindow) > held // that heartbeat would have published it
	if lost {
		return r.AtOnce()
	}
	return r
}

// sendSequence sends a message about sequence numbers. If it is merged, it can wait for a heartbeat to publish its buffer.
func (b *Bus) sendSequence(m message, r bushook.Route) error {
	if r.Buffer != "" {
		return b.run(context.Background(), b.commandVia(context.Background(), r, m.text()))
	}

	reply, err := b.send(b.channel, m)
	if reply.receivers < minFleet {
		return err
	}
	b.pacer.large.Store(true)
	if b.mergeDenied.Load() && !b.warnedMerge.Swap(true) {
		b.config.Logger.Warn("nearside: the ACL does not allow merged messages, so each invalidation costs Redis one write per subscriber: "+
			"grant +getrange +set +setrange +unlink", "subscribers", reply.receivers)
	}
	return err
}
