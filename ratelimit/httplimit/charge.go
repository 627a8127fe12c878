package httplimit

import (
	"context"
	"iter"
	"net/http"
	"slices"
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
	limit ratelimit.Limit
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
	for i, limit := range limits {
		if outer.redefines(h.limiter, client, limit) {
			limit.Name = "" // the two would otherwise charge one counter
		}
		covered := outer.take(h.limiter, client, limit)
		paid.charges[i].limit = limit
		paid.charges[i].cost.Store(max(cost, covered))
		if covered >= cost {
			continue
		}
		at := slices.IndexFunc(due, func(r ratelimit.Request) bool { return r.Cost == cost-covered })
		if at < 0 {
			at = len(due)
			due = append(due, ratelimit.Request{ID: client, Cost: cost - covered})
		}
		due[at].Limits = append(due[at].Limits, limit)
	}

	decision := ratelimit.Result{Allowed: true}
	var err error
	if len(due) == 1 {
		decision, err = h.limiter.AllowN(ctx, client, due[0].Cost, due[0].Limits...)
	} else if len(due) > 1 {
		decision, err = h.limiter.AllowAll(ctx, due...)
	}
	return decision, paid, err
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
func (r *receipt) take(limiter *ratelimit.Limiter, client string, limit ratelimit.Limit) int64 {
	for c := range r.chargesOf(limiter, client) {
		if hook.Of(limiter).SameCounter(c.limit, limit) {
			return c.cost.Swap(0)
		}
	}
	return 0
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

// serve calls a handler with the receipt in the context.
func (r *receipt) serve(next http.Handler, w http.ResponseWriter, request *http.Request) {
	inner := request.WithContext(context.WithValue(request.Context(), receiptKey{}, r))
	defer func() {
		// Outer middleware reads the route from the original request, and the server removes the files of its form.
		if inner.Pattern != request.Pattern {
			request.Pattern = inner.Pattern
		}
		if inner.MultipartForm != request.MultipartForm {
			request.MultipartForm = inner.MultipartForm
		}
	}()
	next.ServeHTTP(w, inner)
}
