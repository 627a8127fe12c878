package transport

import (
	"cmp"
	"context"
	"errors"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/detach"
	"github.com/go-nearside/nearside/internal/group"
)

// maxAbandoned bounds the calls that are still stuck in go-redis after their budget. Past it, calls
// fail at once.
const maxAbandoned = 256

// Runner sends commands through one client with one budget.
type Runner struct {
	rdb     redis.UniversalClient // where there are no lines: hooks of the client may look at the commands
	lines   *lines                // of a redis.Client
	slots   *reloader             // of a redis.ClusterClient
	shared  bool                  // lines and slots are another runner's
	repeats int                   // how often what a closed connection has swallowed is sent again
	budget  time.Duration

	calls     group.Group
	abandoned atomic.Int64
	trips     atomic.Uint64
}

// NewRunner makes a runner. The client stays the caller's. Of a redis.Client the runner takes
// connections for its commands, whose sockets end with the budget. A call through any other client
// that outlives its budget ends by the client's ReadTimeout. Commands on those connections do not pass
// the client's hooks, and there is no way to let them.
func NewRunner(rdb redis.UniversalClient, budget time.Duration) *Runner {
	r := &Runner{rdb: rdb, budget: budget}
	switch client := rdb.(type) {
	case *redis.Client:
		r.lines, r.repeats = newLines(client, budget), 1 // over a line that is known to be good
	case *redis.ClusterClient:
		r.slots = newReloader(client)
		r.repeats = 3 // its pools may have more that were closed
	}
	return r
}

// With makes a runner with another budget. It has the same connections, and ends before this one
// does.
func (r *Runner) With(budget time.Duration) *Runner {
	return &Runner{rdb: r.rdb, lines: r.lines, slots: r.slots, shared: true, repeats: r.repeats, budget: budget}
}

// Warm begins to make a connection, before a command needs it.
func (r *Runner) Warm() {
	if r.lines != nil {
		r.lines.warm()
	}
}

// Renew closes the connections of the client that are idle, so that what is sent from now on goes to the
// server that is found now.
func (r *Runner) Renew() {
	if r.lines != nil {
		r.lines.renew()
	}
}

// Far reports whether the server is so far away that a connection is not made within the budget of the
// first runner. It is false where that does not matter.
func (r *Runner) Far() bool { return r.lines != nil && r.lines.far.Load() }

// Trip is about the shortest time that a round trip takes, 0 if that is not known.
func (r *Runner) Trip() time.Duration {
	if r.lines == nil {
		return 0
	}
	r.lines.mu.Lock()
	defer r.lines.mu.Unlock()
	return r.lines.trip
}

// Do sends the commands in one round trip (two, if the server does not know a script) and waits for
// their replies, at most for the budget and while ctx lives. A nil return means that the round trip
// was made: each command then holds its own reply or error. Otherwise nothing is known about any of
// them, and they must not be looked at.
func (r *Runner) Do(ctx context.Context, cmds ...*Command) error { return r.do(ctx, r.budget, cmds) }

func (r *Runner) do(ctx context.Context, budget time.Duration, cmds []*Command) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if len(cmds) == 0 {
		return nil
	}
	if r.abandoned.Load() >= maxAbandoned {
		return errAbandoned
	}
	call := &runnerCall{done: make(chan error, 1)}
	background := detach.Borrow(ctx)
	defer background.Release()
	if !r.calls.Go(func() { r.run(background, budget, call, cmds) }) {
		return redis.ErrClosed
	}
	timer := time.NewTimer(budget)
	defer timer.Stop()
	select {
	case err := <-call.done:
		r.reloadSlotsAfter(err)
		for i := 0; err == nil && i < len(cmds); i++ {
			r.reloadSlotsAfter(cmds[i].Err())
		}
		return err
	case <-timer.C:
		r.abandon(call)
		r.reloadSlotsAfter(ErrBudget)
		return ErrBudget
	case <-ctx.Done():
		r.abandon(call)
		return ctx.Err()
	}
}

