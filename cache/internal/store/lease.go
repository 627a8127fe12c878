package store

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/detach"
	"github.com/go-nearside/nearside/internal/retry"
	"github.com/go-nearside/nearside/internal/servertime"
	"github.com/go-nearside/nearside/internal/transport"
)

// HeldLease is a lease that this process holds or may hold.
type HeldLease struct {
	Key   string
	Lease Token
	Asked int64 // when it was asked for, on the client's clock
	Clear bool  // remove what is stored under the lease too: it is older than what was loaded

	Cleared func() // called once Redis has; may be nil

	shared bool // see ShareLeases
	// inTransit means that the caller stopped waiting for the request, which may still arrive after the release.
	inTransit bool
}

func (h *HeldLease) cleared() {
	if h.Cleared != nil {
		h.Cleared()
	}
}

// WantedLease is a lease that is asked for, and what came of it.
type WantedLease struct {
	Key    string
	Epoch  uint64 // of the cache, that the lease is taken under
	Beside uint64 // the id of the newer release's entry that the lease is taken beside; 0: none
	Reject string // the digest of bytes at the key that cannot be used, or ""
	Plain  bool   // by SET NX: nothing is stored, as far as is known. Never a writer's, which voids what is stored

	Reading *Lookup // where to say it
	token   Token   // of the last attempt
	earlier Token   // of the attempt before, whose outcome is unknown
}

