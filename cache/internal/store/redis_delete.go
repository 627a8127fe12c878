package store

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"

	"github.com/go-nearside/nearside/cache/internal/frame"
	"github.com/go-nearside/nearside/cache/internal/keys"
	"github.com/go-nearside/nearside/internal/servertime"
	"github.com/go-nearside/nearside/internal/transport"
)

// deleter removes the keys of one cache, and coordinates the replay of such removals with other processes.
type deleter struct {
	redis     *Redis
	layout    *keys.Layout
	publisher *publisher
	markers   *lagMarkers
	history   *historyWriter

	authoritative, grants bool
}

// deletion is the state of one key during Delete.
type deletion struct {
	key      string
	cutoff   Cutoff
	undated  Extent            // that of the cutoff before its dating, by which a replay looks for its change in the history
	deadline servertime.Server // 0 if it may run late
	outcome  *Outcome
}

var errLate = errors.New("the command reached Redis after its timeout")

func (d *deleter) Delete(ctx context.Context, send Sender, physical []string, cutoffs []Cutoff) (perKey []Outcome, err error) {
	perKey = make([]Outcome, len(physical))
	all := make([]deletion, len(physical))
	for i, key := range physical {
		all[i] = deletion{key: key, outcome: &perKey[i]}
		if cutoffs != nil {
			all[i].cutoff = cutoffs[i]
			all[i].undated = cutoffs[i].Extent
		}
	}
	if d.markers.lag > 0 {
		written, err := d.markers.write(ctx, send, physical)
		if err != nil {
			return nil, err
		}
		for i := range perKey {
			perKey[i].Err = written[i]
		}
	}

	if d.authoritative && cutoffs == nil {
		d.deleteInTime(ctx, send, all)
		return perKey, nil
	}
	all = d.date(ctx, send, all)
	grouped, err := d.mayGroup(ctx, send, len(all))
	if err == nil {
		err = d.sendDeletes(ctx, send, all, grouped)
	}
	if err != nil {
		return nil, err
	}
	return perKey, nil
}

// mayGroup reports whether several of n keys may share a command.
func (d *deleter) mayGroup(ctx context.Context, send Sender, n int) (bool, error) {
	if n <= 1 || !d.redis.Topology.SingleAddress || d.authoritative {
		return false, nil
	}
	safe, err := d.redis.Topology.MultiKey.Safe(ctx, send, d.layout.Prefix)
	if err != nil {
		d.redis.CountError(err, "evalsha")
	}
	return safe, err
}

// deleteInTime makes the first attempt to delete keys of an authoritative cache. Redis refuses a command that arrives after
// its timeout, because that could remove a later value. If the refusal itself arrives in time, the estimate of the clock was
// wrong, so the command is repeated.
func (d *deleter) deleteInTime(ctx context.Context, send Sender, all []deletion) {
	for range 2 {
		all = d.setDeadlines(ctx, send, all)
		if err := d.sendDeletes(ctx, d.publisher.durably(send), all, false); err != nil {
			failDeletions(all, err)
			return
		}
		all = slices.DeleteFunc(all, func(k deletion) bool { return k.outcome.Err != errLate })
		failDeletions(all, nil)
	}
	failDeletions(all, errLate)
}

func failDeletions(all []deletion, err error) {
	for _, k := range all {
		k.outcome.Err = err
	}
}

func keysOf(all []deletion) []string {
	physical := make([]string, len(all))
	for i := range all {
		physical[i] = all[i].key
	}
	return physical
}

// setDeadlines returns the deletions with their deadlines, and fails those whose nodes do not answer.
func (d *deleter) setDeadlines(ctx context.Context, send Sender, all []deletion) (ready []deletion) {
	for i, at := range d.redis.nodeTimes(ctx, send, d.layout, keysOf(all)) {
		if at.err != nil {
			all[i].outcome.Err = at.err
			continue
		}
		all[i].deadline = at.deadline(d.redis.Write.Budget())
		ready = append(ready, all[i])
	}
	return ready
}

