package main

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"github.com/go-nearside/nearside/internal/dev/redistest"
)

func TestLogin_CodeWorksOnceAndLogoutIsFinal(t *testing.T) {
	server := redistest.Start(t)
	for _, redisURL := range []string{"", "redis://" + server.Addr()} {
		var code string
		err := run(redisURL, "", func(_, sent string) { code = sent }, func(handler http.Handler) error {
			request := func(method, path, body, token string) *http.Response {
				w, r := httptest.NewRecorder(), httptest.NewRequest(method, path, strings.NewReader(body))
				r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
				r.AddCookie(&http.Cookie{Name: cookieName, Value: token})
				handler.ServeHTTP(w, r)
				return w.Result()
			}
			expect := func(status int, method, path, body, token string) {
				t.Helper()
				if got := request(method, path, body, token).StatusCode; got != status {
					t.Errorf("Redis %q, %s %s: status %d, want %d", redisURL, method, path, got, status)
				}
			}
			expect(200, "PUT", "/accounts/acme/1", `{"email": "ada@example.com"}`, "")
			expect(401, "GET", "/me", "", "")
			expect(204, "POST", "/login/code", "email=ada@example.com", "")
			tokens := make(chan string, 10)
			var logins sync.WaitGroup
			for range cap(tokens) {
				logins.Go(func() {
					for _, cookie := range request("POST", "/login", "code="+code, "").Cookies() {
						if cookie.Name == cookieName {
							tokens <- cookie.Value
						}
					}
				})
			}
			if logins.Wait(); len(tokens) != 1 {
				t.Fatalf("Redis %q: the code gave %d sessions", redisURL, len(tokens))
			}
			token := <-tokens
			expect(200, "GET", "/me", "", token)
			expect(204, "POST", "/login/refresh", "", token)
			expect(204, "POST", "/logout", "", token)
			expect(401, "POST", "/login/refresh", "", token)
			if expect(401, "GET", "/me", "", token); redisURL != "" {
				server.Kill(t)
				expect(503, "GET", "/me", "", "another")
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}
