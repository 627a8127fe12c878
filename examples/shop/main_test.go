package main

import (
	"bytes"
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/pgtest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

func TestMain(m *testing.M) {
	if os.Getenv(childVariable) != "" {
		main()
		return
	}
	redistest.Run(m, goleak.IgnoreTopFunction("net/http.(*persistConn).readLoop"), goleak.IgnoreTopFunction("net/http.(*persistConn).writeLoop"))
}

// shop is one running instance.
type shop struct {
	url    string
	inside string        // the address for operators
	joined func() uint64 // counts the callers that joined another's load
	stop   func() error  // shuts it down and waits; idempotent
	client *http.Client

	products cache.Untyped
}

func start(t *testing.T, redisURL, databaseURL string) *shop {
	t.Helper()
	return startLimited(t, redisURL, databaseURL, 0)
}

// startLimited starts a shop with a per-client limit in requests per second.
func startLimited(t *testing.T, redisURL, databaseURL string, rate int64) *shop {
	t.Helper()
	return startConfigured(t, config{rate: rate, redisURL: redisURL, databaseURL: databaseURL})
}

func startConfigured(t *testing.T, config config) *shop {
	t.Helper()
	config.addr, config.operators, config.log = "127.0.0.1:0", "127.0.0.1:0", slog.New(slog.NewTextHandler(t.Output(), nil))
	ctx, cancel := context.WithCancel(context.Background())
	addr, ended := make(chan net.Addr, 1), make(chan error, 1)
	s := &shop{client: &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 16}, Timeout: 20 * time.Second}}
	go func() {
		ended <- run(ctx, config, func(a, inside net.Addr, c *catalog) {
			s.inside, s.products = inside.String(), c.cache
			s.joined = func() uint64 { return c.cache.Stats().Joined }
			addr <- a
		})
	}()
	var result error
	done := false
	s.stop = func() error {
		if !done {
			cancel()
			result, done = <-ended, true
			s.client.CloseIdleConnections()
		}
		return result
	}
	t.Cleanup(func() {
		if err := s.stop(); err != nil {
			t.Errorf("the shop ended with %v", err)
		}
	})
	select {
	case a := <-addr:
		s.url = "http://" + a.String()
	case err := <-ended:
		done = true
		t.Fatalf("the shop did not start: %v", err)
	}
	return s
}

// answer is a fully read HTTP response.
type answer struct {
	status int
	header http.Header
	body   string
}

func (s *shop) do(ctx context.Context, method, path, body string, header ...string) (answer, error) {
	r, err := http.NewRequestWithContext(ctx, method, s.url+path, strings.NewReader(body))
	if err != nil {
		return answer{}, err
	}
	if method == http.MethodPut {
		r.Header.Set("Content-Type", "application/json")
	}
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	response, err := s.client.Do(r)
	if err != nil {
		return answer{}, err
	}
	defer response.Body.Close()
	raw, err := io.ReadAll(response.Body)
	return answer{response.StatusCode, response.Header, string(bytes.TrimSpace(raw))}, err
}

func (s *shop) must(t *testing.T, method, path, body string, header ...string) answer {
	t.Helper()
	a, err := s.do(t.Context(), method, path, body, header...)
	if err != nil {
		t.Errorf("%s %s: %v", method, path, err) // Errorf, because this also runs in goroutines
	}
	return a
}

// get returns a product.
func (s *shop) get(t *testing.T, id int64) (p Product, status int) {
	t.Helper()
	a := s.must(t, "GET", fmt.Sprintf("/products/%d", id), "")
	if a.status == http.StatusOK {
		if err := json.Unmarshal([]byte(a.body), &p); err != nil {
			t.Errorf("%q: %v", a.body, err)
		}
	}
	return p, a.status
}

// awaitBus waits for the state of the instance's bus. Connecting discards earlier local entries.
func (s *shop) awaitBus(t *testing.T, live bool) {
	t.Helper()
	redistest.Eventually(t, fmt.Sprintf("the bus is live: %v", live), func() bool {
		var report healthReport
		err := json.Unmarshal([]byte(s.must(t, "GET", "/healthz", "").body), &report)
		return err == nil && report.Bus.Live == live
	})
}

