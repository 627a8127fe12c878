package cachetest

import (
	"context"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/hook"
)

// grace is how long an entry that differs may wait for its invalidation, which a feed sends after the write.
const grace = 2 * time.Second

// Verify reloads every key that is cached in a client, and fails the test for each entry that differs.
// It returns the number of keys that it has compared. Call it after a test's writes, or in t.Cleanup.
//
// An entry that differs passes if it is invalidated within two seconds. Otherwise Verify invalidates it, so that it is
// reported once. Values are compared as in an audit; see [cache.Hooks].Equal and BackgroundContext.
//
// It cannot reload the keys of a cache without a loader. Keys that are hashed or encoded by a hook are found only in the
// local tier.
func Verify(t testing.TB, client *cache.Client) (compared int) {
	t.Helper()
	compared, problems := verify(client)
	for _, problem := range problems {
		t.Errorf("cachetest: %s", problem)
	}
	return compared
}

func verify(client *cache.Client) (compared int, problems []string) {
	if client == nil {
		return 0, []string{"the client is nil"}
	}
	return hook.Of(client).Verify(context.Background(), grace)
}

// VerifyRequests returns a handler that runs [Verify] after each request, and passes each problem to fail along with the
// request's method and path. Pass t.Errorf, or log.Fatalf in a server that the tests start as a separate process.
//
// If requests overlap, it names the others too, because any of them may have made the write.
func VerifyRequests(client *cache.Client, fail func(format string, args ...any), next http.Handler) http.Handler {
	var (
		verifying sync.Mutex // so that each entry is reported once
		running   sync.Map   // the requests that have yet to be verified, to their names
	)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		names := r.Method + " " + r.URL.Path
		running.Store(r, names)
		defer running.Delete(r)
		next.ServeHTTP(w, r)

		verifying.Lock()
		_, problems := verify(client)
		for other, name := range running.Range {
			if other != r {
				names += " or " + name.(string)
			}
		}
		verifying.Unlock()
		for _, problem := range problems {
			fail("cachetest: after %s: %s", names, problem)
		}
	})
}