// call is one Do under way.
type runnerCall struct {
	done  chan error
	state atomic.Int32
}

// The states of a call: it leaves running once, by whichever comes first.
const (
	running = iota
	finished
	abandoned
)

func (r *Runner) abandon(c *runnerCall) {
	if c.state.CompareAndSwap(running, abandoned) {
		r.abandoned.Add(1)
	}
}

// Send is Do in the calling goroutine. With a client other than a *redis.Client, it may take longer than
// the budget. ctx must have no deadline, because any expired deadline is reported as ErrBudget.
func (r *Runner) Send(ctx context.Context, cmds []*Command) error {
	return r.sendWithin(ctx, r.budget, cmds)
}

func (r *Runner) sendWithin(ctx context.Context, budget time.Duration, cmds []*Command) error {
	ctx, cancel := context.WithTimeout(ctx, budget)
	defer cancel()
	err := r.send(ctx, cmds)
	if errors.Is(err, context.DeadlineExceeded) {
		return ErrBudget
	}
	for _, c := range cmds { // a pipeline may have been answered in part
		if errors.Is(c.Err(), context.DeadlineExceeded) {
			c.SetErr(ErrBudget)
		}
	}
	return err
}

func (r *Runner) run(ctx context.Context, budget time.Duration, c *runnerCall, cmds []*Command) {
	err := r.sendWithin(ctx, budget, cmds)
	if !c.state.CompareAndSwap(running, finished) {
		r.abandoned.Add(-1)
	}
	c.done <- err
}

// Abandoned returns how many calls are still stuck after their budget or their caller ended.
func (r *Runner) Abandoned() int { return int(r.abandoned.Load()) }

// Trips returns how many round trips were made.
func (r *Runner) Trips() uint64 { return r.trips.Load() }

// Close refuses further calls and waits for those under way, at most for d. It returns how many
// were left.
func (r *Runner) Close(d time.Duration) (left int) {
	deadline := time.Now().Add(d)
	left = r.calls.Close(d)
	if r.lines != nil && !r.shared {
		left += r.lines.close(max(0, time.Until(deadline)))
	}
	if r.slots != nil && !r.shared {
		r.slots.close(max(0, time.Until(deadline)))
	}
	return left
}

// send makes the round trip. What a connection that was closed has swallowed goes once more, if it may.
// Then it repairs scripts that the server did not know, which have not run: the first call of each goes
// again with its source, which teaches it, and the others after it by their digest. On a cluster that
// teaches one node only: what is unknown after that goes with its source.
func (r *Runner) send(ctx context.Context, cmds []*Command) error {
	err := r.trip(ctx, cmds, false)
	if err == nil && !slices.ContainsFunc(cmds, (*Command).unfinished) {
		return nil // without the allocations below
	}
	for range r.repeats {
		if err != nil && !brokeOff(err) {
			break
		}
		err = r.again(ctx, cmds, err, true, (*Command).swallowed, func(c *Command) *Command { return c.Copy(ctx) })
	}
	if err != nil {
		return err
	}
	taught := map[*Script]bool{}
	teach := func(c *Command) *Command {
		defer func() { taught[c.script] = true }()
		if taught[c.script] {
			return c.Copy(ctx)
		}
		return c.eval(ctx)
	}
	if err := r.again(ctx, cmds, nil, false, (*Command).unknownScript, teach); err != nil {
		return err
	}
	return r.again(ctx, cmds, nil, false, (*Command).unknownScript, func(c *Command) *Command { return c.eval(ctx) })
}

