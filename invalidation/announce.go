package invalidation

import (
	"context"
	"time"
)

// announce publishes the last sequence number once per heartbeat. It runs between two heartbeats, so that it does
// not compete with them for a connection.
func (b *Bus) announce() {
	ticker := time.NewTicker(b.config.Heartbeat / 2)
	defer ticker.Stop()
	for first := true; ; first = false {
		select {
		case <-ticker.C:
			if first {
				ticker.Reset(b.config.Heartbeat)
			}
			b.sendAnnouncement(b.out.announce())
		case <-b.stop:
			b.announceLast()
			return
		}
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
	b.sendAnnouncement(last)
}

// sendAnnouncement publishes the skipped sequence numbers and then the latest one. After a failure, the next
// interval repeats them.
func (b *Bus) sendAnnouncement(l announcement) {
	if len(l.skipped) > 0 {
		if err := b.sendSequence(message{kind: skipMessage, from: b.id, numbers: l.skipped}); err != nil {
			return
		}
	}
	if l.number == 0 {
		return
	}
	if err := b.sendSequence(message{kind: lastMessage, from: b.id, number: l.number, first: l.first}); err == nil {
		b.out.announced(l)
	}
}

// sendSequence sends a message about sequence numbers. In a busy fleet it is merged too, because the deliveries would
// otherwise grow with the square of its size. It can wait for a heartbeat to publish its buffer.
func (b *Bus) sendSequence(m message) error {
	if r := b.routeFor("", 1); r.buffer != "" {
		return b.run(context.Background(), b.commandVia(context.Background(), r, m.text()))
	}

	reply, err := b.send(b.channel, m, "")
	couldMerge := reply.receivers >= minFleet && b.mergeDenied.Load()
	if couldMerge && !b.warnedMerge.Swap(true) {
		b.config.Logger.Warn("nearside: the ACL does not allow merged messages, so each invalidation costs Redis one write per subscriber: "+
			"grant +append +getrange +unlink +pubsub|numsub", "subscribers", reply.receivers)
	}
	return err
}
