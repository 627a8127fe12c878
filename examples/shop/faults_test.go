package main

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-nearside/nearside/internal/dev/redistest"
)

func TestConsistency_WriteReachesOtherInstance(t *testing.T) {
	servers := realServers(t)
	a, b := servers.start(t), servers.start(t)
	for id := int64(1); id <= 10; id++ {
		b.get(t, id) // b holds it in its local tier, for a minute
		b.get(t, id)
		written := a.put(t, id, 5000+id)
		if p, _ := a.get(t, id); p != written {
			t.Errorf("on the instance that wrote: %+v, want %+v", p, written)
		}
		began := time.Now()
		redistest.Eventually(t, "the other instance has it", func() bool { p, _ := b.get(t, id); return p == written })
		t.Logf("seen on the other instance after %v", time.Since(began))
	}
}

func TestOutage_RedisStopped(t *testing.T) {
	servers := realServers(t)
	a := servers.start(t)
	for id := int64(1); id <= 5; id++ {
		a.get(t, id)
	}
	servers.redis.Kill(t)
	for id := int64(1); id <= 10; id++ {
		if p, status := a.get(t, id); status != 200 || p.Cents != 100*id {
			t.Errorf("without Redis: %d %+v", status, p)
		}
	}
	written := a.put(t, 2, 222)
	if p, status := a.get(t, 2); status != 200 || p != written {
		t.Errorf("a write without Redis: %d %+v", status, p)
	}
	if h := a.must(t, "GET", "/healthz", ""); h.status != 200 || !strings.Contains(h.body, `"ready":true`) {
		t.Errorf("health check without Redis: %d %s", h.status, h.body)
	}
	a.awaitBus(t, false)
	servers.redis.StartAgain(t)
	a.awaitBus(t, true)
	if p, status := a.get(t, 2); status != 200 || p != written {
		t.Errorf("with Redis back: %d %+v", status, p)
	}
}

func TestOutage_DatabaseStopped(t *testing.T) {
	servers := realServers(t)
	a := servers.start(t)
	a.awaitBus(t, true)
	for id := int64(1); id <= 5; id++ {
		a.get(t, id)
	}
	servers.postgres.Stop(t)
	for id := int64(1); id <= 5; id++ {
		if p, status := a.get(t, id); status != 200 || p.Cents != 100*id {
			t.Errorf("a cached product without the database: %d %+v", status, p)
		}
	}
	if r := a.must(t, "GET", "/products/9", ""); r.status != 503 || r.header.Get("Retry-After") == "" || r.header.Get("Cache-Control") != "no-store" {
		t.Errorf("an uncached product: %d %v %s", r.status, r.header, r.body)
	}
	r := a.must(t, "GET", "/products?ids=1,9", "")
	if want := `{"products":[{"id":1,"name":"product 1","cents":100,"version":1,"category":"toys"}],"missing":[],"unavailable":[9]}`; r.status != 200 || r.body != want {
		t.Errorf("a batch of both: %d %s", r.status, r.body)
	}
	if r := a.must(t, "GET", "/products?ids=8,9", ""); r.status != 503 || r.header.Get("Retry-After") == "" {
		t.Errorf("a batch of uncached products: %d %s", r.status, r.body)
	}
	if r := a.must(t, "PUT", "/products/1", `{"name":"a","cents":1}`); r.status != 503 || strings.Contains(r.body, "127.0.0.1") {
		t.Errorf("a write: %d %s", r.status, r.body)
	}
	if h := a.must(t, "GET", "/healthz", ""); h.status != 503 || !strings.Contains(h.body, `"ready":false`) {
		t.Errorf("health check without the database: %d %s", h.status, h.body)
	}
	servers.postgres.StartAgain(t)
	redistest.Eventually(t, "the shop recovers", func() bool {
		p, status := a.get(t, 9)
		return status == 200 && p.Cents == 900 && a.must(t, "GET", "/healthz", "").status == 200
	})
}

// TestOutage_DatabaseOverloaded checks that the number of waiting loads is limited while the database is
// unresponsive, and that further requests are asked to retry later.
func TestOutage_DatabaseOverloaded(t *testing.T) {
	servers := realServers(t)
	a := servers.start(t)
	a.awaitBus(t, true)
	lock, err := servers.db.Begin()
	if err != nil {
		t.Fatal(err)
	}
	defer lock.Rollback()
	if _, err := lock.Exec("LOCK TABLE product"); err != nil {
		t.Fatal(err)
	}
	const places, requests = maxConnections * 5, maxConnections*5 + 20 // four loads queue per connection
	statuses := make(chan int, requests)
	var all sync.WaitGroup
	for id := range requests {
		all.Go(func() { statuses <- a.must(t, "GET", fmt.Sprint("/products/", id+1), "").status })
	}
	for range requests - places {
		if status := <-statuses; status != 503 {
			t.Errorf("a request beyond the queue: %d", status)
		}
	}
	redistest.Eventually(t, "the others wait", func() bool {
		return strings.Contains(a.must(t, "GET", "/healthz", "").body, fmt.Sprintf(`"loads_waiting":%d`, 4*maxConnections))
	})
	if err := lock.Rollback(); err != nil {
		t.Fatal(err)
	}
	all.Wait()
	for range places {
		if status := <-statuses; status != 200 && status != 404 {
			t.Errorf("a request that waited: %d", status)
		}
	}
}

