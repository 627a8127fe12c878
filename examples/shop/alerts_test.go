package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/lock"
)

const alertsFile = "../../metrics/alerts.yml"

// TestTelemetry_EveryAlertFires checks that each alert fires in a real Prometheus that scrapes the shop and a
// locker while Redis, the database and a lock fail.
func TestTelemetry_EveryAlertFires(t *testing.T) {
	if out, err := exec.CommandContext(t.Context(), "promtool", "check", "rules", "--lint=all", "--lint-fatal", alertsFile).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	text, err := os.ReadFile(alertsFile)
	if err != nil {
		t.Fatal(err)
	}
	rules := filepath.Join(t.TempDir(), "alerts.yml")
	if err := os.WriteFile(rules, regexp.MustCompile(`(?m)^ +for: .*\n`).ReplaceAll(text, nil), 0o600); err != nil { // fire immediately instead of after a minute
		t.Fatal(err)
	}
	missing := map[string]bool{}
	for _, found := range regexp.MustCompile(`alert: (\w+)`).FindAllStringSubmatch(string(text), -1) {
		missing[found[1]] = true
	}

	all := realServers(t)
	server, s := all.redis, all.startFed(t)
	s.awaitBus(t, true)
	worker, lease := startWorker(t, server)
	audited := (&servers{redis: redistest.Start(t), postgres: all.postgres}).startAudited(t) // the feed does not reach its Redis
	audited.awaitBus(t, true)
	ask := startPrometheus(t, rules, s.inside, worker, audited.inside)
	fires := func(name string, meanwhile func()) {
		t.Helper()
		query := fmt.Sprintf(`ALERTS{alertname=%q,alertstate="firing"}`, name)
		redistest.Eventually(t, name, func() bool {
			if meanwhile != nil {
				meanwhile()
			}
			return ask(query) > 0
		})
		delete(missing, name)
	}
	redistest.Eventually(t, "the worker and the shops are read", func() bool { return ask(`nearside_lock_held == 1`) > 0 && ask(`nearside_bus_live == 1`) > 1 })
	if n := ask(`ALERTS`); n > 0 {
		t.Errorf("%d alerts without a fault", n)
	}

	if err := server.Admin().Del(t.Context(), "nearside:l:{import}").Err(); err != nil {
		t.Fatal(err)
	}
	<-lease.Context().Done()
	fires("NearsideLockLost", nil)

	fires("NearsideCacheDiffersFromSource", func() {
		audited.get(t, 20)
		if _, err := all.db.Exec("UPDATE product SET cents = cents + 1 WHERE id = 20"); err != nil {
			t.Fatal(err)
		}
	})

	server.Config(t, "maxmemory", "1")
	id := int64(100)
	fires("NearsideRedisFull", func() { id++; s.get(t, id) })
	server.Config(t, "maxmemory", "0")

	held, err := all.db.Begin()
	if err != nil {
		t.Fatal(err)
	}
	defer held.Rollback()
	if _, err := held.Exec("LOCK TABLE product"); err != nil {
		t.Fatal(err)
	}
	var asked sync.WaitGroup
	for i := range 6 * maxConnections { // more than can run or queue
		asked.Go(func() { _, _ = s.do(t.Context(), http.MethodGet, fmt.Sprint("/products/", 1000+i), "") })
	}
	fires("NearsideDatabaseAtItsLimit", nil)
	fires("NearsideRequestsRefused", nil)
	if err := held.Rollback(); err != nil {
		t.Fatal(err)
	}
	asked.Wait()
	fires("NearsideLoadsFail", nil) // loads that were rejected or timed out

	server.Kill(t)
	fires("NearsideRedisNotUsed", func() { id++; s.get(t, id) })
	s.put(t, 1, 5)
	fires("NearsideDeletesPending", nil)
	fires("NearsideTagsPending", nil)
	fires("NearsideBusDown", nil)
	fires("NearsideFeedBehind", nil)
	for name := range missing {
		t.Errorf("%s did not fire: this test injects no fault for it", name)
	}
	server.StartAgain(t)
}

// startWorker holds a lock and exports its metrics.
func startWorker(t *testing.T, server *redistest.Server) (target string, lease *lock.Lease) {
	t.Helper()
	tel, err := openTelemetry(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	rdb := redis.NewClient(&redis.Options{Addr: server.Addr()})
	locker, err := lock.New(rdb, lock.Options{TTL: time.Minute, RenewEvery: 300 * time.Millisecond, Telemetry: tel.Providers})
	if err != nil {
		t.Fatal(err)
	}
	page := httptest.NewServer(tel.page)
	t.Cleanup(func() {
		page.Close()
		_ = locker.Close() // its Redis may be down
		_ = rdb.Close()
		if err := tel.close(); err != nil {
			t.Error(err)
		}
	})
	if lease, err = locker.Acquire(t.Context(), "import"); err != nil {
		t.Fatal(err)
	}
	return strings.TrimPrefix(page.URL, "http://"), lease
}
