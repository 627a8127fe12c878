package ratelimit

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/hook"
	"github.com/go-nearside/nearside/internal/limithook"
	"github.com/go-nearside/nearside/internal/option"
	"github.com/go-nearside/nearside/internal/outage"
	"github.com/go-nearside/nearside/internal/perkey"
	"github.com/go-nearside/nearside/internal/telemetry"
	"github.com/go-nearside/nearside/internal/transport"
)

// Limiter is a rate limiter, which is distributed unless it comes from [NewLocal]. Create one per process for each
// kind of operation. It is safe for concurrent use.
type Limiter struct {
	limitHook
	options    Options
	prefix     string
	calls      transport.Calls // nil without Redis
	refusals   refusals
	locals     *localLimits
	queues     *perkey.Map[*waitQueue] // queues the callers of Wait
	outage     outage.Tracker
	unnamed    unnamedLimits
	stats      counters
	scope      *telemetry.Scope
	name       string
	stop       func() error // unregisters the metrics callback
	warned     sync.Once
	open       context.Context // canceled by Close
	cancelOpen context.CancelFunc

	shadow        *Limiter // see shadow.go
	shadowStarted sync.Once
}

// New returns a Limiter that shares its state with all limiters of the same name. It does not wait for
// Redis, so it succeeds during an outage. The caller remains responsible for closing the client.
func New(rdb redis.UniversalClient, name string, options Options) (*Limiter, error) {
	l, err := newLimiter(name, options)
	err = errors.Join(err, transport.Validate(rdb))
	if err != nil {
		return nil, fmt.Errorf("ratelimit: %w", err)
	}
	calls := transport.New(rdb, l.options.Budget)
	calls.MergeScripts(l.prefix)
	l.calls = calls
	l.locals = newLocals(l.options.OnFailure.share, maxIdentities)
	l.locals.estimatesWaits = options.OnFailure.kind != failLocal
	return l.start()
}

// NewLocal returns a Limiter without Redis, which counts only its own calls. Its results have SourceLocal, and
// Options.Namespace, Budget and OnFailure have no effect.
//
// It tracks up to 100,000 identities. Beyond that, it forgets those that have used the least of their limits.
func NewLocal(name string, options Options) (*Limiter, error) {
	l, err := newLimiter(name, options)
	if err != nil {
		return nil, fmt.Errorf("ratelimit: %w", err)
	}
	l.locals = newLocals(1, maxLocalIdentities)
	return l.start()
}

func newLimiter(name string, options Options) (*Limiter, error) {
	options, err := options.withDefaults()
	l := &Limiter{
		name: strings.Clone(name), options: options, prefix: option.Escape(options.Namespace) + ":r:" + option.Escape(name) + ":",
		refusals: refusals{byKey: map[refusalKey]refusal{}}, queues: perkey.New(newWaitQueue), outage: outage.Tracker{Grace: time.Second},
	}
	l.limitHook = hook.New[limithook.Limiter](inside{l})
	if name == "" {
		err = errors.Join(err, option.Refuse("the name", `""`, "a limiter name is required"))
	}
	return l, errors.Join(err, option.Printable("the name", name))
}

func (l *Limiter) start() (*Limiter, error) {
	l.open, l.cancelOpen = context.WithCancel(context.Background())
	if err := l.observe(); err != nil {
		return nil, fmt.Errorf("ratelimit: %w", err)
	}
	l.shadow = l.newShadow()
	return l, nil
}

// Options returns the options with their defaults filled in.
func (l *Limiter) Options() Options { return l.options }

// Close shuts down the Limiter and waits up to Budget plus one second for Redis calls in flight. It is
// idempotent.
func (l *Limiter) Close() error {
	l.cancelOpen()
	err := l.stop()
	if l.calls == nil {
		return err
	}
	deadline := time.Now().Add(l.options.Budget + time.Second)
	left := l.calls.Close(time.Until(deadline))
	l.shadowStarted.Do(func() {})
	if l.shadow.calls != nil {
		left += l.shadow.calls.Close(time.Until(deadline))
	}
	if left > 0 {
		err = errors.Join(err, fmt.Errorf("ratelimit: close: %d Redis calls are still running", left))
	}
	return err
}