// TestConsistency_HoldsUnderLoad checks that no instance returns a value older than a write that it
// acknowledged, under concurrent reads, batches and writes on two instances.
func TestConsistency_HoldsUnderLoad(t *testing.T) {
	servers := realServers(t)
	const products, workers, requests = 10, 4, 400
	var all sync.WaitGroup
	for range 2 {
		s := servers.start(t)
		acknowledged := make([]struct {
			sync.Mutex
			version int64
		}, products+1)
		floor := func(id int64) int64 {
			acknowledged[id].Lock()
			defer acknowledged[id].Unlock()
			return acknowledged[id].version
		}
		check := func(p Product, least int64) {
			if p.Version < least || p.Name != fmt.Sprintf("product %d", p.ID) {
				t.Errorf("%+v after version %d was acknowledged", p, least)
			}
		}
		for range workers {
			all.Go(func() {
				for range requests {
					id := 1 + rand.Int64N(products)
					switch n := rand.IntN(10); {
					case n < 7:
						least := floor(id)
						p, status := s.get(t, id)
						if check(p, least); status != 200 || p.ID != id {
							t.Errorf("GET %d: %d %+v", id, status, p)
						}
					case n < 8:
						other := 1 + id%products
						leastOne, leastOther := floor(id), floor(other)
						found, err := s.batch(t.Context(), id, other)
						if err != nil || len(found) != 2 {
							t.Errorf("a batch: %v, %v", found, err)
							return
						}
						check(found[0], leastOne)
						check(found[1], leastOther)
					default:
						p := s.put(t, id, rand.Int64N(10_000))
						acknowledged[id].Lock()
						acknowledged[id].version = max(acknowledged[id].version, p.Version)
						acknowledged[id].Unlock()
					}
				}
			})
		}
	}
	all.Wait()
}

// stopDuringRequest stops an instance while a request is blocked in the database, and checks that both finish
// cleanly.
func (s *servers) stopDuringRequest(t *testing.T, a *shop, method, path, body string) {
	t.Helper()
	release := s.lock(t)
	answers := make(chan answer, 1)
	go func() {
		r, err := a.do(context.Background(), method, path, body)
		if err != nil {
			t.Error(err)
		}
		answers <- r
	}()
	s.awaitBlocked(t, 1)
	ended := make(chan error, 1)
	go func() { ended <- a.stop() }()
	redistest.Eventually(t, "new connections are refused", func() bool {
		_, err := a.do(t.Context(), "GET", "/healthz", "")
		return err != nil
	})
	release()
	if r := <-answers; r.status != 200 {
		t.Errorf("the request in flight: %d %s", r.status, r.body)
	}
	if err := <-ended; err != nil {
		t.Errorf("the end: %v", err)
	}
}

func TestShutdown_WaitsForRequests(t *testing.T) {
	servers := realServers(t)
	servers.stopDuringRequest(t, servers.start(t), "GET", "/products/1", "")
}

// TestHTTP_HalfClosedClientGetsNoEmptySuccess checks that a client that closes its sending side does not get
// an empty success. net/http cancels the request's context although the client is still reading.
func TestHTTP_HalfClosedClientGetsNoEmptySuccess(t *testing.T) {
	servers := realServers(t)
	s := servers.start(t)
	release := servers.lock(t)
	conn, err := net.Dial("tcp", strings.TrimPrefix(s.url, "http://"))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	fmt.Fprint(conn, "GET /products/1 HTTP/1.1\r\nHost: shop\r\nConnection: close\r\n\r\n")
	servers.awaitBlocked(t, 1)
	if err := conn.(*net.TCPConn).CloseWrite(); err != nil {
		t.Fatal(err)
	}
	servers.awaitBlocked(t, 0) // the load's only caller appears to have left
	release()
	raw, err := io.ReadAll(conn)
	if status, _, _ := strings.Cut(string(raw), "\r\n"); err != nil || status != "HTTP/1.1 503 Service Unavailable" {
		t.Errorf("%s, %v", status, err)
	}
}

// TestShutdown_CompletesCommitAndInvalidation checks that a write in progress during shutdown both commits and
// invalidates.
func TestShutdown_CompletesCommitAndInvalidation(t *testing.T) {
	servers := realServers(t)
	a, b := servers.start(t), servers.start(t)
	b.awaitBus(t, true)
	b.get(t, 1)
	servers.stopDuringRequest(t, a, "PUT", "/products/1", `{"name":"product 1","cents":777}`)
	redistest.Eventually(t, "the other instance has it", func() bool { p, _ := b.get(t, 1); return p.Cents == 777 })
}

// TestOutage_ExhaustedPoolStillServesCache checks that cached values are served while queries that wait for a
// lock hold every database connection.
func TestOutage_ExhaustedPoolStillServesCache(t *testing.T) {
	servers := realServers(t)
	a := servers.start(t)
	a.awaitBus(t, true)
	a.get(t, 1)
	release := servers.lock(t)
	var waiting sync.WaitGroup
	for id := int64(2); id <= 18; id++ { // one more than there are connections
		waiting.Go(func() { a.get(t, id) })
	}
	servers.awaitBlocked(t, 16)
	if h := a.must(t, "GET", "/healthz", ""); h.status != 200 {
		t.Errorf("with a full pool: %d %s", h.status, h.body)
	}
	if p, status := a.get(t, 1); status != 200 || p.Cents != 100 {
		t.Errorf("a cached product: %d %+v", status, p)
	}
	release()
	waiting.Wait()
}

func TestHTTP_ETagDependsOnContent(t *testing.T) {
	p := Product{ID: 1, Name: "a", Cents: 1, Version: 2} // a restored database reuses version numbers
	for _, other := range []Product{{2, "a", 1, 2, ""}, {1, "b", 1, 2, ""}, {1, "a", 2, 2, ""}, {1, "a", 1, 3, ""}, {1, "a", 1, 2, "b"}} {
		if tagOf(p) == tagOf(other) {
			t.Errorf("%+v and %+v have one tag", p, other)
		}
	}
}
