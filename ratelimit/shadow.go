package ratelimit

import (
	"context"
	"log/slog"
	"slices"

	"github.com/go-nearside/nearside/internal/transport"
)

// Shadow limits are decided by a second Limiter, with its own keys, cached denials and circuit breaker, and only after
// the enforced limits have allowed a call. They therefore have no state in common with those.

// Shadow returns the limit as a shadow limit, which is counted but never denies a call. Use it to see who a new limit
// would affect: [Result].ShadowRefused lists it for the calls that it would have denied.
//
// A call with both kinds of limit takes a second round trip if it is allowed. Usage does not carry over when the limit
// is enforced later.
func (l Limit) Shadow() Limit { l.ShadowMode = true; return l }

func isShadow(l Limit) bool { return l.ShadowMode }

// splitShadow separates the enforced limits from the shadow limits, which it converts to ordinary ones.
func splitShadow(limits []Limit) (enforced, shadow []Limit) {
	if !slices.ContainsFunc(limits, isShadow) {
		return limits, nil
	}
	for _, l := range limits {
		if l.ShadowMode {
			l.ShadowMode = false
			shadow = append(shadow, l)
		} else {
			enforced = append(enforced, l)
		}
	}
	return enforced, shadow
}

// newShadow returns the Limiter for the shadow limits. It shares the lifetime of l, and gets its transport on first use.
func (l *Limiter) newShadow() *Limiter {
	return &Limiter{
		name: l.name, options: Options{Budget: l.options.Budget, OnFailure: FailOpen, Logger: slog.New(slog.DiscardHandler)},
		prefix:   l.prefix + "%~", // no escaped identity has this prefix
		refusals: refusals{byKey: map[refusalKey]refusal{}}, locals: newLocals(1, l.locals.identities.capacity), scope: l.scope, open: l.open,
	}
}

// decideShadows applies the shadow limits of decided calls. A failure is only counted.
func (l *Limiter) decideShadows(ctx context.Context, calls []*call) {
	l.applyShadows(ctx, calls, func(c *call, outcome int) {
		if !c.peek {
			l.stats.shadow[outcome].Add(1)
		}
	})
}

// applyShadows reports the outcome of each allowed call that has shadow limits.
func (l *Limiter) applyShadows(ctx context.Context, calls []*call, report func(c *call, outcome int)) {
	var owners, asked []*call
	for _, c := range calls {
		switch s := c.shadow; {
		case s == nil || !c.result.Allowed:
		case c.result.Err != nil: // a second timeout would delay the caller
			report(c, shadowUndecided)
		case s.neverFits() != nil:
			for _, limit := range s.limits {
				if s.cost > limit.capacity() {
					c.result.ShadowRefused = append(c.result.ShadowRefused, limit.Shadow())
				}
			}
			report(c, shadowRefused)
		default:
			owners = append(owners, c)
			asked = append(asked, s)
		}
	}
	if len(asked) == 0 {
		return
	}
	l.shadowStarted.Do(func() {
		if l.calls == nil {
			return
		}
		calls := transport.New(transport.ClientOf(l.calls.Topology()), l.options.Budget)
		calls.MergeScripts(l.shadow.prefix)
		l.shadow.calls = calls
	})
	err := l.shadow.decide(ctx, asked)
	for _, c := range owners {
		switch r := &c.shadow.result; {
		case err != nil || r.Err != nil:
			report(c, shadowUndecided)
		case r.Allowed:
			c.result.shadowCharged = r.charged
			report(c, shadowAllowed)
		default:
			for _, s := range r.Limits {
				if s.RetryAfter > 0 {
					c.result.ShadowRefused = append(c.result.ShadowRefused, s.Limit.Shadow())
				}
			}
			report(c, shadowRefused)
		}
	}
}

// decideShadowsTogether is decideShadows for the calls of an allowed AllowAll, whose result is all. It counts as one call.
func (l *Limiter) decideShadowsTogether(ctx context.Context, calls []*call, all *Result) {
	worst := -1
	l.applyShadows(ctx, calls, func(_ *call, outcome int) { worst = max(worst, outcome) })
	if worst >= 0 {
		l.stats.shadow[worst].Add(1)
	}
	for _, c := range calls {
		all.ShadowRefused = append(all.ShadowRefused, c.result.ShadowRefused...)
		if c.result.shadowCharged != nil {
			c.shadow.next = all.shadowCharged
			all.shadowCharged = c.shadow
		}
	}
	if all.ShadowRefused != nil {
		l.settleShadows(ctx, all.shadowCharged, 0)
	}
}

// settleShadows corrects a list of charges. A failure only affects the counts, so it is ignored.
func (l *Limiter) settleShadows(ctx context.Context, charged *call, actual int64) {
	if charged != nil {
		_, _ = l.shadow.settle(ctx, Result{charged: charged}, actual)
	}
}

// The indexes of shadowOutcomes. The highest one among the parts of a call is its outcome.
const (
	shadowAllowed = iota
	shadowUndecided
	shadowRefused
)

var shadowOutcomes = [...]string{"allowed", "undecided", "refused"}