// Lease requests the leases of keys in batches. A key that is probably absent uses SET NX, which is much cheaper
// than the script, and falls back to the script if it exists.
//
// A request with an unknown outcome is repeated once, with a new token and the old one. If the first request ran,
// the second takes over its lease. If it runs later, nothing is filled under its token.
func (r *Tier) Lease(ctx context.Context, mode LeaseMode, wanted []WantedLease) {
	if r.link.Offline != nil {
		r.link.Offline.lease(mode, wanted)
		return
	}
	for i := range wanted {
		*wanted[i].Reading = Lookup{}
	}
	var lost []HeldLease
	transport.InBatches(len(wanted), func(from, to int) error {
		if err := ctx.Err(); err != nil {
			return err
		}
		all := make([]*WantedLease, to-from)
		for i := range all {
			all[i] = &wanted[from+i]
		}
		unknown, occupied := r.leaseTrip(ctx, mode, all)
		for _, w := range unknown {
			lost = append(lost, unansweredLease(ctx, w))
			w.earlier = w.token
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		unknown, _ = r.leaseTrip(ctx, mode, append(unknown, occupied...))
		for _, w := range unknown {
			lost = append(lost, unansweredLease(ctx, w))
		}
		if len(unknown) > 0 {
			return errLeaseUnknown
		}
		return nil
	})
	r.AbandonLeases(ctx, lost)
}

var errLeaseUnknown = errors.New("a lease may or may not have been taken")

// unansweredLease returns the lease that a request without a reply may have taken.
func unansweredLease(ctx context.Context, w *WantedLease) HeldLease {
	return HeldLease{Key: w.Key, Lease: w.token, inTransit: ctx.Err() != nil}
}

// leaseTrip asks once, and returns those whose outcome is unknown, and those where something stands
// after all.
func (r *Tier) leaseTrip(ctx context.Context, mode LeaseMode, wanted []*WantedLease) (unknown, occupied []*WantedLease) {
	if len(wanted) == 0 {
		return nil, nil
	}
	commands := make([]*transport.Command, len(wanted))
	at := r.link.Clock.Reading()
	for i, w := range wanted {
		w.token = newToken(mode)
		if w.Plain = w.Plain && at.Known; w.Plain {
			commands[i] = r.plainLease(ctx, w)
		} else {
			commands[i] = r.leaseCommand(ctx, mode, w)
		}
	}
	sent := r.link.Clock.Now()
	err := r.link.Read.Do(ctx, commands...)
	if err != nil {
		r.link.CountError(err, commands[0].Label())
	}
	for i, w := range wanted {
		c := commands[i]
		switch {
		case err != nil:
		case !w.Plain:
			r.leaseReply(w, c, sent)
		case c.Err() == nil:
			*w.Reading = Lookup{State: StateGranted, Lease: w.token, At: at.Earliest, Asked: sent}
		case c.Err() == redis.Nil:
			occupied = append(occupied, w)
		default:
			r.link.CountError(c.Err(), c.Label())
		}
		w.Plain = false
		outcome := err
		if err == nil {
			outcome = c.Err()
		}
		if transport.Unknown(outcome) {
			unknown = append(unknown, w)
		}
	}
	return unknown, occupied
}

// plainLease takes a lease where nothing is stored. It ends with the key: by its TTL, and not by
// what its frame says. With the option "get" it returns what is stored.
func (r *Tier) plainLease(ctx context.Context, w *WantedLease, option ...any) *transport.Command {
	f := r.leaseFrame(w)
	f.leaseExpiry = farFuture
	args := append(make([]any, 0, 7), "set", w.Key, f.text(), "nx", "px", r.leaseMillis)
	return transport.NewCommand(ctx, append(args, option...)...)
}

func (r *Tier) leaseFrame(w *WantedLease) Frame {
	return Frame{
		Kind: KindLease, schema: r.Schema, FreshUntil: r.LeaseTTL.Microseconds(),
		shape: r.shape, Fill: w.token.FillID(), Beside: w.Beside, Epoch: w.Epoch, Lease: w.token, Key: w.Key,
		tagged: r.Tagged, short: w.Beside == 0 && !r.Tagged && r.link.first.reads(r.link.Clock),
	}
}

func (r *Tier) leaseCommand(ctx context.Context, mode LeaseMode, w *WantedLease) *transport.Command {
	f := r.leaseFrame(w)
	text := f.text()
	flags := "\x00"
	if r.WakesByLeases && mode == LeaseToRead {
		flags = string([]byte{FlagAwaited})
	}
	return leaseScript.Command(ctx, w.Key, leaseOf(text), w.earlier.text(), r.leaseMillis, r.schemaText, string(mode),
		w.Reject, text[:offLease], text[offKeyLen:], flags, r.refreshAfter, strconv.FormatInt(r.clocksApart(), 10))
}

// AbandonLeases releases leases in the background. Unconfirmed releases are retried until the leases expire,
// because other processes would wait for them.
func (r *Tier) AbandonLeases(ctx context.Context, held []HeldLease) {
	if len(held) == 0 {
		return
	}
	ctx = detach.Trace(ctx)
	end := time.Now().Add(r.LeaseTTL)
	r.link.Deletes.Go(func() {
		if left := r.Release(ctx, held); len(left) > 0 {
			r.link.Retries.Go(func() { r.releaseUntil(ctx, end, left) })
		}
	})
}

// transitPauses are the waits between the releases of a lease whose request may be in transit.
var transitPauses = [...]time.Duration{2 * time.Millisecond, 8 * time.Millisecond, 32 * time.Millisecond, 128 * time.Millisecond}

// releaseUntil retries releases until they are confirmed or the leases have expired.
func (r *Tier) releaseUntil(ctx context.Context, end time.Time, held []HeldLease) {
	for attempt := 0; ; attempt++ {
		pause := r.LeaseTTL / 10
		if attempt < len(transitPauses) && slices.ContainsFunc(held, func(h HeldLease) bool { return h.inTransit }) {
			pause = transitPauses[attempt]
		}
		for i := range held {
			held[i].inTransit = held[i].inTransit && attempt < len(transitPauses)-1
		}
		if !retry.Sleep(r.link.Closing, pause) {
			return
		}
		if held = r.Release(ctx, held); len(held) == 0 || time.Now().After(end) {
			return
		}
	}
}

// The modes of the script that gives a lease back.
const (
	releaseKeep  = "keep"  // a value that is stored there, and may still be served, stays
	releaseClear = "clear" // nothing stays
)

// Release releases leases and returns those for which Redis did not confirm it, or that may not have arrived yet.
func (r *Tier) Release(ctx context.Context, held []HeldLease) (left []HeldLease) {
	if r.link.Offline != nil {
		r.link.Offline.release(held...)
		return nil
	}
	answered := 0
	transport.InBatches(len(held), func(from, to int) error {
		commands := make([]*transport.Command, 0, to-from)
		for _, h := range held[from:to] {
			if h.shared && !h.Clear { // the first holder keeps the lease, and another waiter can be elected
				commands = append(commands, deleteScript.Command(ctx, r.HedgeKey(h.Lease), "", ""))
				continue
			}
			m := r.message(PublishIfAwaited, h.Key)
			mode := releaseKeep
			if h.Clear {
				mode = releaseClear
			}
			commands = append(commands, releaseScript.Command(ctx, h.Key, h.Lease.text(), m.Channel, m.Payload, mode))
		}
		err := r.leaseCalls(ctx, commands)
		if err != nil {
			return err
		}
		answered = to
		for i, c := range commands {
			switch class := transport.Classify(c.Err()); {
			case class == transport.OK && held[from+i].inTransit && !released(c):
				left = append(left, held[from+i])
			case class == transport.OK:
				held[from+i].cleared()
			case class == transport.Denied, class == transport.Reply: // the script cannot run, and may never: a delete voids the lease too
				if plain := transport.NewCommand(ctx, "unlink", held[from+i].Key); r.link.Write.Do(ctx, plain) == nil && plain.Err() == nil {
					held[from+i].cleared()
					continue
				}
				if class == transport.Denied {
					continue // rights do not come back so soon
				}
				fallthrough
			default:
				left = append(left, held[from+i])
			}
		}
		return nil
	})
	return append(left, held[answered:]...)
}

// released reports whether the release script found its lease.
func released(c *transport.Command) bool {
	reply, _ := c.Val().([]any)
	return len(reply) > 0 && reply[0] == int64(1)
}

// The outcomes of the lease script.
const (
	outcomeGranted = iota + 1
	outcomeFound
	outcomeLeased
	outcomeNewer
	outcomeWriting
)

// leaseReply notes what the script said of a lease.
func (r *Tier) leaseReply(w *WantedLease, c *transport.Command, sent int64) {
	reply, err := r.link.reply(c, sent, 3)
	if err != nil {
		return
	}
	r.WrongTypes.Add(uint64(reply[2].(int64)))
	switch outcome := reply[0].(int64); {
	case outcome == outcomeGranted:
		w.Reading.State, w.Reading.Lease, w.Reading.At, w.Reading.Asked = StateGranted, w.token, reply[1].(int64), sent
		if id, _ := reply[len(reply)-1].(string); len(id) == 8 {
			w.Reading.Origin = binary.BigEndian.Uint64([]byte(id)) &^ writtenBit
		}
	case outcome == outcomeNewer:
		w.Reading.State = StateNewer
	case outcome == outcomeWriting:
		w.Reading.State = StateWriting
	case outcome == outcomeLeased:
		w.Reading.State = StateLeased
	case outcome == outcomeFound && len(reply) == 4:
		raw, _ := reply[3].(string)
		r.interpret(w.Reading, raw, w.Key, w.Epoch, w.Beside)
		// The script judged the entry at a server time that came with it. No estimate of that clock
		// is needed.
		received := r.link.Clock.Now()
		w.Reading.ServerTime = servertime.Reading{Now: received, Known: true, Earliest: reply[1].(int64), Latest: reply[1].(int64) + (received-sent)/1000 + 1}
	}
}

// Renewal renews leases, every third of their TTL, until it is stopped. Most loads end before the
// first time, so it takes a goroutine only then.
type Renewal struct {
	tier *Tier
	ctx  context.Context
	held []HeldLease

	mu      sync.Mutex
	timer   *time.Timer // guarded by mu; nil if there is nothing to renew yet
	stopped bool        // guarded by mu
}

// KeepRenewed begins to renew leases, the first of which may have been taken a while ago.
func (r *Tier) KeepRenewed(ctx context.Context, held []HeldLease) *Renewal {
	n := &Renewal{tier: r, ctx: detach.Trace(ctx), held: held}
	if len(held) > 0 && r.link.Offline == nil {
		n.mu.Lock()
		defer n.mu.Unlock()
		passed := time.Duration(r.link.Clock.Now() - held[0].Asked)
		n.timer = time.AfterFunc(max(0, r.LeaseTTL/3-passed), n.due)
	}
	return n
}

// Stop ends the renewals. It may be called more than once.
func (n *Renewal) Stop() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.stopped = true
	if n.timer != nil {
		n.timer.Stop()
	}
}

