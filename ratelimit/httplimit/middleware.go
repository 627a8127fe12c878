package httplimit

import (
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/netip"
	"slices"
	"strings"

	"github.com/go-nearside/nearside/internal/errlist"
	"github.com/go-nearside/nearside/internal/option"
	"github.com/go-nearside/nearside/ratelimit"
)

// Options configures the middleware.
type Options struct {
	// Limits lists the limits, which all apply to each client. Required.
	Limits []ratelimit.Limit

	// LimitsFor returns the limits for a request, such as those of the client's plan. An empty result
	// selects Limits.
	//
	// Default: Limits.
	LimitsFor func(*http.Request) []ratelimit.Limit `json:"-" yaml:"-"`

	// Identity identifies the client; an empty result selects the address. It must use authenticated data,
	// because a client that chooses its identity can get unlimited quotas. The limiter receives it with the prefix "id:".
	//
	// Default: the address.
	Identity func(*http.Request) string `json:"-" yaml:"-"`

	// TrustedProxies lists the networks of your proxies. The client is the rightmost address in
	// ProxyHeader outside these networks. Unix socket peers are trusted.
	//
	// Default: none.
	TrustedProxies []netip.Prefix

	// TrustedHops is the number of proxies in front of the service. Use it instead of TrustedProxies if
	// their addresses are unknown.
	//
	// Default: 0.
	TrustedHops int

	// ProxyHeader is the header in which your proxies report the client. It is X-Forwarded-For, Forwarded
	// (RFC 7239), or one with a single address that the proxy overwrites: X-Real-IP, X-Client-IP,
	// CF-Connecting-IP, True-Client-IP, Fastly-Client-IP, Fly-Client-IP or X-Envoy-External-Address.
	// Only this header is read, because a client can forge the others.
	//
	// Default: X-Forwarded-For.
	ProxyHeader string

	// IPv6Prefix is the length of the IPv6 prefix that counts as one client.
	//
	// Default: 64. Range: 1 to 128.
	IPv6Prefix int

	// Refused writes the status and body for a rejected request. The RateLimit and Retry-After headers
	// are already set, unless the cost exceeds a limit's capacity; Result.Err then wraps
	// [ratelimit.ErrNeverFits].
	//
	// Default: 429 or 503, with a body that names the limits.
	Refused func(http.ResponseWriter, *http.Request, ratelimit.Result) `json:"-" yaml:"-"`

	// Cost returns the cost of a request. Zero or less is free.
	//
	// Default: 1.
	Cost func(*http.Request) int64 `json:"-" yaml:"-"`

	// Skip exempts a request from the limits.
	//
	// Default: none.
	Skip func(*http.Request) bool `json:"-" yaml:"-"`

	// Logger reports invalid limits from LimitsFor, which cause a 500 response. It also warns once if
	// clients behind a proxy appear to share a quota.
	//
	// Default: slog.Default().
	Logger *slog.Logger

	// ShadowRefused is called before the handler for each request that a shadow limit would have rejected,
	// for example to log the client. See [ratelimit.Limit.Shadow].
	//
	// Default: such requests are only counted.
	ShadowRefused func(*http.Request, ratelimit.Result) `json:"-" yaml:"-"`

	warned int32 // atomic; 1 after the warning about a shared quota
}

// New returns a middleware that rate-limits requests. If a request passes through several, such as one for the router
// and one for its route, a limit that they have in common is charged once.
func New(limiter *ratelimit.Limiter, o Options) (func(http.Handler) http.Handler, error) {
	o.Limits = slices.Clone(o.Limits)
	o.TrustedProxies = slices.Clone(o.TrustedProxies)
	var err error
	switch {
	case limiter == nil:
		err = option.Refuse("the limiter", "nil", "must be a limiter returned by ratelimit.New")
	case len(o.Limits) == 0:
		err = option.Refuse("Options.Limits", "empty", "at least one limit is required")
	case o.TrustedHops < 0 || o.TrustedHops > 0 && len(o.TrustedProxies) > 0:
		err = option.Refuse("Options.TrustedHops", o.TrustedHops, "must not be negative, and must be 0 if TrustedProxies is set")
	}
	if len(o.Limits) > 0 {
		err = errlist.Join(err, ratelimit.CheckLimits(o.Limits...))
	}
	switch header := o.proxyHeader(); {
	case header == "X-Forwarded-For", header == forwarded:
	case !slices.Contains(singleAddressHeaders, header):
		err = errlist.Join(err, option.Refuse("Options.ProxyHeader", o.ProxyHeader, "must be one of X-Forwarded-For, Forwarded, "+strings.Join(singleAddressHeaders, ", ")))
	case o.TrustedHops == 0 && len(o.TrustedProxies) == 0:
		err = errlist.Join(err, option.Refuse("Options.ProxyHeader", o.ProxyHeader, "requires TrustedProxies or TrustedHops"))
	}
	err = errlist.Join(err, option.Count("Options.IPv6Prefix", &o.IPv6Prefix, defaultIPv6Prefix, 128))
	for _, p := range o.TrustedProxies {
		if !p.IsValid() {
			err = errlist.Join(err, option.Refuse("a prefix of Options.TrustedProxies", p, "must be a network such as 10.0.0.0/8"))
		}
	}
	if err != nil {
		return nil, fmt.Errorf("httplimit: %w", err)
	}
	if o.Logger == nil {
		o.Logger = slog.Default()
	}
	return func(next http.Handler) http.Handler { return &handler{&o, limiter, next} }, nil
}

type handler struct {
	options *Options
	limiter *ratelimit.Limiter
	next    http.Handler
}

func (h *handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	o := h.options
	cost := int64(1)
	if o.Cost != nil {
		cost = o.Cost(r)
	}
	if cost < 1 || o.Skip != nil && o.Skip(r) {
		h.next.ServeHTTP(w, r)
		return
	}
	limits := o.Limits
	if o.LimitsFor != nil {
		if own := o.LimitsFor(r); len(own) > 0 {
			limits = own
		}
	}
	decision, paid, err := h.charge(r.Context(), o.client(r), cost, limits)
	var names []string
	if err == nil {
		names = paid.report(w.Header(), decision)
	}
	switch {
	case errors.Is(err, ratelimit.ErrNeverFits) && o.Refused != nil:
		o.Refused(w, r, ratelimit.Result{Err: err})
	case errors.Is(err, ratelimit.ErrNeverFits):
		writeProblem(w, http.StatusTooManyRequests, quotaExceeded, "The request cost exceeds the quota", nil)
	case err != nil && r.Context().Err() != nil: // the client disconnected
		writeProblem(w, http.StatusServiceUnavailable, reducedCapacity, "The request was canceled", nil)
	case err != nil:
		o.Logger.Error("nearside: request rejected because the rate limit check failed", "error", err)
		writeProblem(w, http.StatusInternalServerError, "about:blank", "Internal Server Error", nil)
	case decision.Allowed:
		if len(decision.ShadowRefused) > 0 && o.ShadowRefused != nil {
			o.ShadowRefused(r, decision)
		}
		paid.serve(h.next, w, r)
	case o.Refused != nil:
		o.Refused(w, r, decision)
	default:
		refuse(w, decision, names)
	}
}
