package ratelimit

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/go-nearside/nearside/internal/option"
	"github.com/go-nearside/nearside/internal/telemetry"
	"github.com/go-nearside/nearside/internal/transport"
)

// call is a validated request and its result.
type call struct {
	key     string
	cost    int64
	peek    bool
	waits   bool    // the call comes from Wait
	part    bool    // of an AllowAll, which is counted as one decision
	settles *call   // the charge that this call corrects by its cost
	shadow  *call   // for the shadow limits, if there are any
	limits  []Limit // the enforced ones
	buckets []bucket
	command *transport.Command // nil if Redis is not consulted
	result  Result

	answered       time.Time
	reply          []int64 // of the script
	settledLocally atomic.Bool
	settled        atomic.Bool           // the charge was settled or refunded
	refundErr      atomic.Pointer[error] // set if the outcome of the refund is unknown
	next           *call                 // of the same AllowAll

	single struct { // saves a call with one limit three allocations
		limit  [1]Limit
		bucket [1]bucket
		reply  [5]int64
	}
}

// prepare validates a request and copies it, because refunds, cached refusals and local limits use
// it after the call has returned.
func (l *Limiter) prepare(r Request, peek bool) (*call, error) {
	switch {
	case r.ID == "":
		return nil, errNoID
	case r.Cost < 1:
		return nil, option.Refuse("the cost", r.Cost, "must be at least 1")
	}
	c := &call{key: l.key(r.ID), cost: r.Cost, peek: peek}
	enforced, shadow := splitShadow(r.Limits)
	if shadow != nil {
		c.shadow = &call{key: l.shadow.key(r.ID), cost: r.Cost, peek: peek}
		if err := c.shadow.setLimits(shadow); err != nil || enforced == nil {
			return c, err
		}
	}
	if err := c.setLimits(enforced); err != nil {
		return nil, err
	}
	for _, limit := range c.limits {
		l.warnIfChanging(limit)
	}
	return c, c.neverFits()
}

func (c *call) setLimits(limits []Limit) (err error) {
	c.limits = append(c.single.limit[:0], limits...)
	for i := range c.limits {
		c.limits[i] = c.limits[i].complete()
		c.limits[i].Name = strings.Clone(c.limits[i].Name)
	}
	c.buckets, err = appendBuckets(c.single.bucket[:0], c.limits)
	return err
}

// neverFits returns an error if the cost exceeds the capacity of a limit.
func (c *call) neverFits() error {
	for _, limit := range c.limits {
		if c.cost > limit.capacity() {
			return fmt.Errorf("%w: %d of %d (%s)", ErrNeverFits, c.cost, limit.capacity(), limit)
		}
	}
	return nil
}

// onlyShadow reports whether the call has no enforced limit.
func (c *call) onlyShadow() bool { return len(c.limits) == 0 }

