package session

import (
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/go-nearside/nearside/cache/internal/mode"
	"github.com/go-nearside/nearside/internal/respond"
)

// Middleware runs each request in a session. Handlers must pass the request's context to the cache,
// and invalidate before they write the response.
func Middleware(next http.Handler) http.Handler { return Options{}.wrap(next) }

// NewMiddleware returns [Middleware] with options for its cookie. An error wraps a *cache.ConfigError.
func NewMiddleware(options Options) (func(http.Handler) http.Handler, error) {
	if err := options.validate(); err != nil {
		return nil, err
	}
	return options.wrap, nil
}

func (o Options) wrap(next http.Handler) http.Handler {
	template := o.cookie()
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx, _ := resume(r.Context(), r.Header.Get(Header))
		out := &response{session: mode.Of(ctx).Session}
		out.Writer = respond.Writer{ResponseWriter: w, Owner: out}
		if !o.NoCookie {
			out.cookie = &template
			out.secure = overTLS(r)
			for _, cookie := range r.CookiesNamed(template.Name) { // there are several after a change of the domain or path
				resume(ctx, cookie.Value)
			}
		}
		out.sent = out.session.Until()
		defer out.addToken()
		respond.ServeWith(ctx, next, out, r)
	})
}

// overTLS reports whether the client uses TLS. The header can be forged, but only to the detriment of its sender.
func overTLS(r *http.Request) bool {
	first, _, _ := strings.Cut(r.Header.Get("X-Forwarded-Proto"), ",")
	return r.TLS != nil || strings.EqualFold(strings.TrimSpace(first), "https")
}

// response adds a new token before the header is sent.
type response struct {
	respond.Writer
	session *mode.Session
	sent    int64        // the deadline that the client already has
	cookie  *http.Cookie // a shared template; nil if there is none
	secure  bool
}

func (w *response) BeforeSend() { w.addToken() }

func (w *response) addToken() {
	until := w.session.Until()
	if until <= w.sent {
		return
	}
	w.sent = until
	token := strconv.FormatInt(until, 10)
	w.Header().Set(Header, token)
	if w.cookie != nil {
		cookie := *w.cookie
		cookie.Value = token
		cookie.MaxAge = int(time.Until(time.UnixMilli(until)).Seconds()) + 1
		cookie.Secure = cookie.Secure || w.secure
		http.SetCookie(w, &cookie)
	}
}

func (w *response) WriteHeader(status int) {
	w.addToken()
	w.ResponseWriter.WriteHeader(status)
}

func (w *response) Write(data []byte) (int, error) {
	w.addToken()
	return w.ResponseWriter.Write(data)
}
