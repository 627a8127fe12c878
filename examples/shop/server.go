package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"log/slog"
	"mime"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/go-nearside/nearside/cache"
)

const (
	maxBody  = 4 << 10
	maxBatch = 100
	maxName  = 200
)

// server is the HTTP side of the catalog.
//
// It caches rows by ID and never responses, so nothing from one request (a header, cookie or user) can leak
// into another. A per-user row would have the user in its key.
type server struct {
	products *catalog
	log      *slog.Logger
	mux      *http.ServeMux
}

func newServer(products *catalog, health *health, log *slog.Logger) *server {
	s := &server{products: products, log: log, mux: http.NewServeMux()}
	s.mux.HandleFunc("GET /products/{id}", s.getProduct)
	s.mux.HandleFunc("GET /products", s.getProducts)
	s.mux.HandleFunc("PUT /products/{id}", s.putProduct)
	s.mux.Handle("GET /healthz", health)
	return s
}

// ServeHTTP serves a request and logs it.
func (s *server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	began := time.Now()
	// Responses are uncacheable by default, which covers errors and writes.
	w.Header().Set("Cache-Control", "no-store")
	status := &statusWriter{ResponseWriter: w, status: http.StatusOK}
	s.mux.ServeHTTP(status, r)
	s.log.Info("request", "method", r.Method, "path", r.URL.Path, "status", status.status, "ms", float64(time.Since(began).Microseconds())/1000)
}

// statusWriter remembers the status for the log.
type statusWriter struct {
	http.ResponseWriter
	status int
}

func (w *statusWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func (w *statusWriter) WriteHeader(status int) {
	w.status = status
	w.ResponseWriter.WriteHeader(status)
}

func (s *server) getProduct(w http.ResponseWriter, r *http.Request) {
	id, err := parseID(r.PathValue("id"))
	if err != nil {
		writeError(w, http.StatusBadRequest, err.Error())
		return
	}
	p, err := s.products.get(r.Context(), id)
	switch {
	case errors.Is(err, cache.ErrNotFound):
		writeError(w, http.StatusNotFound, fmt.Sprintf("there is no product %d", id))
	case err != nil:
		s.unavailable(w, r, err)
	default:
		tag := tagOf(p)
		mayCache(w, r, tag)
		if hasTag(r.Header.Values("If-None-Match"), tag) {
			w.WriteHeader(http.StatusNotModified)
			return
		}
		writeJSON(w, http.StatusOK, p)
	}
}

// batch is the response for several IDs: found, missing and currently unavailable.
type batch struct {
	Products    []Product `json:"products"`
	Missing     []int64   `json:"missing"`
	Unavailable []int64   `json:"unavailable"`
}

func (s *server) getProducts(w http.ResponseWriter, r *http.Request) {
	if category := r.URL.Query().Get("category"); category != "" {
		s.getCategory(w, r, category)
		return
	}
	ids, err := parseIDs(r.URL.Query().Get("ids"))
	if err != nil {
		writeError(w, http.StatusBadRequest, err.Error())
		return
	}
	found, err := s.products.find(r.Context(), ids)
	var failed *cache.KeyErrors[int64]
	if err != nil && (!errors.As(err, &failed) || len(found) == 0) {
		s.unavailable(w, r, err)
		return
	}
	answer := batch{Products: []Product{}, Missing: []int64{}, Unavailable: []int64{}}
	for _, id := range ids {
		p, ok := found[id]
		switch {
		case ok:
			answer.Products = append(answer.Products, p)
		case failed != nil && failed.ByKey[id] != nil:
			answer.Unavailable = append(answer.Unavailable, id)
		default:
			answer.Missing = append(answer.Missing, id)
		}
	}
	if failed != nil {
		s.log.Warn("some products are not available", "error", err)
	}
	writeJSON(w, http.StatusOK, answer)
}

func (s *server) getCategory(w http.ResponseWriter, r *http.Request, category string) {
	if len(category) > maxName {
		writeError(w, http.StatusBadRequest, fmt.Sprintf("category must have at most %d bytes", maxName))
		return
	}
	number, err := strconv.ParseUint(cmp.Or(r.URL.Query().Get("page"), "1"), 10, 16)
	if err != nil || number == 0 {
		writeError(w, http.StatusBadRequest, "page must be between 1 and 65535")
		return
	}
	found, err := s.products.list(r.Context(), page{category, int(number)})
	if err != nil {
		s.unavailable(w, r, err)
		return
	}
	writeJSON(w, http.StatusOK, batch{Products: append([]Product{}, found...), Missing: []int64{}, Unavailable: []int64{}})
}

func (s *server) putProduct(w http.ResponseWriter, r *http.Request) {
	id, err := parseID(r.PathValue("id"))
	if err != nil {
		writeError(w, http.StatusBadRequest, err.Error())
		return
	}
	p, status, err := readProduct(w, r)
	if err != nil {
		writeError(w, status, err.Error())
		return
	}
	p.ID = id
	written, late, err := s.products.put(r.Context(), p)
	if late != nil {
		s.log.Warn("other instances may serve the old row until it expires", "id", id, "error", late)
	}
	if err != nil {
		s.unavailable(w, r, err)
		return
	}
	writeJSON(w, http.StatusOK, written)
}

// readProduct reads the body of a PUT.
func readProduct(w http.ResponseWriter, r *http.Request) (p Product, status int, err error) {
	if kind, _, err := mime.ParseMediaType(r.Header.Get("Content-Type")); err != nil || kind != "application/json" {
		return p, http.StatusUnsupportedMediaType, errors.New("the Content-Type must be application/json")
	}
	var body struct {
		Name  *string `json:"name"`
		Cents *int64  `json:"cents"`

		Category string `json:"category"`
	}
	decoder := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxBody))
	decoder.DisallowUnknownFields()
	err = decoder.Decode(&body)
	if err == nil && decoder.Decode(&struct{}{}) != io.EOF {
		err = errors.New("unexpected data after the object")
	}
	var large *http.MaxBytesError
	switch {
	case errors.As(err, &large):
		return p, http.StatusRequestEntityTooLarge, fmt.Errorf("the body has more than %d bytes", maxBody)
	case err != nil:
		return p, http.StatusBadRequest, fmt.Errorf("the body is not a product: %w", err)
	case body.Name == nil || *body.Name == "" || len(*body.Name) > maxName || strings.ContainsRune(*body.Name, 0):
		return p, http.StatusBadRequest, fmt.Errorf("name must have 1 to %d bytes and no NUL", maxName)
	case len(body.Category) > maxName || strings.ContainsRune(body.Category, 0):
		return p, http.StatusBadRequest, fmt.Errorf("category must have at most %d bytes and no NUL", maxName)
	case body.Cents == nil || *body.Cents < 0:
		return p, http.StatusBadRequest, errors.New("cents must be a non-negative number")
	}
	return Product{Name: *body.Name, Cents: *body.Cents, Category: body.Category}, 0, nil
}

