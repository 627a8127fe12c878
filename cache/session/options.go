package session

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/go-nearside/nearside/internal/option"
)

// Options configure the session cookie. The zero value selects the defaults. The cookie is always HttpOnly.
type Options struct {
	// CookieName is the name of the cookie.
	//
	// Default: "nearside_session".
	CookieName string

	// Domain shares the cookie with all subdomains of a domain, such as "example.com".
	//
	// Default: only the host that set the cookie.
	Domain string

	// Path limits the cookie to a path and those below it.
	//
	// Default: "/".
	Path string

	// Secure sets the Secure attribute on every cookie.
	//
	// Default: only for requests over TLS, or with the header "X-Forwarded-Proto: https".
	Secure bool

	// SameSite is the SameSite attribute. http.SameSiteNoneMode requires Secure.
	//
	// Default: http.SameSiteLaxMode.
	SameSite http.SameSite

	// Partitioned sets the Partitioned attribute, for a site that is embedded in others. It requires Secure.
	Partitioned bool

	// NoCookie sends and accepts tokens only in the header.
	NoCookie bool
}

// cookie returns the cookie without its value and age.
func (o Options) cookie() http.Cookie {
	return http.Cookie{
		Name: cmp.Or(o.CookieName, Cookie), Domain: o.Domain, Path: cmp.Or(o.Path, "/"),
		HttpOnly: true, Secure: o.Secure, SameSite: cmp.Or(o.SameSite, http.SameSiteLaxMode), Partitioned: o.Partitioned,
	}
}

// validate rejects the cookies that net/http or a browser would drop without an error.
func (o Options) validate() error {
	var errs []error
	require := func(ok bool, field string, value any, remedy string) {
		if !ok {
			errs = append(errs, option.Refuse("Options."+field, value, remedy))
		}
	}
	c := o.cookie()
	name := option.Quote(c.Name)
	lowerName := strings.ToLower(c.Name)
	host := strings.HasPrefix(lowerName, "__host-")
	require((&http.Cookie{Name: c.Name}).Valid() == nil, "CookieName", name, "must be a valid cookie name")
	require(c.Secure || !host && !strings.HasPrefix(lowerName, "__secure-"), "CookieName", name, "this prefix requires Options.Secure")
	require(!host || c.Domain == "" && c.Path == "/", "CookieName", name, `this prefix requires the path "/" and no domain`)
	require((&http.Cookie{Name: Cookie, Domain: c.Domain}).Valid() == nil, "Domain", option.Quote(c.Domain), "must be a domain name, without a scheme or port")
	require(c.Path[0] == '/' && (&http.Cookie{Name: Cookie, Path: c.Path}).Valid() == nil, "Path", option.Quote(c.Path), "must be a URL path that starts with a slash")
	require(c.SameSite >= http.SameSiteDefaultMode && c.SameSite <= http.SameSiteNoneMode, "SameSite", int(c.SameSite), "must be a constant of net/http")
	require(c.Secure || c.SameSite != http.SameSiteNoneMode, "SameSite", "http.SameSiteNoneMode", "requires Options.Secure")
	require(c.Secure || !c.Partitioned, "Partitioned", true, "requires Options.Secure")
	require(!o.NoCookie || o == Options{NoCookie: true}, "NoCookie", true, "excludes the other options")
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("session: %w", err)
	}
	return nil
}
