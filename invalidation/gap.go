package invalidation

// The causes of a gap.
const (
	CauseError       = "error"        // connection or protocol error
	CauseSilence     = "silence"      // heartbeat timeout
	CauseUnconfirmed = "unconfirmed"  // Redis did not confirm the subscription in time
	CauseUnsubscribe = "unsubscribed" // Redis canceled the subscription

	CauseSubscribed = "subscribed" // the subscription started, so earlier messages were missed
	CauseMissing    = "missing"    // a publisher's sequence number was skipped, possibly just before subscribing
	CauseNewServer  = "new server" // Redis restarted or failed over
	CauseNewer      = "newer"      // a message has a newer format
	CauseBroken     = "broken"     // a message is malformed
	CauseClosed     = "closed"     // the bus was closed
	CauseDatabase   = "database"   // the client uses an unexpected database, so no messages will arrive
	CauseOverflow   = "overflow"   // too many publishers or reordered messages to track

	CauseSlow  = "slow"  // one subscription's queue overflowed
	CausePanic = "panic" // one subscription's handler panicked
)

// gap reports a gap to all handlers.
func (b *Bus) gap(cause string) {
	b.countGap(cause)
	b.dispatch(event{kind: gapEvent, cause: cause}, b.handlers.all())
}

func (b *Bus) countGap(cause string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.health.Gaps[cause]++
}
