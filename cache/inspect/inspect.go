// Package inspect serves a debug page for the caches of one process.
//
//	mux.Handle("/debug/nearside", inspect.Handler(client, inspect.Options{Drop: true}))
//
// Browsers receive HTML, and other clients JSON:
//
//	curl localhost:6060/debug/nearside                                      # findings and statistics
//	curl 'localhost:6060/debug/nearside?cache=user&key=42'                  # a key's state in each tier
//	curl -d drop=key -d cache=user -d key=42 localhost:6060/debug/nearside  # invalidate a key,
//	curl -d drop=cache -d cache=user localhost:6060/debug/nearside          # a cache,
//	curl -d drop=tag -d tag=category:7 localhost:6060/debug/nearside        # a tag
//	curl -d drop=everything localhost:6060/debug/nearside                   # or all but authoritative caches
//
// The handler has no authentication, so protect it as you would pprof. GET requests change nothing except
// the test entry of [cache.Client.Check]. Invalidation requires Options.Drop and rejects cross-origin
// requests.
package inspect

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/internal/keys"
	"github.com/go-nearside/nearside/internal/errlist"
)

// Options enables sensitive features. The zero value is read-only and hides cached values.
type Options struct {
	// Values shows cached values as JSON. Default: false.
	Values bool

	// Drop allows invalidations through the page. Default: false.
	Drop bool
}

// checkTimeout bounds the health checks of one request.
const checkTimeout = 3 * time.Second

// Handler returns the debug page for a client. It can be mounted at any path.
func Handler(client *cache.Client, options Options) http.Handler {
	h := &handler{client: client, options: options, sameSite: http.NewCrossOriginProtection()}
	return http.HandlerFunc(h.serve)
}

type handler struct {
	client   *cache.Client
	options  Options
	sameSite *http.CrossOriginProtection
}

// httpError is an error with an HTTP status.
type httpError struct {
	status int
	text   string
}

func (p *httpError) Error() string { return p.text }

func (h *handler) serve(w http.ResponseWriter, r *http.Request) {
	header := w.Header()
	header.Set("Cache-Control", "no-store")
	header.Set("X-Content-Type-Options", "nosniff")
	header.Set("Vary", "Accept")
	wantsHTML := strings.Contains(r.Header.Get("Accept"), "text/html")
	var shown any
	var err error
	switch r.Method {
	case http.MethodGet, http.MethodHead:
		shown, err = h.show(r)
	case http.MethodPost:
		shown, err = h.drop(r)
	default:
		header.Set("Allow", "GET, HEAD, POST")
		err = &httpError{http.StatusMethodNotAllowed, "use GET to inspect and POST to invalidate"}
	}
	status := http.StatusOK
	if err != nil {
		status = http.StatusBadGateway // Redis did not confirm the invalidation
		var p *httpError
		switch {
		case errors.As(err, &p):
			status = p.status
		case errors.Is(err, cache.ErrBadKey):
			status = http.StatusBadRequest
		}
		text := err.Error()
		if errors.Is(err, cache.ErrUnconfirmed) {
			text += "; it will be retried in the background"
		}
		shown = failure{Error: text}
	}
	if wantsHTML {
		writePage(w, status, h.options, shown)
		return
	}
	header.Set("Content-Type", "application/json; charset=utf-8")
	w.WriteHeader(status)
	out := json.NewEncoder(w)
	out.SetIndent("", "  ")
	_ = out.Encode(shown) // the client may have disconnected
}

// show handles a GET request for the overview, a cache or a key.
func (h *handler) show(r *http.Request) (any, error) {
	query := r.URL.Query()
	if err := unescapeFields(query); err != nil {
		return nil, err
	}
	name := query.Get("cache")
	key := query.Get("key")
	if name == "" {
		return h.overview(r.Context()), nil
	}
	c, err := h.cache(name)
	if err != nil {
		return nil, err
	}
	if key == "" {
		return cacheView{cacheRow: rowOf(c), Policy: formatFields(c.Policy()), Stats: c.Stats()}, nil
	}
	return h.key(r.Context(), c, key)
}