// date returns the deletions with exact cutoffs, by asking the node of each key for its time, and fails those whose nodes
// do not answer. A delete that carried only an age would remove later values if the network delayed it, whereas a delayed
// question just times out.
func (d *deleter) date(ctx context.Context, send Sender, all []deletion) (ready []deletion) {
	if !slices.ContainsFunc(all, d.isUndated) {
		return all
	}
	var undated []deletion
	for _, k := range all {
		if d.isUndated(k) {
			undated = append(undated, k)
		} else {
			ready = append(ready, k)
		}
	}

	// The first question may wait for a connection, which would add to the cutoffs.
	undated, _, _ = d.ask(ctx, send, undated)
	undated, asked, times := d.ask(ctx, send, undated)
	for i, k := range undated {
		k.cutoff = k.cutoff.dated(asked, times[i])
		ready = append(ready, k)
	}
	return ready
}

// ask returns the deletions whose nodes have told their time, with a time before the question and the answers. It fails the others.
func (d *deleter) ask(ctx context.Context, send Sender, all []deletion) (answered []deletion, asked servertime.Client, times []servertime.Server) {
	asked = d.redis.Clock.Now()
	for i, at := range d.redis.askTimes(ctx, send, d.layout, keysOf(all)) {
		if at.err != nil {
			all[i].outcome.Err = at.err
			continue
		}
		answered = append(answered, all[i])
		times = append(times, at.Earliest)
	}
	return answered, asked, times
}

func (d *deleter) isUndated(k deletion) bool {
	return !k.cutoff.unlimited() && (k.cutoff.Called != 0 || d.authoritative && k.cutoff.Replayed != 0)
}

// sendDeletes deletes keys in one round trip. With grouped, consecutive ones share a command and a message.
func (d *deleter) sendDeletes(ctx context.Context, send Sender, all []deletion, grouped bool) error {
	if len(all) == 0 {
		return nil
	}
	var commands []*transport.Command
	var messages []message
	var groups [][]deletion
	physical := keysOf(all)
	for from := 0; from < len(all); {
		to := from + 1
		if grouped {
			to = groupEnd(all[:inOneMessage(physical, from)], from)
		}
		command, m := d.deleteCommand(ctx, physical[from:to], all[from:to])
		commands = append(commands, command)
		messages = append(messages, m)
		groups = append(groups, all[from:to])
		from = to
	}

	sent, err := d.history.send(ctx, send, commands, messages)
	if err != nil {
		return err
	}
	if len(commands) < len(all) && slices.ContainsFunc(commands, refusesKeys) {
		for _, c := range commands {
			d.redis.Topology.MultiKey.Observe(c.Err())
		}
		return d.sendDeletes(ctx, send, all, false)
	}
	for i, c := range commands {
		outcome := d.deleteOutcome(ctx, c, groups[i][0].cutoff, sent)
		for _, k := range groups[i] {
			*k.outcome = Outcome{Err: cmp.Or(k.outcome.Err, outcome.Err), Removal: outcome.Removal}
		}
	}
	return nil
}

// groupEnd returns the end of the deletions that one message can describe.
func groupEnd(all []deletion, from int) (to int) {
	to = from + 1
	for to < len(all) && all[from].cutoff.sharesMessage(all[to].cutoff) {
		to++
	}
	return to
}

func (d *deleter) deleteCommand(ctx context.Context, physical []string, group []deletion) (*transport.Command, message) {
	first := &group[0]
	m := d.publisher.removalMessage(physical...)
	if first.cutoff.Replayed != 0 { // other processes must not remember the removal for longer
		m = withDetail(m, codeNothingRemoved)
	}

	route := d.redis.route(ctx, &m, physical[0])
	if d.authoritative {
		return d.removeCommand(ctx, first, route, m.Payload), m
	}

	args := []string{route, m.Payload}
	if slices.ContainsFunc(group, func(k deletion) bool { return !k.cutoff.unlimited() }) {
		for _, k := range group {
			args = append(args, k.cutoff.text())
		}
	}
	return deleteScript.CommandOf(ctx, physical, args...), m
}

// The attempts of lua/remove.lua.
const (
	firstAttempt  = "first"
	retryAttempt  = "retry"
	replayAttempt = "replay"
)

// noDeadline is the deadline of a first attempt that may run late.
var noDeadline = strconv.FormatInt(frame.FarFuture, 10)

