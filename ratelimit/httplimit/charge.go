package httplimit

import (
	"context"
	"iter"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/go-nearside/nearside/internal/hook"
	"github.com/go-nearside/nearside/ratelimit"
)

// receipt records what a middleware has charged, for those that the request passes later.
type receipt struct {
	outer   *receipt
	limiter *ratelimit.Limiter
	client  string
	charges []charge
}

type charge struct {
	limit         ratelimit.Limit
	shadowRefused bool
	policy        string // its name in the headers, if this middleware has written it
	// cost is set to 0 by the middleware that counts it as its own. If a handler dispatches several requests with one
	// context, as a batch endpoint does, only the first is therefore covered.
	cost atomic.Int64
}

type receiptKey struct{}

// charge decides a request, except for the part of its cost that an outer middleware has charged to the same counters.
func (h *handler) charge(ctx context.Context, client string, cost int64, limits []ratelimit.Limit) (ratelimit.Result, *receipt, error) {
	outer, _ := ctx.Value(receiptKey{}).(*receipt)
	paid := &receipt{outer: outer, limiter: h.limiter, client: client, charges: make([]charge, len(limits))}
	var due []ratelimit.Request // one for each cost
	var shadowRefused []ratelimit.Limit
	for i, limit := range limits {
		if outer.redefines(h.limiter, client, limit) {
			limit.Name = "" // the two would otherwise charge one counter
		}
		covered, refused := outer.take(h.limiter, client, limit)
		paid.charges[i].limit = limit
		paid.charges[i].cost.Store(max(cost, covered))
		if refused {
			shadowRefused = append(shadowRefused, limit)
		} else if covered < cost {
			due = withLimit(due, client, cost-covered, limit)
		}
	}

	decision, err := h.allow(ctx, due)
	partly := slices.ContainsFunc(due, func(r ratelimit.Request) bool { return r.Cost < cost })
	if err == nil && !decision.Allowed && partly { // a retry has to pay the whole cost, so that determines its time
		var all []ratelimit.Limit
		for _, r := range due {
			all = append(all, r.Limits...)
		}
		decision, err = h.limiter.AllowN(ctx, client, cost, all...)
	}
	decision.ShadowRefused = append(decision.ShadowRefused, shadowRefused...)
	for i := range paid.charges {
		c := &paid.charges[i]
		c.shadowRefused = slices.ContainsFunc(decision.ShadowRefused, func(l ratelimit.Limit) bool { return hook.Of(h.limiter).SameCounter(l, c.limit) })
	}
	return decision, paid, err
}

// withLimit adds a limit to the request that has a cost.
func withLimit(due []ratelimit.Request, client string, cost int64, limit ratelimit.Limit) []ratelimit.Request {
	i := slices.IndexFunc(due, func(r ratelimit.Request) bool { return r.Cost == cost })
	if i < 0 {
		return append(due, ratelimit.Request{ID: client, Cost: cost, Limits: []ratelimit.Limit{limit}})
	}
	due[i].Limits = append(due[i].Limits, limit)
	return due
}

func (h *handler) allow(ctx context.Context, due []ratelimit.Request) (ratelimit.Result, error) {
	switch len(due) {
	case 0:
		return ratelimit.Result{Allowed: true}, nil
	case 1:
		return h.limiter.AllowN(ctx, due[0].ID, due[0].Cost, due[0].Limits...)
	}
	return h.limiter.AllowAll(ctx, due...)
}

// chargesOf returns the charges of a client in the counters of a limiter, starting with the latest.
func (r *receipt) chargesOf(limiter *ratelimit.Limiter, client string) iter.Seq[*charge] {
	return func(yield func(*charge) bool) {
		for r := r; r != nil; r = r.outer {
			if r.client != client || !hook.Of(limiter).SharesCounters(hook.Of(r.limiter)) {
				continue
			}
			for i := range r.charges {
				if !yield(&r.charges[i]) {
					return
				}
			}
		}
	}
}

// take returns the cost that has been charged to the counter of a limit, and removes it from its receipt.
func (r *receipt) take(limiter *ratelimit.Limiter, client string, limit ratelimit.Limit) (cost int64, shadowRefused bool) {
	for c := range r.chargesOf(limiter, client) {
		if hook.Of(limiter).SameCounter(c.limit, limit) {
			return c.cost.Swap(0), c.shadowRefused
		}
	}
	return 0, false
}

// redefines reports whether a limit has the name of one that has been charged, but other numbers.
func (r *receipt) redefines(limiter *ratelimit.Limiter, client string, limit ratelimit.Limit) bool {
	for c := range r.chargesOf(limiter, client) {
		if c.limit.Name == limit.Name && c.limit.ShadowMode == limit.ShadowMode {
			return !hook.Of(limiter).SameCounter(c.limit, limit)
		}
	}
	return false
}

// report writes the headers for a decision, and returns the names of its limits there. A counter that has been charged again
// replaces the entry of the outer middleware, which is out of date.
func (r *receipt) report(header http.Header, decision ratelimit.Result) (names []string) {
	sameCounter := hook.Of(r.limiter).SameCounter
	for _, s := range decision.Limits {
		for c := range r.outer.chargesOf(r.limiter, r.client) {
			if sameCounter(c.limit, s.Limit) && r.outer.lists(c) {
				removePolicy(header, c.policy)
				break
			}
		}
	}
	names = writeHeaders(header, decision)
	for i := range r.charges {
		c := &r.charges[i]
		listed := slices.IndexFunc(decision.Limits, func(s ratelimit.State) bool { return sameCounter(c.limit, s.Limit) })
		if listed >= 0 {
			c.policy = names[listed]
		}
	}
	return names
}

// lists reports whether a charge is the latest with its name in the headers. Middleware with headers of its own, such as
// http.TimeoutHandler, lets a later one have the same.
func (r *receipt) lists(c *charge) bool {
	for ; r != nil && c.policy != ""; r = r.outer {
		for i := range r.charges {
			if r.charges[i].policy == c.policy {
				return &r.charges[i] == c
			}
		}
	}
	return false
}

// serve calls a handler with the receipt in the context.
func (r *receipt) serve(next http.Handler, w http.ResponseWriter, request *http.Request) {
	inner := request.WithContext(context.WithValue(request.Context(), receiptKey{}, r))
	defer func() {
		// Outer middleware reads the route from the original request, and the server removes the files of its form.
		if inner.Pattern != request.Pattern {
			copyRoute(request, inner)
		}
		if inner.MultipartForm != request.MultipartForm {
			request.MultipartForm = inner.MultipartForm
		}
	}()
	next.ServeHTTP(w, inner)
}

func copyRoute(to, from *http.Request) {
	to.Pattern = from.Pattern
	for segment := range strings.SplitSeq(from.Pattern, "/") {
		if strings.HasPrefix(segment, "{") {
			name := strings.Trim(segment, "{}.")
			to.SetPathValue(name, from.PathValue(name))
		}
	}
}
