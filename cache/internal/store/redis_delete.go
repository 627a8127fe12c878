package store

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"

	"github.com/go-nearside/nearside/cache/internal/frame"
	"github.com/go-nearside/nearside/internal/servertime"
	"github.com/go-nearside/nearside/internal/transport"
)

// deletion is the state of one key during Delete.
type deletion struct {
	key      string
	cutoff   Cutoff
	undated  Extent            // that of the cutoff before its dating, by which a replay looks for its change in the history
	deadline servertime.Server // 0 if it may run late
	outcome  *Outcome
}

var errLate = errors.New("the command reached Redis after its timeout")

func (s *redisStore) Delete(ctx context.Context, send Sender, physical []string, cutoffs []Cutoff) (perKey []Outcome, err error) {
	perKey = make([]Outcome, len(physical))
	all := make([]deletion, len(physical))
	for i, key := range physical {
		all[i] = deletion{key: key, outcome: &perKey[i]}
		if cutoffs != nil {
			all[i].cutoff = cutoffs[i]
			all[i].undated = cutoffs[i].Extent
		}
	}
	if s.ReplicaLag > 0 {
		marked, err := s.mark(ctx, send, physical)
		if err != nil {
			return nil, err
		}
		for i := range perKey {
			perKey[i].Err = marked[i]
		}
	}

	if s.Authoritative && cutoffs == nil {
		s.deleteInTime(ctx, send, all)
		return perKey, nil
	}
	all = s.date(ctx, send, all)
	grouped, err := s.mayGroup(ctx, send, len(all))
	if err == nil {
		err = s.sendDeletes(ctx, send, all, grouped)
	}
	if err != nil {
		return nil, err
	}
	return perKey, nil
}

// mayGroup reports whether several of n keys may share a command.
func (s *redisStore) mayGroup(ctx context.Context, send Sender, n int) (bool, error) {
	if n <= 1 || !s.redis.Topology.SingleAddress || s.Authoritative {
		return false, nil
	}
	safe, err := s.redis.Topology.MultiKey.Safe(ctx, send, s.Prefix)
	if err != nil {
		s.redis.CountError(err, "evalsha")
	}
	return safe, err
}

// deleteInTime makes the first attempt to delete keys of an authoritative cache. Redis refuses a command that arrives after
// its timeout, because that could remove a later value. If the refusal itself arrives in time, the estimate of the clock was
// wrong, so the command is repeated.
func (s *redisStore) deleteInTime(ctx context.Context, send Sender, all []deletion) {
	for range 2 {
		all = s.setDeadlines(ctx, send, all)
		if err := s.sendDeletes(ctx, s.durably(send), all, false); err != nil {
			failDeletions(all, err)
			return
		}
		all = slices.DeleteFunc(all, func(d deletion) bool { return d.outcome.Err != errLate })
		failDeletions(all, nil)
	}
	failDeletions(all, errLate)
}

func failDeletions(all []deletion, err error) {
	for _, d := range all {
		d.outcome.Err = err
	}
}

func keysOf(all []deletion) []string {
	keys := make([]string, len(all))
	for i := range all {
		keys[i] = all[i].key
	}
	return keys
}

// setDeadlines returns the deletions with their deadlines, and fails those whose nodes do not answer.
func (s *redisStore) setDeadlines(ctx context.Context, send Sender, all []deletion) (ready []deletion) {
	for i, at := range s.nodeTimes(ctx, send, keysOf(all)) {
		if at.err != nil {
			all[i].outcome.Err = at.err
			continue
		}
		all[i].deadline = at.deadline(s.redis.Write.Budget())
		ready = append(ready, all[i])
	}
	return ready
}

// date returns the deletions with exact cutoffs, by asking the node of each key for its time, and fails those whose nodes
// do not answer. A delete that carried only an age would remove later values if the network delayed it, whereas a delayed
// question just times out.
func (s *redisStore) date(ctx context.Context, send Sender, all []deletion) (ready []deletion) {
	if !slices.ContainsFunc(all, s.isUndated) {
		return all
	}
	var undated []deletion
	for _, d := range all {
		if s.isUndated(d) {
			undated = append(undated, d)
		} else {
			ready = append(ready, d)
		}
	}

	asked := s.redis.Clock.Now()
	for i, at := range s.askTimes(ctx, send, keysOf(undated)) {
		d := undated[i]
		if at.err != nil {
			d.outcome.Err = at.err
			continue
		}
		d.cutoff = d.cutoff.dated(asked, at.Earliest)
		ready = append(ready, d)
	}
	return ready
}