// removeCommand returns the delete of an authoritative cache.
func (d *deleter) removeCommand(ctx context.Context, k *deletion, route, payload string) *transport.Command {
	var attempt, limit, grants, mustWrite, token string
	kind := d.history.deleteKind()
	switch {
	case k.deadline != 0:
		attempt, limit = firstAttempt, k.deadline.Text()
	case k.cutoff.unlimited():
		attempt, limit = firstAttempt, noDeadline
	case k.cutoff.Replayed != 0:
		attempt, limit = replayAttempt, k.cutoff.text()
		kind = kindReplayed
		token = strconv.FormatInt(k.undated.code(), 10)
	default:
		attempt, limit = retryAttempt, k.cutoff.text()
	}
	if d.grants {
		grants = "1"
	}
	if k.deadline != 0 && d.publisher.durability != (Durability{}) {
		mustWrite = "1"
	}
	return removeScript.Command(ctx, k.key, route, payload, d.history.keyFor(ctx, k.key), grants, attempt, limit, k.cutoff.IDs, mustWrite, string(kind), token)
}

// deleteOutcome interprets the reply to a delete whose first key has the given cutoff.
func (d *deleter) deleteOutcome(ctx context.Context, c *transport.Command, cutoff Cutoff, sent servertime.Client) Outcome {
	reply, err := d.redis.nodeReply(ctx, c, sent)
	switch {
	case err != nil:
		return Outcome{Err: err}
	case reply[0] == int64(0):
		return Outcome{Err: errLate}
	}

	outcome := Outcome{Err: d.publisher.confirmed(c, reply)}
	switch {
	case cutoff.Replayed != 0:
	case cutoff.unlimited():
		outcome.Removal = Removal{Extent: UpToTime(timeIn(reply)), ID: removedID(reply)}
	default:
		outcome.Removal = Removal{Extent: cutoff.Extent, ID: removedID(reply)}
	}
	return outcome
}

// AcceptsDeletes deletes a key that never exists in the slot of each. A server can answer reads but refuse or delay writes, as
// when it lacks replicas or is paused for a failover.
func (d *deleter) AcceptsDeletes(ctx context.Context, physical []string) bool {
	if len(physical) == 0 {
		return true
	}
	commands := make([]*transport.Command, len(physical))
	for i, key := range physical {
		commands[i] = deleteScript.Command(ctx, d.layout.UnusedKey(key), "", "")
	}
	if err := d.redis.runScripts(ctx, commands); err != nil {
		return false
	}
	return !slices.ContainsFunc(commands, func(c *transport.Command) bool { return c.Err() != nil })
}

// AwaitDurability writes and deletes an unused key in the slot of each, because a wait covers only what precedes the last
// write of its connection.
func (d *deleter) AwaitDurability(ctx context.Context, physical []string) []error {
	errs := make([]error, len(physical))
	if d.publisher.durability == (Durability{}) {
		return errs
	}

	transport.InBatches(len(physical), func(from, to int) error {
		commands := make([]*transport.Command, to-from)
		for i, key := range physical[from:to] {
			commands[i] = removeScript.Command(ctx, d.layout.UnusedKey(key), "", "", "", "", firstAttempt, noDeadline, "", "1", "", "")
		}
		_, err := d.redis.send(ctx, d.publisher.durably(nil), commands, nil)
		for i, c := range commands {
			if cause := cmp.Or(err, c.Err(), c.Shortfall); cause != nil {
				errs[from+i] = shortfallError{cause}
			}
		}
		return nil
	})
	return errs
}

// refusesKeys reports whether Redis rejected a multi-key command because a proxy has its keys in several slots, or
// because the ACL denies one of them.
func refusesKeys(c *transport.Command) bool {
	return transport.IsCrossSlot(c.Err()) || transport.Classify(c.Err()) == transport.Denied
}

// maxMessageKeyBytes limits the keys of one message to half of what the bus accepts.
const maxMessageKeyBytes = 32 << 10

// inOneMessage returns the end of the keys that go in one message.
func inOneMessage(physical []string, from int) (to int) {
	to = from + 1
	for bytes := len(physical[from]); to < len(physical) && bytes+len(physical[to]) <= maxMessageKeyBytes; to++ {
		bytes += len(physical[to])
	}
	return to
}
