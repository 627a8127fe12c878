package httplimit

import (
	"cmp"
	"log/slog"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
)

// client returns the identity of a request's sender.
func (o *Options) client(r *http.Request) string {
	if o.Identity != nil {
		if id := o.Identity(r); id != "" {
			return "id:" + id // the prefix keeps identities distinct from addresses
		}
	}
	return o.Address(r)
}

// Address returns the client address that the middleware uses, resolved through trusted proxies and
// without a port, or "unknown". IPv6 addresses are truncated to IPv6Prefix bits because one client
// usually controls the whole prefix. Use it to build a composite identity:
//
//	o.Identity = func(r *http.Request) string { return r.FormValue("user") + " " + o.Address(r) }
//
// Only [New] validates the options. If both are set here, TrustedHops overrides TrustedProxies.
func (o *Options) Address(r *http.Request) string {
	o.warnIfShared(r)
	addr := o.addr(r)
	switch {
	case !addr.IsValid():
		return "unknown" // such as a Unix socket without a proxy: all share a limit
	case addr.Is6():
		network, _ := addr.Prefix(cmp.Or(o.IPv6Prefix, defaultIPv6Prefix))
		return network.String()
	}
	return addr.String()
}

// addr returns the client address, following only trusted proxies.
func (o *Options) addr(r *http.Request) netip.Addr {
	addr := parse(r.RemoteAddr)
	if o.TrustedHops == 0 && len(o.TrustedProxies) == 0 {
		return addr
	}
	hops := o.hops(r)
	trustedHops := o.TrustedHops
	if slices.Contains(singleAddressHeaders, o.proxyHeader()) { // any earlier value came from the client
		hops = hops[max(0, len(hops)-1):]
		trustedHops = min(trustedHops, 1)
	}
	if trustedHops > 0 {
		if trustedHops <= len(hops) {
			if client := parse(hops[len(hops)-trustedHops]); client.IsValid() {
				return client
			}
		}
		return addr
	}
	for i := len(hops) - 1; i >= 0 && o.trusts(addr); i-- {
		before := parse(hops[i])
		if !before.IsValid() {
			break // malformed, so earlier hops cannot be trusted
		}
		addr = before
	}
	return addr
}

// hops returns the addresses in the proxy header, nearest last.
func (o *Options) hops(r *http.Request) []string {
	all := strings.Join(r.Header.Values(o.proxyHeader()), ",")
	if o.proxyHeader() != forwarded {
		return slices.DeleteFunc(strings.Split(all, ","), empty)
	}
	hops := slices.DeleteFunc(splitUnquoted(all, ','), empty)
	for i, hop := range hops { // for="[2001:db8::1]:4711";proto=https
		hops[i] = ""
		for _, pair := range splitUnquoted(hop, ';') {
			if name, value, _ := strings.Cut(strings.TrimSpace(pair), "="); strings.EqualFold(name, "for") {
				hops[i] = strings.Trim(value, `"`)
			}
		}
	}
	return hops
}

// empty reports whether a list element must be ignored (RFC 9110, 5.6.1.2).
func empty(element string) bool { return strings.TrimSpace(element) == "" }

// splitUnquoted splits text at separators outside quotes. It scans from the right, so that an unclosed quote
// from the client cannot hide the elements that trusted proxies appended.
func splitUnquoted(text string, separator byte) (parts []string) {
	end := len(text)
	quoted := false
	for i := len(text) - 1; i >= 0; i-- {
		switch text[i] {
		case '"':
			if escapes := i - len(strings.TrimRight(text[:i], `\`)); escapes%2 == 0 {
				quoted = !quoted
			}
		case separator:
			if !quoted {
				parts = append(parts, text[i+1:end])
				end = i
			}
		}
	}
	parts = append(parts, text[:end])
	slices.Reverse(parts)
	return parts
}

const defaultIPv6Prefix = 64

// singleAddressHeaders are in canonical form.
var singleAddressHeaders = []string{"X-Real-Ip", "X-Client-Ip", "Cf-Connecting-Ip", "True-Client-Ip", "Fastly-Client-Ip", "Fly-Client-Ip", "X-Envoy-External-Address"}

// forwarded is the header of RFC 7239.
const forwarded = "Forwarded"

func (o *Options) proxyHeader() string {
	if o.ProxyHeader == "" {
		return "X-Forwarded-For"
	}
	return http.CanonicalHeaderKey(o.ProxyHeader)
}

// trusts reports whether addr is a trusted proxy. Unix socket peers have no address, and are trusted because
// they are local.
func (o *Options) trusts(addr netip.Addr) bool {
	if !addr.IsValid() {
		return true
	}
	for _, p := range o.TrustedProxies {
		if unmapped(p).Contains(addr) {
			return true
		}
	}
	return false
}

// unmapped converts an IPv4-mapped prefix, such as ::ffff:10.0.0.0/104, to IPv4.
func unmapped(p netip.Prefix) netip.Prefix {
	if p.Addr().Is4In6() && p.Bits() >= 96 {
		return netip.PrefixFrom(p.Addr().Unmap(), p.Bits()-96)
	}
	return p
}

// warnIfShared warns once if a proxy appears to hide its clients, which would then share a quota.
func (o *Options) warnIfShared(r *http.Request) {
	proxied := r.Header.Get("X-Forwarded-For") != "" || r.Header.Get(forwarded) != "" || r.Header.Get(o.proxyHeader()) != ""
	trusted := o.TrustedHops > 0 || len(o.TrustedProxies) > 0 && o.trusts(parse(r.RemoteAddr))
	message := ""
	switch {
	case proxied && !trusted:
		message = "a request came through an untrusted proxy, so all clients behind it share one quota; set Options.TrustedProxies or " +
			"TrustedHops. Ignore this if a client sent the header directly."
	case trusted && r.Header.Get(o.proxyHeader()) == "":
		message = "a trusted proxy did not forward the client address, so all clients behind it share one quota; configure it to send " + o.proxyHeader() +
			". Ignore this for the proxy's own requests, such as health checks."
	}
	if message == "" || !atomic.CompareAndSwapInt32(&o.warned, 0, 1) {
		return
	}
	logger := o.Logger
	if logger == nil {
		logger = slog.Default()
	}
	logger.Warn("nearside: "+message, "proxy", r.RemoteAddr)
}

// parse parses an address with an optional port, and unmaps IPv4-mapped addresses.
func parse(text string) netip.Addr {
	text = strings.TrimSpace(text)
	addr, err := netip.ParseAddr(strings.Trim(text, "[]"))
	if err != nil {
		withPort, err := netip.ParseAddrPort(text)
		if err != nil {
			return netip.Addr{}
		}
		addr = withPort.Addr()
	}
	return addr.Unmap().WithZone("")
}