func (s *redisStore) isUndated(d deletion) bool {
	return !d.cutoff.unlimited() && (d.cutoff.Called != 0 || s.Authoritative && d.cutoff.Replayed != 0)
}

// sendDeletes deletes keys in one round trip. With grouped, consecutive ones share a command and a message.
func (s *redisStore) sendDeletes(ctx context.Context, send Sender, all []deletion, grouped bool) error {
	if len(all) == 0 {
		return nil
	}
	var commands []*transport.Command
	var messages []message
	var groups [][]deletion
	keys := keysOf(all)
	for from := 0; from < len(all); {
		to := from + 1
		if grouped {
			to = groupEnd(all[:inOneMessage(keys, from)], from)
		}
		command, m := s.deleteCommand(ctx, keys[from:to], all[from:to])
		commands = append(commands, command)
		messages = append(messages, m)
		groups = append(groups, all[from:to])
		from = to
	}

	sent, err := s.history.send(ctx, send, commands, messages)
	if err != nil {
		return err
	}
	if len(commands) < len(all) && slices.ContainsFunc(commands, refusesKeys) {
		for _, c := range commands {
			s.redis.Topology.MultiKey.Observe(c.Err())
		}
		return s.sendDeletes(ctx, send, all, false)
	}
	for i, c := range commands {
		outcome := s.deleteOutcome(ctx, c, groups[i][0].cutoff, sent)
		for _, d := range groups[i] {
			*d.outcome = Outcome{Err: cmp.Or(d.outcome.Err, outcome.Err), Removal: outcome.Removal}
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

func (s *redisStore) deleteCommand(ctx context.Context, keys []string, group []deletion) (*transport.Command, message) {
	first := &group[0]
	m := s.removalMessage(keys...)
	if first.cutoff.Replayed != 0 { // other processes must not remember the removal for longer
		m = withDetail(m, codeNothingRemoved)
	}

	route := s.redis.route(ctx, &m, keys[0])
	if s.Authoritative {
		return s.removeCommand(ctx, first, route, m.Payload), m
	}

	args := []string{route, m.Payload}
	if slices.ContainsFunc(group, func(d deletion) bool { return !d.cutoff.unlimited() }) {
		for _, d := range group {
			args = append(args, d.cutoff.text())
		}
	}
	return deleteScript.CommandOf(ctx, keys, args...), m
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
func (s *redisStore) removeCommand(ctx context.Context, d *deletion, route, payload string) *transport.Command {
	var attempt, limit, grants, mustWrite, token string
	kind := s.history.deleteKind()
	switch {
	case d.deadline != 0:
		attempt, limit = firstAttempt, d.deadline.Text()
	case d.cutoff.unlimited():
		attempt, limit = firstAttempt, noDeadline
	case d.cutoff.Replayed != 0:
		attempt, limit = replayAttempt, d.cutoff.text()
		kind = kindReplayed
		token = strconv.FormatInt(d.undated.code(), 10)
	default:
		attempt, limit = retryAttempt, d.cutoff.text()
	}
	if s.Grants {
		grants = "1"
	}
	if d.deadline != 0 && s.Durability != (Durability{}) {
		mustWrite = "1"
	}
	return removeScript.Command(ctx, d.key, route, payload, s.history.keyFor(ctx, d.key), grants, attempt, limit, d.cutoff.IDs, mustWrite, string(kind), token)
}

// deleteOutcome interprets the reply to a delete whose first key has the given cutoff.
func (s *redisStore) deleteOutcome(ctx context.Context, c *transport.Command, cutoff Cutoff, sent servertime.Client) Outcome {
	reply, err := s.redis.nodeReply(ctx, c, sent)
	switch {
	case err != nil:
		return Outcome{Err: err}
	case reply[0] == int64(0):
		return Outcome{Err: errLate}
	}

	outcome := Outcome{Err: s.confirmed(c, reply)}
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
func (s *redisStore) AcceptsDeletes(ctx context.Context, physical []string) bool {
	if len(physical) == 0 {
		return true
	}
	commands := make([]*transport.Command, len(physical))
	for i, key := range physical {
		commands[i] = deleteScript.Command(ctx, s.ProbeKey(key), "", "")
	}
	if err := s.runScripts(ctx, commands); err != nil {
		return false
	}
	return !slices.ContainsFunc(commands, func(c *transport.Command) bool { return c.Err() != nil })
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