func parseID(text string) (int64, error) {
	id, err := strconv.ParseInt(text, 10, 64)
	if err != nil || id < 1 || strconv.FormatInt(id, 10) != text {
		return 0, fmt.Errorf("%.30q is not an id: must be a positive integer", text)
	}
	return id, nil
}

func parseIDs(text string) ([]int64, error) {
	if text == "" {
		return nil, errors.New("ids is missing: ids=1,2,3")
	}
	if n := strings.Count(text, ",") + 1; n > maxBatch {
		return nil, fmt.Errorf("%d ids: at most %d per request", n, maxBatch)
	}
	var ids []int64
	seen := map[int64]bool{}
	for part := range strings.SplitSeq(text, ",") {
		id, err := parseID(part)
		if err != nil {
			return nil, err
		}
		if !seen[id] {
			seen[id] = true
			ids = append(ids, id)
		}
	}
	return ids, nil
}

// mayCache lets browsers and proxies store a response, provided that they revalidate it. Responses to
// requests with credentials are private.
func mayCache(w http.ResponseWriter, r *http.Request, tag string) {
	scope := "public"
	if r.Header.Get("Authorization") != "" || r.Header.Get("Cookie") != "" {
		scope = "private"
	}
	w.Header().Set("Cache-Control", scope+", no-cache")
	w.Header().Add("Vary", "Authorization, Cookie")
	w.Header().Set("ETag", tag)
}

// tagOf returns an ETag of the content. The version is not enough, because a restored database reuses
// versions.
func tagOf(p Product) string {
	h := fnv.New64a()
	fmt.Fprintf(h, "%d %d %d %q %q", p.ID, p.Version, p.Cents, p.Name, p.Category)
	return fmt.Sprintf(`"%x"`, h.Sum64())
}

// hasTag reports whether an If-None-Match names a tag (RFC 9110, 13.1.2: by weak comparison).
func hasTag(headers []string, tag string) bool {
	for _, header := range headers {
		for part := range strings.SplitSeq(header, ",") {
			if part = strings.TrimSpace(part); part == "*" || strings.TrimPrefix(part, "W/") == tag {
				return true
			}
		}
	}
	return false
}

// unavailable responds with 503 when an uncached row cannot be loaded because the database is down, slow or
// overloaded (cache.ErrOverloaded). It also does so for a canceled request, since a client that has closed
// only its sending side is still reading.
func (s *server) unavailable(w http.ResponseWriter, r *http.Request, err error) {
	s.log.Error("no answer", "path", r.URL.Path, "error", err)
	w.Header().Set("Retry-After", "1")
	writeError(w, http.StatusServiceUnavailable, "temporarily unavailable; retry later")
}

func writeError(w http.ResponseWriter, status int, text string) {
	writeJSON(w, status, map[string]string{"error": text})
}

func writeJSON(w http.ResponseWriter, status int, v any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(v) // fails only if the client has disconnected
}
