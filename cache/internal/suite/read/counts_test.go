package read

import (
	"context"
	"errors"
	"maps"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// The test lists the exact commands that a Get sends to Redis.
func TestGet_ExactCommands(t *testing.T) {
	server := redistest.Start(t) // dedicated, because the server counts all clients
	a := Open(t, server.Client(t, CountedClient), Patient(cache.Config{Namespace: server.Prefix(t)}))
	users := MustNew(t, a, "user", LoadText[int], cache.Policy{TTL: time.Hour})
	ctx := context.Background()
	expect := func(what string, trips int, want map[string]int, f func() error) {
		t.Helper()
		before := a.Stats().RoundTrips
		seen := server.Commands(t, func() {
			if err := f(); err != nil {
				t.Error(err)
			}
			AwaitIdle(t, a)
		})
		if made := int(a.Stats().RoundTrips - before); !maps.Equal(seen, want) || made != trips {
			t.Errorf("%s: the server saw %v in %d round trips, want %v in %d", what, seen, made, want, trips)
		}
	}
	get := func(key int) func() error {
		return func() error { _, err := users.Get(ctx, key); return err }
	}
	update := func() error {
		_, err := users.Update(ctx, 1, func(context.Context) (string, error) { return "new", nil })
		return err
	}
	LoadFillScripts(t, server)
	if err := errors.Join(get(0)(), update(), users.Invalidate(ctx, 0, 1), get(0)()); err != nil { // loads the scripts
		t.Fatal(err)
	}
	AwaitIdle(t, a)

	expect("a miss", 3, map[string]int{"get": 1, "set": 1, "evalsha": 1}, get(4))
	expect("a miss after an invalidation", 2, map[string]int{"set": 1, "evalsha": 1}, get(1))
	expect("a local hit", 0, map[string]int{}, get(1))
	DropLocal(a)
	expect("a Redis hit", 1, map[string]int{"get": 1}, get(1))
	expect("an invalidation", 1, map[string]int{"evalsha": 1}, func() error { return users.Invalidate(ctx, 1) })
	expect("an invalidation of three keys", 1, map[string]int{"evalsha": 1}, func() error { return users.Invalidate(ctx, 1, 2, 3) })
	expect("an update", 2, map[string]int{"evalsha": 2}, update)
	expect("a batch with a local hit, a Redis hit and 2 misses", 3, map[string]int{"mget": 1, "set": 2, "evalsha": 2}, func() error {
		_, err := users.GetMany(ctx, []int{0, 1, 10, 11, 11, 1}) // 1 is local, 0 and the new ones are not
		return err
	})
	if err := server.Admin().ScriptFlush(ctx).Err(); err != nil {
		t.Fatal(err)
	}
	expect("a miss on a server that lost the scripts", 4, map[string]int{"get": 1, "set": 1, "evalsha": 1, "eval": 1}, get(5))
}