// due renews once, and sees to the next time.
func (n *Renewal) due() {
	n.tier.link.Deletes.Go(func() { // which outlives the writes under way
		next := time.Now().Add(n.tier.LeaseTTL / 3)
		n.mu.Lock()
		stopped := n.stopped
		n.mu.Unlock()
		if stopped {
			return
		}
		n.tier.renew(n.ctx, n.held)
		n.mu.Lock()
		defer n.mu.Unlock()
		if !n.stopped {
			n.timer.Reset(time.Until(next))
		}
	})
}

// renew prolongs leases. What was lost meanwhile shows when the fill is refused.
func (r *Tier) renew(ctx context.Context, held []HeldLease) {
	transport.InBatches(len(held), func(from, to int) error {
		commands := make([]*transport.Command, 0, to-from)
		for _, h := range held[from:to] {
			commands = append(commands, renewScript.Command(ctx, h.Key, h.Lease.text(), r.leaseMillis))
		}
		return r.leaseCalls(ctx, commands)
	})
}

func (r *Tier) leaseCalls(ctx context.Context, commands []*transport.Command) error {
	sent := r.link.Clock.Now()
	if err := r.link.Write.Do(ctx, commands...); err != nil {
		r.link.CountError(err, commands[0].Label())
		return err
	}
	for _, c := range commands {
		_, _ = r.link.reply(c, sent, 2) // learns the server's time, and counts errors
	}
	return nil
}
