package transport

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
)

// Read is what came of one key: redis.Nil where nothing stands.
type Read struct {
	Value string
	Err   error
}

// call is what waits for a trip, or is on one: some commands, or some keys to read.
type call struct {
	ctx   context.Context // for the hooks of the client; nil if none can see the call
	cmds  []*Command
	keys  []string
	each  int64         // about how many bytes a value has; 0: as those before
	reads []Read        // one for each key
	until time.Duration // guarded by the queue's mu; the end of its budget
	err   error         // of the whole trip

	done  chan struct{} // holds one; err is written before, and reads too, unless err is set: then its trip may still write them
	taken atomic.Bool   // on a trip, or given up
	over  atomic.Bool   // has ended, by its trip or its budget, whichever came first

	// Of a call for one key.
	key  [1]string
	read [1]Read
	get  *Command // reads key; made at the first use
}

// firstKey returns the key that the circuit breaker probes if the call fails.
func (c *call) firstKey() string {
	if len(c.keys) > 0 {
		return c.keys[0]
	}
	return c.cmds[0].Key()
}

func (c *call) size() int { return len(c.cmds) + len(c.keys) }

// weight is about how many bytes a call sends and gets.
func (q *queue) weight(c *call) int64 {
	each := c.each
	if each == 0 {
		each = q.size.each.Load()
	}
	bytes := each * int64(len(c.keys))
	for _, cmd := range c.cmds {
		bytes += cmd.Size()
	}
	return bytes
}

// end wakes the caller. Only the first time counts.
func (c *call) end(err error) {
	if c.over.CompareAndSwap(false, true) {
		c.err = err
		c.done <- struct{}{}
	}
}

// newCall returns a call. Calls are used again, but for those that were given up. Each queue has
// its own, since a channel must not leave the bubble (testing/synctest) in which it was made.
func (q *queue) newCall() *call {
	if c, ok := q.calls.Get().(*call); ok {
		return c
	}
	return &call{done: make(chan struct{}, 1)}
}

// free gives back a call whose trip has ended.
func (q *queue) free(c *call) {
	c.ctx, c.cmds, c.keys, c.each, c.reads, c.err = nil, nil, nil, 0, nil, nil
	c.key, c.read = [1]string{}, [1]Read{}
	if c.get != nil {
		c.get.SetVal(nil)
	}
	c.taken.Store(false)
	q.calls.Put(c)
}

// trip sends the calls in one round trip. found is its outcome for the circuit breaker. A timeout, even of
// only some commands, reduces the size of later trips and starts a length probe.
func (q *queue) trip(runner *Runner, calls []*call) (err, found error) {
	var cmds []*Command
	keys := 0
	for _, c := range calls {
		keys += len(c.keys)
		cmds = append(cmds, c.cmds...)
	}
	gets := q.gets(calls, keys)
	ctx := context.Background()
	if len(calls) == 1 && calls[0].ctx != nil {
		ctx = calls[0].ctx
	}
	size := keys + len(cmds)
	cmds = append(cmds, gets...)
	weight := int64(0)
	for _, c := range calls {
		weight += q.weight(c)
	}
	began := time.Now()
	err = q.send(ctx, runner, cmds)
	if err == nil && len(gets) < keys && IsCrossSlot(gets[0].Err()) { // one address serves many slots
		q.mget.Store(false)
		gets = q.gets(calls, keys)
		if failure := q.runner.Send(ctx, gets); failure != nil {
			for _, get := range gets {
				get.SetErr(failure)
			}
		}
	}
	took := time.Since(began)
	if runner == q.shortcut && q.budget > directTimeout && Classify(err) == Timeout {
		return err, errInconclusive // directTimeout is no budget: the next try counts
	}
	if report := q.breaker.server.onTrip; report != nil {
		report(took, size, err)
	}
	late := isTimeout(err) || err == nil && slices.ContainsFunc(cmds, func(c *Command) bool { return isTimeout(c.Err()) })
	if late {
		q.pace.late(weight)
		q.checkLarge(appendKeysRead(nil, calls...))
	}
	if err != nil {
		return err, outcome(err, nil)
	}
	if keys > 0 {
		got := q.answer(calls, keys, gets)
		if !late {
			q.size.observe(got, int64(keys))
		}
		weight = max(weight, got)
	}
	if weight >= leastBytes && !late {
		shortest := runner.Trip()
		q.pace.carried(weight, took-shortest, q.budget-shortest)
	}
	return nil, outcome(nil, cmds)
}

func isTimeout(err error) bool { return Classify(err) == Timeout }

// appendKeysRead appends the keys whose values the calls read, including those of explicit GET commands.
func appendKeysRead(keys []string, calls ...*call) []string {
	for _, c := range calls {
		keys = append(keys, c.keys...)
		for _, cmd := range c.cmds {
			if cmd.Args()[0] == "get" {
				keys = append(keys, cmd.Key())
			}
		}
	}
	return keys
}

// gets makes the commands that read n keys: one MGET, where the keys are of one node. Keys are
// given by reference, which spares each an allocation.
func (q *queue) gets(calls []*call, n int) (cmds []*Command) {
	ctx := context.Background()
	if n > 1 && q.mget.Load() {
		args := append(make([]any, 0, 1+n), "mget")
		for _, c := range calls {
			for i := range c.keys {
				args = append(args, &c.keys[i])
			}
		}
		return append(cmds, NewCommand(ctx, args...))
	}
	for _, c := range calls {
		if len(c.keys) == 1 && &c.keys[0] == &c.key[0] { // a call of get, which holds its key itself
			cmds = append(cmds, q.readOne(c))
			continue
		}
		for i := range c.keys {
			cmds = append(cmds, NewCommand(ctx, "get", &c.keys[i]))
		}
	}
	return cmds
}

// readOne returns the command of a call for one key, which goes with the call from use to use.
// Where hooks of the client see it, who keeps it must find it unchanged: then each use has its own.
func (q *queue) readOne(c *call) *Command {
	if c.get == nil || q.shortcut == nil {
		c.get = NewCommand(context.Background(), "get", &c.key[0])
	}
	c.get.SetVal(nil)
	c.get.SetErr(nil)
	return c.get
}

// answer gives each of n keys what its command found, and returns how many bytes that is. What is no
// string is nil in the reply to MGET, as if nothing were stored there.
func (q *queue) answer(calls []*call, n int, cmds []*Command) (bytes int64) {
	var values []any
	var err error
	if len(cmds) < n {
		values, err = cmds[0].Slice()
		if err == nil && len(values) != n {
			err = errors.New("MGET returned an unexpected number of values")
		}
		if Classify(err) == Denied {
			q.mget.Store(false) // GET may pass
		}
	}
	i := 0
	for _, c := range calls {
		for j := range c.keys {
			switch read := &c.reads[j]; {
			case err != nil:
				read.Err = err
			case values == nil:
				read.Value, read.Err = cmds[i].Text()
			case values[i] == nil:
				read.Err = redis.Nil
			default:
				var ok bool
				if read.Value, ok = values[i].(string); !ok {
					read.Err = errors.New("MGET returned a value that is not a string")
				}
			}
			bytes += int64(len(c.reads[j].Value))
			i++
		}
	}
	return bytes
}