// put writes a product and returns it.
func (s *shop) put(t *testing.T, id, cents int64) (p Product) {
	t.Helper()
	a := s.must(t, "PUT", fmt.Sprintf("/products/%d", id), fmt.Sprintf(`{"name":"product %d","cents":%d,"category":%q}`, id, cents, []string{"tools", "toys"}[id%2]))
	if err := json.Unmarshal([]byte(a.body), &p); err != nil || a.status != http.StatusOK {
		t.Errorf("PUT: %d %s, %v", a.status, a.body, err)
	}
	return p
}

// servers are a redis-server and a PostgreSQL with some products.
type servers struct {
	redis    *redistest.Server
	postgres *pgtest.Server
	db       *sql.DB
}

func realServers(t *testing.T) *servers {
	t.Helper()
	s := &servers{redis: redistest.Start(t), postgres: pgtest.Start(t, "wal_level=logical", "max_slot_wal_keep_size=1GB")}
	var err error
	if s.db, err = sql.Open("pgx", s.postgres.URL); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.db.Close() })
	if _, err := s.db.Exec(schema + `; INSERT INTO product SELECT n, 'product ' || n, 100 * n, 1, CASE n % 2 WHEN 0 THEN 'tools' ELSE 'toys' END FROM generate_series(1, 20) AS n`); err != nil {
		t.Fatal(err)
	}
	return s
}

func (s *servers) start(t *testing.T) *shop {
	return start(t, "redis://"+s.redis.Addr(), s.postgres.URL)
}

// startFed starts a shop with the feed enabled.
func (s *servers) startFed(t *testing.T) *shop {
	return startConfigured(t, config{redisURL: "redis://" + s.redis.Addr(), databaseURL: s.postgres.URL, feed: true})
}

func TestHTTP_ServesRoutes(t *testing.T) {
	t.Run("embedded", func(t *testing.T) { routes(t, start(t, "", "")) })
	t.Run("servers", func(t *testing.T) { routes(t, realServers(t).start(t)) })
}

func routes(t *testing.T, s *shop) {
	first := s.must(t, "GET", "/products/3", "")
	if first.status != 200 || first.body != `{"id":3,"name":"product 3","cents":300,"version":1,"category":"toys"}` {
		t.Errorf("GET: %d %s", first.status, first.body)
	}
	tag := first.header.Get("ETag")
	if again := s.must(t, "GET", "/products/3", "", "If-None-Match", `"x", W/`+tag); again.status != 304 || again.body != "" || again.header.Get("ETag") != tag {
		t.Errorf("with its tag: %d %q %v", again.status, again.body, again.header)
	}
	if head := s.must(t, "HEAD", "/products/3", ""); head.status != 200 || head.body != "" || head.header.Get("ETag") != tag {
		t.Errorf("HEAD: %d %q %v", head.status, head.body, head.header)
	}
	if p := s.put(t, 3, 333); p.Cents != 333 || p.Version != 2 {
		t.Errorf("PUT: %+v", p)
	}
	if changed := s.must(t, "GET", "/products/3", "", "If-None-Match", tag); changed.status != 200 || changed.body != `{"id":3,"name":"product 3","cents":333,"version":2,"category":"toys"}` {
		t.Errorf("after a PUT, with the old tag: %d %s", changed.status, changed.body)
	}
	if _, status := s.get(t, 404); status != 404 {
		t.Errorf("a product that does not exist: %d", status)
	}
	s.put(t, 404, 1)
	if p, status := s.get(t, 404); status != 200 || p.Version != 1 {
		t.Errorf("once it exists: %d %+v", status, p)
	}
	many := s.must(t, "GET", "/products?ids=20,1,999,20", "")
	want := `{"products":[{"id":20,"name":"product 20","cents":2000,"version":1,"category":"tools"},{"id":1,"name":"product 1","cents":100,"version":1,"category":"toys"}],"missing":[999],"unavailable":[]}`
	if many.status != 200 || many.body != want {
		t.Errorf("a batch: %d %s", many.status, many.body)
	}
	categories(t, s)
	redistest.Eventually(t, "healthz reports no problem", func() bool {
		var report healthReport
		a := s.must(t, "GET", "/healthz", "")
		err := json.Unmarshal([]byte(a.body), &report)
		return err == nil && a.status == 200 && report.Ready && report.Database == "ok" && report.Bus.Live
	})
}

