package ratelimit_test

import (
	"os"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/ratelimit"
)

// TestPermissions_DocumentedSetSuffices checks that the documented permissions cover every operation of a
// Limiter.
func TestPermissions_DocumentedSetSuffices(t *testing.T) {
	doc, err := os.ReadFile("doc.go")
	if err != nil {
		t.Fatal(err)
	}
	_, rest, found := strings.Cut(string(doc), "//	ACL ")
	command, _, _ := strings.Cut(rest, "\n")
	args := []any{"acl"}
	for _, word := range strings.Fields(command) {
		args = append(args, word)
	}
	server := redistest.Start(t)
	if err := server.Admin().Do(t.Context(), args...).Err(); err != nil || !found {
		t.Fatalf("%v: %v", args, err)
	}
	l := newLimiter(t, server.Client(t, func(o *redis.Options) { o.Username, o.Password = "app", "secret" }), ratelimit.Options{Namespace: "nearside", Budget: ample.Budget})
	allow(t, l, "id", 1, ratelimit.PerHour(1))
	if err := l.Reset(t.Context(), "id"); err != nil {
		t.Error(err)
	}
	if denied := server.Admin().Do(t.Context(), "acl", "log").Val().([]any); len(denied) > 0 {
		t.Errorf("the server refused %v", denied)
	}
}