// again makes a further trip for some of the commands, if there are any, and gives them what came of
// it. Without one it returns err.
func (r *Runner) again(ctx context.Context, cmds []*Command, err error, fresh bool, which func(*Command) bool, copied func(*Command) *Command) error {
	var old, again []*Command
	for _, c := range cmds {
		if which(c) {
			old, again = append(old, c), append(again, copied(c))
		}
	}
	if len(again) == 0 {
		return err
	}
	if second := r.trip(ctx, again, fresh); second != nil {
		if class := Classify(second); err == nil || class == Timeout || class == Caller { // which is the end of the budget, too
			return second
		}
		return err // it says that the first may have had an effect
	}
	for i, c := range old {
		c.SetVal(again[i].Val())
		c.SetErr(again[i].Err())
	}
	return nil
}

// trip makes one round trip. It returns an error only where no command has a reply of its own. With
// fresh, or where a command must not be sent twice, it goes over a connection that has just answered.
func (r *Runner) trip(ctx context.Context, cmds []*Command, fresh bool) error {
	r.trips.Add(1)
	if r.lines == nil {
		for _, c := range cmds {
			c.spellOut()
		}
		return exchange(ctx, r.rdb, cmds)
	}
	fresh = fresh || slices.ContainsFunc(cmds, func(c *Command) bool { return !c.mayRepeat() })
	if !r.lines.far.Load() && !(fresh && r.lines.blind) {
		err := exchange(ctx, r.lines.rdb, cmds)
		if r.budget >= r.lines.budget && (errors.Is(err, context.DeadlineExceeded) || errors.Is(err, os.ErrDeadlineExceeded)) {
			r.lines.lost()
		} else if brokeOff(err) {
			r.lines.doubt()
		}
		return err
	}
	l, err := r.lines.take(ctx, fresh)
	if err != nil {
		return &unsent{err}
	}
	err = exchange(ctx, l.conn, cmds)
	if i := slices.IndexFunc(cmds, (*Command).spoils); i >= 0 {
		r.lines.spoil(l, brokeOff(cmds[i].Err()))
	} else {
		r.lines.release(l)
	}
	return err
}

// sender is a client or a connection.
type sender interface {
	Process(ctx context.Context, cmd redis.Cmder) error
	Pipeline() redis.Pipeliner
}

// exchange sends commands and reads their replies.
func exchange(ctx context.Context, by sender, cmds []*Command) error {
	if len(cmds) == 1 {
		err := by.Process(ctx, cmds[0])
		return onlyTransport(err)
	}
	pipe := by.Pipeline()
	for _, c := range cmds {
		// A queued command is not sent yet: Process on a pipeline never fails.
		_ = pipe.Process(ctx, c)
	}
	_, err := pipe.Exec(ctx)
	for _, c := range cmds {
		// Where Redis refused the connection itself, at its handshake, go-redis leaves the commands
		// without any answer.
		if c.Err() == nil && c.Val() == nil {
			c.SetErr(cmp.Or(err, errNoReply))
		}
	}
	restoreAnswers(cmds)
	if slices.ContainsFunc(cmds, func(c *Command) bool { return onlyTransport(c.Err()) == nil }) {
		return nil
	}
	return cmds[0].Err()
}

// restoreAnswers takes the error of a pipeline that broke from the commands whose replies had been
// read: go-redis gives it to them, too. The last reply of those may be the one in which it broke. That
// is no answer if it is empty, which is how go-redis leaves what it could not read to its end.
func restoreAnswers(cmds []*Command) {
	last := true
	for _, c := range slices.Backward(cmds) {
		if onlyTransport(c.Err()) == nil || c.Val() == nil {
			continue
		}
		if !last || !emptyReply(c.Val()) {
			c.SetErr(nil)
		}
		last = false
	}
}

// emptyReply reports whether a reply has nothing in it.
func emptyReply(reply any) bool {
	switch v := reply.(type) {
	case string:
		return v == ""
	case []any:
		return len(v) == 0
	case map[any]any:
		return len(v) == 0
	}
	return false
}

// onlyTransport drops the errors that are a reply of Redis: those belong to their command.
func onlyTransport(err error) error {
	if err == nil || err == redis.Nil {
		return nil // without the allocation below
	}
	var reply redis.Error
	if errors.As(err, &reply) {
		return nil
	}
	return err
}
