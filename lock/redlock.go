package lock

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"time"

	"github.com/go-nearside/nearside/internal/transport"
)

// discountRestarted withdraws a majority that depends on servers which may have forgotten a holder.
//
// The acquire script rejects a server younger than the caller's own TTL, but the holder's TTL may be
// longer, and only a server that did not restart knows it. So unless the voters are older than any
// TTL, the other servers get one budget to reply.
func (l *Locker) discountRestarted(ctx context.Context, count *tally, ttl time.Duration) {
	votesOlderThan := func(uptime time.Duration) (n int) {
		for _, r := range count.replies {
			if r.outcome == outcomeHeld && r.left > uptime {
				n++
			}
		}
		return n
	}
	expected := func(n *node) bool {
		return !n.unresponsive.Load() && !slices.ContainsFunc(count.replies, func(r reply) bool { return r.node == n })
	}
	wait, cancel := context.WithTimeout(ctx, min(l.options.Budget, ttl/4))
	defer cancel()
	for wait.Err() == nil && votesOlderThan(maxTTL) < count.quorum() && slices.ContainsFunc(l.nodes, expected) {
		select {
		case r := <-count.pending:
			count.add(r.node, r.response)
		case <-wait.Done():
		}
	}
	count.agreed = ctx.Err() == nil
	for _, r := range count.replies {
		if ttl, _ := strconv.Atoi(r.detail); r.outcome == outcomeBusy && votesOlderThan(time.Duration(ttl)*time.Millisecond) < count.quorum() {
			count.agreed = false
		}
	}
}

// end stops the acquires that still run on slow nodes. It must precede the release.
func (p *lockSpec) end() {
	if p.ended != nil {
		p.ended.Store(true)
	}
}

// unknownUptime is reported by a server that does not allow INFO in scripts.
const unknownUptime = -time.Millisecond

var errTooYoung = errors.New("the server has restarted too recently to vote, or does not report its uptime")

// checkUptime applies the restart guard after a server has granted the lock. A vote that does not
// count becomes an unknown outcome, so that the lock is released there.
func (n *node) checkUptime(ctx context.Context, p lockSpec, a response) response {
	command := transport.NewCommand(ctx, "info", "server")
	info := ""
	err := n.calls.Repeat(ctx, command)
	if err == nil {
		info, err = command.Text()
	}
	seconds, _ := strconv.Atoi(transport.InfoField(info, "uptime_in_seconds"))
	needed, _ := strconv.ParseInt(p.minUptime, 10, 64)
	a.left = time.Duration(seconds-1)*time.Second - time.Since(a.sent)
	if a.left.Milliseconds() <= needed {
		return response{outcome: outcomeUnknown, sent: a.sent, err: cmp.Or(err, errTooYoung)}
	}
	return a
}