// categories moves a product from one list to the other.
func categories(t *testing.T, s *shop) {
	t.Helper()
	list := func(category string) (ids string) {
		t.Helper()
		var b batch
		a := s.must(t, "GET", "/products?category="+category, "")
		if err := json.Unmarshal([]byte(a.body), &b); err != nil || a.status != 200 {
			t.Fatalf("%d %s", a.status, a.body)
		}
		for _, p := range b.Products {
			ids += fmt.Sprintf("%d %d ", p.ID, p.Cents)
		}
		return ids
	}
	put := func(id, cents int, category string) {
		t.Helper()
		if a := s.must(t, "PUT", fmt.Sprint("/products/", id), fmt.Sprintf(`{"name":"a","cents":%d,"category":%q}`, cents, category)); a.status != 200 {
			t.Fatalf("%d %s", a.status, a.body)
		}
	}
	put(501, 1, "old")
	put(502, 2, "old")
	for _, step := range []struct{ old, new string }{{"501 1 502 2 ", ""}, {"501 5 502 2 ", ""}, {"501 5 ", "502 2 "}} {
		if a, b := list("old"), list("new"); a != step.old || b != step.new {
			t.Errorf("the lists are %q and %q, want %q and %q", a, b, step.old, step.new)
		}
		if step.old == "501 1 502 2 " {
			put(501, 5, "old")
		} else {
			put(502, 2, "new")
		}
	}
}

func TestHTTP_RejectsInvalidInput(t *testing.T) {
	s := start(t, "", "")
	for _, test := range []struct {
		method, path, body string
		status             int
	}{
		{"GET", "/products/0", "", 400},
		{"GET", "/products/-1", "", 400},
		{"GET", "/products/01", "", 400},
		{"GET", "/products/x", "", 400},
		{"GET", "/products/9223372036854775808", "", 400},
		{"GET", "/products/1/2", "", 404},
		{"GET", "/products", "", 400},
		{"GET", "/products?ids=", "", 400},
		{"GET", "/products?ids=1,,2", "", 400},
		{"GET", "/products?ids=1,x", "", 400},
		{"GET", "/products?ids=" + strings.Repeat("1,", 100) + "1", "", 400},
		{"POST", "/products/1", "", 405},
		{"DELETE", "/products/1", "", 405},
		{"PUT", "/products", "{}", 405},
		{"PUT", "/products/x", `{"name":"a","cents":1}`, 400},
		{"PUT", "/products/1", ``, 400},
		{"PUT", "/products/1", `[]`, 400},
		{"PUT", "/products/1", `{"name":"a"}`, 400},
		{"PUT", "/products/1", `{"name":"","cents":1}`, 400},
		{"PUT", "/products/1", `{"name":"a\u0000","cents":1}`, 400},
		{"PUT", "/products/1", `{"name":"a","cents":-1}`, 400},
		{"PUT", "/products/1", `{"name":"a","cents":1.5}`, 400},
		{"PUT", "/products/1", `{"name":"a","cents":1,"id":2}`, 400},
		{"PUT", "/products/1", `{"name":"a","cents":1} {}`, 400},
		{"PUT", "/products/1", `{"name":"` + strings.Repeat("a", 5000) + `","cents":1}`, 413},
		{"GET", "/", "", 404},
	} {
		a := s.must(t, test.method, test.path, test.body)
		if a.status != test.status {
			t.Errorf("%s %.40s %.60s: %d %s, want %d", test.method, test.path, test.body, a.status, a.body, test.status)
		}
		if a.header.Get("Cache-Control") != "no-store" {
			t.Errorf("%s %.40s: an error is cacheable: %v", test.method, test.path, a.header)
		}
	}
	if a := s.must(t, "PUT", "/products/1", `{"name":"a","cents":1}`, "Content-Type", "text/plain"); a.status != 415 {
		t.Errorf("a body of another type: %d", a.status)
	}
	if p, _ := s.get(t, 1); p.Version != 1 {
		t.Errorf("bad input has changed a product: %+v", p)
	}
}
