package lock_test

import (
	"os"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/lock"
)

// TestPermissions_DocumentedSetSuffices checks that the documented permissions cover every operation of a
// Locker.
func TestPermissions_DocumentedSetSuffices(t *testing.T) {
	doc, err := os.ReadFile("doc.go")
	if err != nil {
		t.Fatal(err)
	}
	_, rest, found := strings.Cut(string(doc), "//	ACL ")
	command, _, _ := strings.Cut(rest, "//\n")
	args := []any{"acl"}
	for _, word := range strings.Fields(strings.ReplaceAll(command, "//", "")) {
		args = append(args, word)
	}
	if !found || len(args) < 10 {
		t.Fatalf("unexpected documentation: %q", command)
	}
	server := redistest.Start(t)
	if err := server.Admin().Do(t.Context(), args...).Err(); err != nil {
		t.Fatalf("%v: %v", args, err)
	}
	as := func(o *redis.Options) { o.Username, o.Password = "app", "secret" }
	a, b := newLocker(t, server.Client(t, as), lock.Options{Namespace: "nearside"}), newLocker(t, server.Client(t, as), lock.Options{Namespace: "nearside"})
	lease := mustAcquire(t, a, "job")
	taken := make(chan *lock.Lease)
	go func() { taken <- mustAcquire(t, b, "job") }()
	redistest.Eventually(t, "another waits", func() bool { return b.Stats().Waiting == 1 })
	mustRelease(t, lease)
	mustRelease(t, <-taken)
	if denied := server.Admin().Do(t.Context(), "acl", "log").Val().([]any); len(denied) > 0 {
		t.Errorf("the server refused %v", denied)
	}
}
