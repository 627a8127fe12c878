package main

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/go-nearside/nearside/cache/cachetest"
	"github.com/go-nearside/nearside/cache/tables"
	"github.com/go-nearside/nearside/internal/dev/pgtest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

func TestMain(m *testing.M) { redistest.Run(m) }

func send(handler http.Handler, method, path string) string {
	recorder := httptest.NewRecorder()
	handler.ServeHTTP(recorder, httptest.NewRequest(method, path, nil))
	return strings.TrimSpace(recorder.Body.String())
}

func TestExisting_FollowsWritesOfInstancesAndTheConsole(t *testing.T) {
	postgres := pgtest.Start(t, "wal_level=logical", "max_slot_wal_keep_size=1GB")
	t.Setenv("DATABASE_URL", postgres.URL)
	t.Setenv("REDIS_URL", "redis://"+redistest.Start(t).Addr())
	withInstance := func(test func(http.Handler, *tables.Set)) {
		err := run(t.Context(), func(handler http.Handler, set *tables.Set) error {
			test(handler, set)
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	withInstance(func(writer http.Handler, _ *tables.Set) {
		withInstance(func(handler http.Handler, set *tables.Set) {
			client := set.Client()
			handler = cachetest.VerifyRequests(client, t.Errorf, handler)
			expect := func(path, want string) {
				t.Helper()
				if got := send(handler, "GET", path); got != want {
					t.Errorf("got %q, want %q", got, want)
				}
			}
			redistest.Eventually(t, "both results are cached", func() bool {
				expect("/users/ada", "Ada [{1 1 kite}]")
				return cachetest.Verify(t, set.Client()) == 2
			})

			send(writer, "PUT", "/users/ada?name=Grace")
			expect("/users/ada", "Grace [{1 1 kite}]")
			postgres.SQL(t, "UPDATE products SET title = 'red kite'")
			if err := set.Sync(t.Context()); err != nil {
				t.Fatal(err)
			}
			expect("/users/ada", "Grace [{1 1 red kite}]")
			expect("/users/nobody", "404 page not found")
		})
	})
}
