package pgfeed_test

import (
	"strings"
	"testing"

	"github.com/go-nearside/nearside/invalidation/pgfeed"
)

// A feed with its own account must be able to unpublish a table, whether it was set up by the manual or by its errors.
func TestSetup_SeparateAccountProtectsWrites(t *testing.T) {
	t.Parallel()
	const mayCreate = "GRANT CREATE ON DATABASE postgres TO feed"
	for name, tc := range map[string]struct {
		setup   string
		advised bool
	}{
		"the manual":                {setup: "CREATE ROLE feed LOGIN REPLICATION PASSWORD 'secret' IN ROLE app;" + mayCreate},
		"advice without privileges": {"CREATE ROLE feed LOGIN REPLICATION", true},
		"advice without ownership":  {"CREATE ROLE feed LOGIN REPLICATION;" + mayCreate, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			w.postgres.SQL(t, "CREATE ROLE app; ALTER TABLE products OWNER TO app;"+tc.setup)
			p := w.process(t)
			url := strings.Replace(w.postgres.URL, "postgres@", "feed@", 1)
			if tc.advised {
				_, statements, _ := strings.Cut(p.refuses(t, url, "products", "superuser"), "as a superuser: ")
				w.postgres.SQL(t, statements)
			}
			p.start(t, pgfeed.Config{ConnString: url}, byID)
			w.awaitSQL(t, "SELECT count(obj_description(oid, 'pg_publication')) FROM pg_publication", "1")
			w.postgres.SQL(t, "ALTER TABLE products REPLICA IDENTITY NOTHING")
			w.awaitSQL(t, "SELECT count(*) FROM pg_publication_rel", "0")
		})
	}
}
