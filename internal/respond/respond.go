// Package respond helps middleware that must act before a response reaches the client.
package respond

import (
	"bufio"
	"context"
	"net"
	"net/http"
	"strings"
)

// ServeWith calls a handler with another context, which takes a copy of the request. It copies back what package http sets
// there: outer middleware reads the route, and the server removes the temporary files of a form.
func ServeWith(ctx context.Context, next http.Handler, w http.ResponseWriter, r *http.Request) {
	inner := r.WithContext(ctx)
	defer func() {
		r.MultipartForm = inner.MultipartForm
		if r.Form == nil && inner.Form != nil {
			r.Form = inner.Form
			r.PostForm = inner.PostForm
		}
		if r.Pattern != inner.Pattern {
			copyRoute(r, inner)
		}
	}()
	next.ServeHTTP(w, inner)
}

// copyRoute copies the pattern that an http.ServeMux has matched, and the values of its wildcards.
func copyRoute(to, from *http.Request) {
	to.Pattern = from.Pattern
	for segment := range strings.SplitSeq(from.Pattern, "/") {
		if strings.HasPrefix(segment, "{") && segment != "{$}" {
			name := strings.Trim(segment, "{.}")
			to.SetPathValue(name, from.PathValue(name))
		}
	}
}

// Writer implements the optional methods of an http.ResponseWriter. Embed it, and override Write and WriteHeader as needed.
type Writer struct {
	http.ResponseWriter
	Owner interface {
		// BeforeSend is called before each Flush and Hijack.
		BeforeSend()
	}
}

// FlushError is for http.ResponseController.
func (w *Writer) FlushError() error {
	w.Owner.BeforeSend()
	return http.NewResponseController(w.ResponseWriter).Flush()
}

// Unwrap is for http.ResponseController.
func (w *Writer) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// The remaining methods are for frameworks that use type assertions instead of http.ResponseController.

// Flush implements http.Flusher.
func (w *Writer) Flush() { _ = w.FlushError() }

// Hijack implements http.Hijacker.
func (w *Writer) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	w.Owner.BeforeSend()
	return http.NewResponseController(w.ResponseWriter).Hijack()
}

// CloseNotify implements http.CloseNotifier.
func (w *Writer) CloseNotify() <-chan bool {
	if notifier, ok := w.ResponseWriter.(interface{ CloseNotify() <-chan bool }); ok {
		return notifier.CloseNotify()
	}
	return nil
}
