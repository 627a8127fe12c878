package ratelimit

import (
	"reflect"

	"github.com/go-nearside/nearside/internal/hook"
	"github.com/go-nearside/nearside/internal/limithook"
	"github.com/go-nearside/nearside/internal/transport"
)

// limitHook is embedded in Limiter; see package hook.
type limitHook = hook.Field[limithook.Limiter]

// inside implements limithook.Limiter.
type inside struct{ limiter *Limiter }

func (h inside) SharesCounters(other limithook.Limiter) bool {
	a, b := h.limiter, other.(inside).limiter
	if a == b || a.calls == nil || b.calls == nil {
		return a == b
	}
	client := transport.ClientOf(a.calls.Topology())
	sameClient := reflect.ValueOf(client).Comparable() && client == transport.ClientOf(b.calls.Topology())
	return sameClient && a.prefix == b.prefix && a.options.OnFailure == b.options.OnFailure
}

func (inside) SameCounter(a, b any) bool {
	first, errFirst := a.(Limit).bucket()
	second, errSecond := b.(Limit).bucket()
	valid := errFirst == nil && errSecond == nil
	return valid && first == second && a.(Limit).ShadowMode == b.(Limit).ShadowMode
}
