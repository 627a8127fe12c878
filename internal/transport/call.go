package transport

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"
)

// Read is the result of reading one key. Err is redis.Nil if the key does not exist.
type Read struct {
	Value string
	Err   error
}

type callFlags uint8

const (
	ignoreBreaker callFlags = 1 << iota
	essential               // see Client.DoEssential
	repeatable              // the call may be sent twice
)

// call is a request to send commands or to read keys.
type call struct {
	// ctx gives the caller's values to the hooks of a wrapped or cluster client. Calls to a *redis.Client
	// leave it nil, which saves allocations on the most common path.
	ctx       context.Context
	cmds      []*Command
	keys      []string
	reads     []Read        // one per key
	valueSize int64         // expected; 0 selects the queue's estimate
	deadline  time.Duration // on the queue's clock; guarded by queue.mu

	claimed  atomic.Bool   // by a worker, or by a caller that gives up
	finished atomic.Bool   // by a worker or by the timer
	done     chan struct{} // signaled once err is set; if that is nil, so are the results
	err      error

	// Storage for reading a single key without allocating.
	key  [1]string
	read [1]Read
	get  *Command
}

func (q *queue) newCall() *call {
	if c, ok := q.calls.Get().(*call); ok {
		return c
	}
	return &call{done: make(chan struct{}, 1)}
}

// recycle makes a successful call available to newCall.
func (q *queue) recycle(c *call) {
	c.ctx = nil
	c.cmds = nil
	c.keys = nil
	c.valueSize = 0
	c.reads = nil
	c.err = nil
	c.key = [1]string{}
	c.read = [1]Read{}
	if c.get != nil {
		c.get.SetVal(nil)
	}
	c.claimed.Store(false)
	q.calls.Put(c)
}

// finish wakes the caller, unless it has been woken before.
func (c *call) finish(err error) {
	if c.finished.CompareAndSwap(false, true) {
		c.err = err
		c.done <- struct{}{}
	}
}

// firstKey returns the key that the circuit breaker reads if the call fails.
func (c *call) firstKey() string {
	if len(c.keys) > 0 {
		return c.keys[0]
	}
	return c.cmds[0].Key()
}

// appendKeysRead appends the keys whose values the call reads, including those of explicit GET commands.
func (c *call) appendKeysRead(keys []string) []string {
	for _, cmd := range c.cmds {
		if cmd.Args()[0] == "get" {
			keys = append(keys, cmd.Key())
		}
	}
	return append(keys, c.keys...)
}

// bytes estimates how much a call sends and receives.
func (q *queue) bytes(c *call) int64 {
	return cmp.Or(c.valueSize, q.sizer.average.Load())*int64(len(c.keys)) + c.bytesSent()
}

// bytesSent returns the size of a call's commands, without its reads.
func (c *call) bytesSent() (n int64) {
	for _, cmd := range c.cmds {
		for _, text := range cmd.texts {
			n += int64(len(text))
		}
		if args := cmd.Args(); len(args) > 2 && args[0] == "set" {
			value, _ := args[2].(string)
			n += int64(len(value))
		}
	}
	return n
}
