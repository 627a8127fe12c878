package ratelimit

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/go-nearside/nearside/internal/errlist"
	"github.com/go-nearside/nearside/internal/option"
)

// AllowAll checks several identities together, such as a user and an address. Either every limit
// allows the call or none stays charged. The result lists all limits in order and identifies the
// deciding one:
//
//	r, err := limiter.AllowAll(ctx,
//		ratelimit.Request{ID: "user " + user, Limits: []ratelimit.Limit{ratelimit.PerMinute(5).Strict().Named("user")}},
//		ratelimit.Request{ID: "from " + address, Limits: []ratelimit.Limit{ratelimit.PerMinute(50).Named("address")}})
//
// The check is not atomic, because identities can be on different cluster nodes. If one is denied, the
// others are refunded, and a concurrent call may be denied in between. Result.Err reports a failed
// refund.
func (l *Limiter) AllowAll(ctx context.Context, requests ...Request) (Result, error) {
	r, err := l.allowAll(ctx, requests)
	if err == nil {
		l.stats.count(&r)
	}
	return r, err
}

func (l *Limiter) allowAll(ctx context.Context, requests []Request) (Result, error) {
	if len(requests) == 0 || len(requests) > maxLimits {
		return Result{}, opError("allow all", option.Refuse("the number of requests", len(requests), fmt.Sprintf("must be 1 to %d", maxLimits)))
	}
	calls := make([]*call, len(requests))
	refused := false
	for i, r := range requests {
		if r.Cost == 0 {
			r.Cost = 1
		}
		c, err := l.prepare(r, false)
		if err != nil {
			return Result{}, opError("allow all", fmt.Errorf("request %d: %w", i, err))
		}
		refused = refused || !c.onlyShadow() && l.refusals.answer(c, time.Now())
		calls[i] = c
		c.part = true
	}
	if err := ctx.Err(); err != nil {
		return Result{}, opError("allow all", err)
	}
	uncanceled := context.WithoutCancel(ctx) // the outcome must be known to refund it; this takes at most two budgets
	if refused {                             // a denial is cached, so peek instead of charging
		for _, c := range calls {
			c.peek = true
		}
		if err := l.decide(uncanceled, calls); err != nil {
			return Result{}, opError("allow all", err)
		}
		if all := combine(calls); !all.Allowed {
			return all, nil
		}
		for _, c := range calls { // the cached denial has just expired
			c.peek = false
		}
	}
	if err := l.decide(uncanceled, calls); err != nil {
		return Result{}, opError("allow all", err)
	}
	all := combine(calls)
	if all.Allowed && ctx.Err() == nil {
		l.decideShadowsTogether(ctx, calls, &all)
		return all, nil
	}
	now, err := l.settle(uncanceled, all, 0)
	if ctx.Err() != nil {
		return Result{}, opError("allow all", ctx.Err())
	}
	if err != nil {
		all.Err = errlist.Join(all.Err, fmt.Errorf("ratelimit: failed to refund a denied call: %w", err))
		return all, nil
	}
	for i, c := range calls {
		if back := now[c]; back != nil {
			calls[i] = back
		}
	}
	failure := all.Err
	all = combine(calls)
	all.Allowed = false
	all.Err = failure
	all.charged = nil
	return all, nil
}

// combine merges the results of several calls for their enforced limits.
func combine(calls []*call) Result {
	if slices.ContainsFunc(calls, (*call).onlyShadow) {
		calls = slices.DeleteFunc(slices.Clone(calls), (*call).onlyShadow)
		if len(calls) == 0 {
			return Result{Allowed: true, Source: SourceShadow}
		}
	}
	all := Result{Allowed: true, Source: calls[0].result.Source, State: calls[0].result.State}
	counted := true
	for _, c := range calls {
		r := &c.result
		if !r.Allowed && all.Allowed {
			all.Allowed = false
			all.Source = r.Source
			all.State = r.State
		}
		counted = counted && len(r.Limits) > 0
		all.Limits = append(all.Limits, r.Limits...)
		if r.Err != nil {
			all.Err = errlist.Join(all.Err, r.Err)
		}
		if r.charged != nil {
			c.next = all.charged
			all.charged = c
		}
	}
	if !counted {
		all.Limits = nil
		return all
	}
	all.decide()
	return all
}
