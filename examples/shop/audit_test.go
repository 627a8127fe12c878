package main

import (
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// startAudited starts a shop without a feed that audits every hit.
func (s *servers) startAudited(t *testing.T) *shop {
	return startConfigured(t, config{redisURL: "redis://" + s.redis.Addr(), databaseURL: s.postgres.URL, auditRate: 1, auditDelay: time.Second})
}

func TestAudit_ReportsAndRepairsAnUpdateInPsql(t *testing.T) {
	servers := realServers(t)
	s := servers.startAudited(t)
	s.awaitBus(t, true)
	redistest.Eventually(t, "the product is in Redis", func() bool {
		s.get(t, 3)
		return s.products.Look(t.Context(), "3").Redis.Usable
	})
	if out, err := exec.CommandContext(t.Context(), "psql", servers.postgres.URL, "-c", "UPDATE product SET cents = 7 WHERE id = 3").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	redistest.Eventually(t, "the product is repaired", func() bool {
		p, _ := s.get(t, 3)
		return p.Cents == 7 && s.products.Stats().AuditMismatches == 1
	})
	operators := &shop{url: "http://" + s.inside, client: s.client}
	for _, path := range []string{"/", "/?cache=product"} {
		for _, format := range []string{"text/html", "application/json"} {
			if page := operators.must(t, "GET", path, "", "Accept", format).body; !strings.Contains(page, ".Cents") {
				t.Errorf("%s as %s does not name the field:\n%s", path, format, page)
			}
		}
	}
}

func TestMode_IsSwitchedByOperators(t *testing.T) {
	s := start(t, "", "")
	operators := &shop{url: "http://" + s.inside, client: s.client}
	if a := operators.must(t, "PUT", "/mode/off", ""); a.status != 204 || s.products.Mode() != cache.ModeOff {
		t.Errorf("%d %s", a.status, a.body)
	}
	if a := operators.must(t, "PUT", "/mode/dark", ""); a.status != 400 {
		t.Errorf("an unknown mode: %d %s", a.status, a.body)
	}
	routes(t, s)
}