// decide answers calls from the refusal cache or Redis, and applies the failure policy if Redis does not
// reply. It returns only ErrClosed or the error of ctx.
func (l *Limiter) decide(ctx context.Context, calls []*call) error {
	if l.open.Err() != nil {
		return ErrClosed
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	now := time.Now()
	resets := l.refusals.resets.Load()
	var commands []*transport.Command
	for _, c := range calls {
		switch {
		case c.onlyShadow():
			c.result = Result{Allowed: true, Source: SourceShadow}
		case l.calls == nil:
			c.result = l.locals.decide(c)
		case !l.refusals.answer(c, now):
			c.command = c.script(ctx)
			commands = append(commands, c.command)
			continue
		}
		l.finish(c)
	}
	if len(commands) == 0 {
		return nil
	}
	inside, span := l.scope.Start(ctx, "limit.allow")
	span.Text(telemetry.LimiterName, l.name)
	span.Int(telemetry.Keys, int64(len(commands)))
	err := l.calls.Do(inside, commands...)
	defer func() { l.endSpan(span, calls, err) }()
	switch {
	case l.open.Err() != nil && err != nil:
		return ErrClosed
	case ctx.Err() != nil && errors.Is(err, ctx.Err()):
		return err
	}
	now = time.Now()
	for _, c := range calls {
		if c.command == nil {
			continue
		}
		c.answered = now
		failure := err
		if failure == nil {
			failure = c.read()
		}
		if failure != nil {
			l.applyFailurePolicy(c, failure)
		} else {
			l.noteAnswer()
			l.refusals.learn(c, now, resets)
			if l.policyFor(c) == failLocal {
				l.locals.learn(c, now)
			}
		}
		c.command = nil // it retains ctx
		l.finish(c)
	}
	return nil
}

// finish counts a decision, and records its charge.
func (l *Limiter) finish(c *call) {
	if c.peek {
		return
	}
	if !c.part {
		l.stats.count(&c.result)
	}
	if counted := len(c.result.Limits) > 0; counted && c.result.Allowed {
		c.result.charged = c
	}
}

// policyFor returns how a call is decided without Redis. Wait does not fail open.
func (l *Limiter) policyFor(c *call) policyKind {
	if l.options.OnFailure.kind == failOpen && c.waits {
		return failLocal
	}
	return l.options.OnFailure.kind
}

// script returns the command for a call. lua/batch.lua describes its argument.
func (c *call) script(ctx context.Context) *transport.Command {
	mode, receipt := "", ""
	if c.peek {
		mode = modePeek
	}
	if c.settles != nil {
		receipt = c.settles.receipt()
		if c.cost > 0 {
			mode = modeForce
		}
	}
	request := strconv.AppendInt(make([]byte, 0, 128), c.cost, 10)
	for _, part := range [...]string{";", mode, ";", receipt, ";"} {
		request = append(request, part...)
	}
	for i := range c.buckets {
		request = c.buckets[i].appendTo(request)
	}
	return allowScript.Command(ctx, c.key, string(request))
}

// receipt returns the numbers from the reply to a charge that the script needs to correct it.
func (c *call) receipt() string {
	text := fmt.Sprint(c.reply[len(c.reply)-2], c.reply[len(c.reply)-1])
	next := c.reply[1:]
	for i := range c.buckets {
		text = text + " " + strconv.FormatInt(next[0], 10)
		next = next[c.buckets[i].replyLen():]
	}
	return text
}

// replyLen returns the number of reply elements for all limits of the call.
func (c *call) replyLen() (n int) {
	for i := range c.buckets {
		n += c.buckets[i].replyLen()
	}
	return n
}

// parseReply returns the reply in the form that lua/decide.lua describes.
func (c *call) parseReply() ([]int64, error) {
	values, err := c.command.Slice()
	if err != nil {
		return nil, err
	}
	reply := c.single.reply[:0]
	for _, value := range values[min(1, len(values)):] { // the first is the length
		if n, ok := value.(int64); ok {
			reply = append(reply, n)
		}
	}
	if len(reply) == 3 { // the short form of lua/batch.lua
		allowed := int64(1)
		debt := reply[0]
		if debt < 0 {
			allowed = 0
			debt = -1 - debt
		}
		reply = append(reply[:0], allowed, debt, reply[1], reply[2], 0)
	}
	if len(reply) != 1+c.replyLen()+2 {
		return nil, fmt.Errorf("unexpected script reply %v", values)
	}
	return reply, nil
}

// read sets the result from the reply to the script.
func (c *call) read() error {
	reply, err := c.parseReply()
	if err != nil {
		return err
	}
	c.result = Result{Allowed: reply[0] == 1, Source: SourceRedis, Limits: make([]State, len(c.limits))}
	c.reply = reply
	next := reply[1:]
	for i, l := range c.limits {
		s := c.buckets[i].state(c.cost, next)
		next = next[c.buckets[i].replyLen():]
		if c.result.Allowed {
			s.RetryAfter = 0
		}
		s.Limit = l
		c.result.Limits[i] = s
	}
	c.result.decide()
	return nil
}

// applyFailurePolicy decides a call that Redis did not.
func (l *Limiter) applyFailurePolicy(c *call, err error) {
	class := transport.Classify(err)
	l.stats.errors[class].Add(1)
	l.noteFailure(err)
	switch class {
	case transport.Timeout:
		if trip, sure := l.calls.TooFar(l.options.Budget); sure {
			l.warned.Do(func() {
				l.options.Logger.Warn("nearside: Redis latency exceeds Options.Budget, so the rate limiter is using Options.OnFailure; raise Options.Budget",
					"budget", l.options.Budget, "round trip", trip)
			})
		}
	case transport.Denied, transport.Unauthenticated, transport.WrongType, transport.Reply:
		l.warned.Do(func() {
			l.options.Logger.Warn("nearside: Redis rejected a command, so the rate limiter is using Options.OnFailure: "+
				transport.Remedy(err, "ratelimit"), "error", err)
		})
	}
	switch l.policyFor(c) {
	case failLocal:
		c.result = l.locals.decide(c)
	case failClosed:
		c.result = Result{Source: SourceClosed, State: State{Limit: c.limits[0], RetryAfter: retryClosed}}
	default:
		c.result = Result{Allowed: true, Source: SourceOpen, State: State{Limit: c.limits[0]}}
	}
	c.result.Err = fmt.Errorf("ratelimit: no decision from Redis: %w", err)
}

// retryClosed is the RetryAfter of a call denied by FailClosed.
const retryClosed = time.Second