// maxFormBytes allows for a key that is percent-encoded twice.
const maxFormBytes = 5*cache.MaxKeyBytes + 64<<10

// unescapeFields percent-decodes the fields that the "escaped" parameter names. The page encodes them
// because browsers rewrite newlines, NUL and invalid UTF-8 in form values.
func unescapeFields(form url.Values) (err error) {
	for _, field := range []string{"cache", "key", "tag"} {
		if !slices.Contains(form["escaped"], field) {
			continue
		}
		for i, value := range form[field] {
			form[field][i], err = url.PathUnescape(value)
			if err != nil {
				return &httpError{http.StatusBadRequest, field + ": " + err.Error()}
			}
		}
	}
	return nil
}

// process identifies the instance, because a load balancer may send each request to a different one.
var process = sync.OnceValue(func() string {
	host, _ := os.Hostname()
	return fmt.Sprintf("%s, pid %d", cmp.Or(host, "unknown host"), os.Getpid())
})

// cache returns the cache with the given name.
func (h *handler) cache(name string) (cache.Untyped, error) {
	all := h.client.Caches()
	names := make([]string, len(all))
	for i, c := range all {
		names[i] = c.Name()
		if names[i] == name {
			return c, nil
		}
	}
	return nil, &httpError{http.StatusNotFound, fmt.Sprintf("unknown cache %.200q; this process has %q", name, names)}
}

// drop handles a POST request.
func (h *handler) drop(r *http.Request) (any, error) {
	if !h.options.Drop {
		return nil, &httpError{http.StatusForbidden, "this page is read-only; set inspect.Options.Drop to allow invalidation"}
	}
	if err := h.sameSite.Check(r); err != nil {
		return nil, &httpError{http.StatusForbidden, "cross-origin request rejected"}
	}
	r.Body = http.MaxBytesReader(nil, r.Body, maxFormBytes)
	if err := r.ParseForm(); err != nil {
		return nil, &httpError{http.StatusBadRequest, "invalid form: " + err.Error()}
	}
	if err := unescapeFields(r.PostForm); err != nil {
		return nil, err
	}
	ctx := context.WithoutCancel(r.Context()) // finish even if the client disconnects
	name := r.PostForm.Get("cache")
	key := r.PostForm.Get("key")
	switch what := r.PostForm.Get("drop"); what {
	case "key":
		if key == "" {
			return nil, &httpError{http.StatusBadRequest, "key is required"}
		}
		c, err := h.cache(name)
		if err != nil {
			return nil, err
		}
		shown := key
		if c.Policy().HashKeys {
			shown = keys.DigestIn(c.Look(ctx, key).RedisKey)
		}
		return dropped{Dropped: "the key " + shownKey(shown) + " of " + name, Cache: name, Key: shown}, c.InvalidateText(ctx, key)
	case "cache":
		if key != "" {
			return nil, &httpError{http.StatusBadRequest, "drop=cache invalidates all keys and takes no key; use drop=key for a single key"}
		}
		c, err := h.cache(name)
		if err != nil {
			return nil, err
		}
		return dropped{Dropped: "all keys of " + name, Cache: name}, c.InvalidateAll(ctx)
	case "tag":
		tags := r.PostForm["tag"]
		if len(tags) == 0 || slices.Contains(tags, "") {
			return nil, &httpError{http.StatusBadRequest, "tag is required"}
		}
		return dropped{Dropped: "all entries with the tag " + shownKey(strings.Join(tags, ", "))}, h.client.InvalidateTags(ctx, tags...)
	case "everything":
		var errs []error
		var names []string
		for _, c := range h.client.Caches() {
			if !c.Policy().Authoritative { // that would end every session and undo every revocation
				names = append(names, c.Name())
				errs = append(errs, c.InvalidateAll(ctx))
			}
		}
		return dropped{Dropped: "all keys of " + cmp.Or(strings.Join(names, ", "), "no cache")}, errlist.Join(errs...)
	default:
		return nil, &httpError{http.StatusBadRequest, fmt.Sprintf("drop is %.100q: must be key, cache, tag or everything", what)}
	}
}
