package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// Moving a product off the first page shifts the second page, which never showed it.
func TestPages_ProductChangesCategory(t *testing.T) {
	servers := realServers(t)
	if _, err := servers.db.Exec(schema + "; INSERT INTO product SELECT n, 'a', 1, 1, 'books' FROM generate_series(1001, 1105) n"); err != nil {
		t.Fatal(err)
	}
	startsWith := func(s *shop, id int) bool {
		return strings.HasPrefix(s.must(t, "GET", "/products?category=books&page=2", "").body, fmt.Sprintf(`{"products":[{"id":%d,`, id))
	}
	s := servers.start(t)
	before := startsWith(s, 1101)
	s.must(t, "PUT", "/products/1001", `{"name":"a","cents":1,"category":"toys"}`)
	if after := startsWith(s, 1102); !before || !after {
		t.Fatalf("page 2 is correct before the move: %v, after it: %v", before, after)
	}

	s = servers.startFed(t)
	for id := 1002; id <= 1003; id++ { // the feed's initial invalidation may cover the first move
		if _, err := servers.db.Exec("UPDATE product SET category = 'toys' WHERE id = $1", id); err != nil {
			t.Fatal(err)
		}
		redistest.Eventually(t, "page 2 shifts", func() bool { return startsWith(s, id+101) })
	}
}
