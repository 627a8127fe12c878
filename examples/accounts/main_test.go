package main

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/go-nearside/nearside/internal/dev/pgtest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

func TestMain(m *testing.M) { redistest.Run(m) }

func TestAccounts_LookupsFollowWrites(t *testing.T) {
	for redisURL, databaseURL := range map[string]string{"": "", "redis://" + redistest.Start(t).Addr(): pgtest.Start(t).URL} {
		err := run(redisURL, databaseURL, nil, func(handler http.Handler) error {
			for _, step := range []struct {
				method, path, email string
				status              int
			}{
				{"GET", "?email=ada@example.com", "", 404},
				{"GET", "/acme/1", "", 404},
				{"PUT", "/acme/1", "ada@example.com", 200},
				{"GET", "?email=Ada@Example.com", "ada@example.com", 200},
				{"PUT", "/globex/1", "ADA@example.com", 409},
				{"GET", "/globex/1", "", 404},
				{"PUT", "/acme/1", "eve@example.com", 200},
				{"GET", "?email=ada@example.com", "", 404},
				{"GET", "/acme/1", "eve@example.com", 200},
				{"PUT", "/acme/1", "not an email", 400},
				{"GET", "/acme/x", "", 400},
			} {
				w := httptest.NewRecorder()
				handler.ServeHTTP(w, httptest.NewRequest(step.method, "/accounts"+step.path, strings.NewReader(`{"email": "`+step.email+`"}`)))
				if w.Code != step.status || w.Code == 200 && !strings.Contains(w.Body.String(), step.email) {
					t.Errorf("Redis %q, %v: %d %s", redisURL, step, w.Code, w.Body)
				}
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}
