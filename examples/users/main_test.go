package main

import (
	"context"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/pgtest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

func TestMain(m *testing.M) { redistest.Run(m) }

func TestUsers_FollowsWritesAndMapsErrors(t *testing.T) {
	postgres, redis := pgtest.Start(t), redistest.Start(t)
	postgres.SQL(t, "CREATE TABLE users (login text PRIMARY KEY, name text NOT NULL)")
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	addr := listener.Addr().String()
	listener.Close()
	t.Setenv("DATABASE_URL", postgres.URL)
	t.Setenv("REDIS_ADDR", redis.Addr())
	t.Setenv("ADDR", addr)
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan error)
	go func() { done <- run(ctx) }()
	defer func() {
		http.DefaultClient.CloseIdleConnections()
		stop()
		if err := <-done; err != nil {
			t.Error(err)
		}
	}()

	send := func(method, path string) (status int, body string) {
		request, err := http.NewRequest(method, "http://"+addr+"/users/"+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			return 0, err.Error()
		}
		defer response.Body.Close()
		text, _ := io.ReadAll(response.Body)
		return response.StatusCode, strings.TrimSpace(string(text))
	}
	redistest.Eventually(t, "the server listens", func() bool { status, _ := send("GET", "ada"); return status != 0 })
	expect := func(method, path string, wantStatus int, wantBody string) {
		t.Helper()
		if status, body := send(method, path); status != wantStatus || body != wantBody {
			t.Errorf("%s %.20s: %d %q, want %d %q", method, path, status, body, wantStatus, wantBody)
		}
	}
	expect("GET", "ada", 404, "no such user")
	expect("PUT", "ada?name=Ada", 200, "")
	expect("GET", "ada", 200, "Ada")
	expect("PUT", "ada?name=Lovelace", 200, "")
	expect("GET", "ada", 200, "Lovelace")
	expect("GET", strings.Repeat("a", cache.MaxKeyBytes+1), 400, "invalid login")
	postgres.Stop(t)
	expect("GET", "grace", 500, "internal error")
	expect("PUT", "grace?name=Grace", 500, "internal error")
}
