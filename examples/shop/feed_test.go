package main

import (
	"context"
	"io"
	"log/slog"
	"strings"
	"testing"

	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// TestFeed_PropagatesExternalChanges checks that a change that another program makes in the database reaches
// every instance promptly.
func TestFeed_PropagatesExternalChanges(t *testing.T) {
	servers := realServers(t)
	a, b := servers.startFed(t), servers.startFed(t)
	toys := func(s *shop) string { return s.must(t, "GET", "/products?category=toys", "").body }
	for _, s := range []*shop{a, b} {
		s.get(t, 3)
		toys(s)
	}
	if _, err := servers.db.Exec("UPDATE product SET cents = 7 WHERE id = 3; INSERT INTO product VALUES (99, 'new', 1, 1, 'toys'); DELETE FROM product WHERE id = 5"); err != nil {
		t.Fatal(err)
	}
	for _, s := range []*shop{a, b} {
		redistest.Eventually(t, "the row is there", func() bool { p, _ := s.get(t, 3); return p.Cents == 7 })
		redistest.Eventually(t, "the list is there", func() bool {
			list := toys(s)
			return strings.Contains(list, `"id":99`) && !strings.Contains(list, `"id":5,`) && strings.Contains(list, `"cents":7,`)
		})
	}
}

func TestFeed_RequiresPostgreSQL(t *testing.T) {
	err := run(context.Background(), config{addr: "127.0.0.1:0", operators: "127.0.0.1:0", feed: true, log: slog.New(slog.NewTextHandler(io.Discard, nil))}, nil)
	if err == nil || !strings.Contains(err.Error(), "-feed requires a PostgreSQL DATABASE_URL") {
		t.Errorf("err = %v", err)
	}
}
