package transport

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/redis/go-redis/v9"
)

// roundTrip sends calls together and stores their results. It returns the outcome for the circuit
// breaker, and the error for all callers.
func (q *queue) roundTrip(calls []*call, timeout time.Duration) (result, err error) {
	var cmds []*Command
	keys := 0
	bytes := int64(0)
	for _, c := range calls {
		cmds = append(cmds, c.cmds...)
		keys += len(c.keys)
		bytes += q.bytes(c)
	}
	ctx := context.Background()
	if len(calls) == 1 && calls[0].ctx != nil {
		ctx = calls[0].ctx
	}
	n := len(cmds)
	began := time.Now()
	cmds = q.appendGets(cmds, calls, keys)
	err = q.send(ctx, timeout, cmds)
	if err == nil && len(cmds) < n+keys && q.mgetRejected(cmds[n].Err()) {
		cmds = q.appendGets(cmds[:n], calls, keys)
		err = q.runner.send(ctx, timeout, cmds[n:])
		if err != nil && n > 0 {
			setErr(cmds[n:], err) // the other commands keep their replies
			err = nil
		}
	}
	took := time.Since(began)
	// A pipeline that is answered in part reports the timeout only in its remaining commands.
	late := isTimeout(err) || err == nil && slices.ContainsFunc(cmds, func(c *Command) bool { return isTimeout(c.Err()) })
	if late && timeout < q.budget {
		return errInconclusive, cmp.Or(err, ErrBudget) // the call is sent again with its full budget
	}
	q.client.server.onTrip(took, n+keys, err)

	if late {
		q.client.pace.observeTimeout(bytes)
		var read []string
		for _, c := range calls {
			read = c.appendKeysRead(read)
		}
		q.queryLengths(read)
	}
	if err == nil && keys > 0 {
		received := storeReads(calls, keys, cmds[n:])
		bytes = received // not the estimate, because a quick reply of misses says nothing about the bandwidth
		for _, c := range calls {
			bytes += c.bytesSent()
		}
		if !late {
			q.sizer.observe(received, int64(keys))
		}
	}
	if err == nil && !late && bytes > minBatchBytes/2 {
		rtt := q.runner.roundTripTime()
		q.client.pace.observe(bytes, took-rtt, q.budget-rtt)
	}
	return outcome(err, cmds), err
}

func (q *queue) useMGET() bool {
	t := q.client.Topology()
	return t.SingleAddress && !t.MultiKey.CrossSlot() && !q.mgetDenied.Load()
}

// mgetRejected reports whether the keys of a failed MGET must be read separately, and if so stops the
// use of MGET. The ACL may deny the command, or just one of its keys.
func (q *queue) mgetRejected(err error) bool {
	if Classify(err) == Denied {
		q.mgetDenied.Store(true)
		return true
	}
	q.client.Topology().MultiKey.Observe(err)
	return IsCrossSlot(err)
}

// appendGets appends one MGET, or one GET per key, for the n keys of the calls. Passing pointers as
// arguments saves an allocation per key.
func (q *queue) appendGets(cmds []*Command, calls []*call, n int) []*Command {
	ctx := context.Background()
	if n > 1 && q.useMGET() {
		args := append(make([]any, 0, 1+n), "mget")
		for _, c := range calls {
			for i := range c.keys {
				args = append(args, &c.keys[i])
			}
		}
		return append(cmds, NewCommand(ctx, args...))
	}
	for _, c := range calls {
		if len(c.keys) == 1 && &c.keys[0] == &c.key[0] {
			if c.get == nil || q.runner.pool == nil { // without a pool, Runner replaces the pointer
				c.get = NewCommand(ctx, "get", &c.key[0])
			}
			c.get.SetVal(nil)
			c.get.SetErr(nil)
			cmds = append(cmds, c.get)
			continue
		}
		for i := range c.keys {
			cmds = append(cmds, NewCommand(ctx, "get", &c.keys[i]))
		}
	}
	return cmds
}

var errMGETReply = errors.New("unexpected reply to MGET")

// storeReads distributes the replies to the commands of appendGets, and returns the size of the values.
func storeReads(calls []*call, n int, gets []*Command) (bytes int64) {
	var values []any
	var err error
	if len(gets) < n {
		values, err = gets[0].Slice()
		if err == nil && len(values) != n {
			err = errMGETReply
		}
	}
	i := 0
	for _, c := range calls {
		for j := range c.keys {
			switch read := &c.reads[j]; {
			case err != nil:
				read.Err = err
			case values == nil:
				read.Value, read.Err = gets[i].Text()
			case values[i] == nil: // also for a key of another type
				read.Err = redis.Nil
			default:
				var ok bool
				read.Value, ok = values[i].(string)
				if !ok {
					read.Err = errMGETReply
				}
			}
			bytes += int64(len(c.reads[j].Value))
			i++
		}
	}
	return bytes
}