// Request is a charge against one identity's limits.
type Request struct {
	ID     string
	Cost   int64 // 0 means 1
	Limits []Limit
}

// Allow charges one request to an identity if all limits allow it, and otherwise charges nothing.
//
// It returns an error only for invalid arguments, a closed limiter or a done context. If Redis fails,
// Options.OnFailure decides within Options.Budget and Result.Err holds the cause.
func (l *Limiter) Allow(ctx context.Context, id string, limits ...Limit) (Result, error) {
	return l.AllowN(ctx, id, 1, limits...)
}

// AllowN is like Allow with a cost of n. It returns ErrNeverFits if n exceeds a limit's capacity.
func (l *Limiter) AllowN(ctx context.Context, id string, n int64, limits ...Limit) (Result, error) {
	if n < 1 {
		return Result{}, opError("allow", option.Refuse("the cost", n, "must be at least 1; use Peek to check without charging"))
	}
	return l.decideOne(ctx, "allow", Request{ID: id, Cost: n, Limits: limits}, false)
}

// Peek returns the decision that Allow would make, without charging.
func (l *Limiter) Peek(ctx context.Context, id string, limits ...Limit) (Result, error) {
	return l.decideOne(ctx, "peek", Request{ID: id, Cost: 1, Limits: limits}, true)
}

func (l *Limiter) decideOne(ctx context.Context, op string, r Request, peek bool) (Result, error) {
	c, err := l.prepare(r, peek)
	if err == nil {
		err = l.decide(ctx, []*call{c})
	}
	if err != nil {
		return Result{}, opError(op, err)
	}
	l.decideShadows(ctx, []*call{c})
	return c.result, nil
}

// AllowMany decides independent requests in a pipeline and returns the results in order. It takes at
// most Options.Budget per 500 requests.
func (l *Limiter) AllowMany(ctx context.Context, requests []Request) ([]Result, error) {
	calls := make([]*call, len(requests))
	for i, r := range requests {
		var err error
		if r.Cost == 0 {
			r.Cost = 1
		}
		calls[i], err = l.prepare(r, false)
		if err != nil {
			return nil, opError("allow many", fmt.Errorf("request %d: %w", i, err))
		}
	}
	for part := range slices.Chunk(calls, transport.MaxBatch) {
		if err := l.decide(ctx, part); err != nil {
			return nil, opError("allow many", err)
		}
	}
	for part := range slices.Chunk(calls, transport.MaxBatch) {
		l.decideShadows(ctx, part)
	}
	results := make([]Result, len(calls))
	for i, c := range calls {
		results[i] = c.result
	}
	return results, nil
}

// Reset clears an identity's usage. Other processes may repeat a cached denial for up to a second.
func (l *Limiter) Reset(ctx context.Context, id string) error {
	if id == "" {
		return opError("reset", errNoID)
	}
	key := l.key(id)
	shadowKey := l.shadow.key(id)
	err := l.deleteKeys(ctx, key, shadowKey)
	l.refusals.forget(key)
	l.shadow.refusals.forget(shadowKey)
	l.locals.forget(key)
	l.shadow.locals.forget(shadowKey)
	if err != nil && l.open.Err() != nil {
		err = ErrClosed
	}
	if err != nil {
		return opError("reset", err)
	}
	return nil
}

func (l *Limiter) deleteKeys(ctx context.Context, key, shadowKey string) error {
	if l.calls == nil {
		return l.open.Err()
	}
	command := transport.NewCommand(ctx, "del", key)
	if err := l.calls.DoIgnoringBreaker(ctx, command, transport.NewCommand(ctx, "del", shadowKey)); err != nil {
		return err
	}
	return command.Err()
}

var errNoID = option.Refuse("the identity", `""`, "must identify the caller")

// maxPlainID is the longest identity that appears verbatim in a key. Longer ones are hashed.
const maxPlainID = 128

func (l *Limiter) key(id string) string {
	if len(id) <= maxPlainID {
		return l.prefix + option.Escape(id)
	}
	sum := sha256.Sum256([]byte(id))
	return l.prefix + "%#" + hex.EncodeToString(sum[:]) // no escaped identity has this prefix
}
