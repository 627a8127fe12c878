package streamfeed_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/invalidation/feed"
	"github.com/go-nearside/nearside/invalidation/streamfeed"
)

func TestRun_PermissionMissingInScript(t *testing.T) {
	server := redistest.Start(t)
	client, err := cache.Open(server.Client(t), cache.Config{})
	mustDo(t, err)
	defer client.Close()
	mustDo(t, server.Admin().Do(t.Context(), "acl", "setuser", "default", "-xgroup", "-xinfo").Err())
	f, err := streamfeed.New(server.Client(t), streamfeed.Config{Stream: "changes", Group: "shop"})
	mustDo(t, err)
	mustDo(t, streamfeed.Add(t.Context(), server.Admin(), "changes", 0, streamfeed.Change{Table: "rows"}))
	feed.Tags(f, "rows", client, func(feed.Row) ([]string, error) { return nil, nil })
	ctx, cancel := context.WithTimeout(t.Context(), 15*time.Second)
	defer cancel()
	if err := f.Run(ctx); !errors.Is(err, feed.ErrSetup) || !strings.Contains(err.Error(), "grant the Redis user") {
		t.Errorf("Run = %v", err)
	}
}

func TestRun_ReconnectIsAGapWithoutScriptInfo(t *testing.T) {
	server := redistest.Start(t)
	w := newWorld(t, server)
	rdb := redis.NewClient(&redis.Options{Addr: server.Restrict(t, redistest.NoScriptInfo)})
	t.Cleanup(func() { rdb.Close() })
	w.rdb = rdb
	f, stop := w.run(t, w.process(t))
	defer stop()
	w.settled(t, f)
	before := f.Stats().Whole
	feedtest.Eventually(t, "a gap", func() bool {
		for client := range strings.Lines(server.Admin().ClientList(t.Context()).Val()) {
			if strings.Contains(client, "flags=b") { // blocked in XREADGROUP
				server.Admin().ClientKillByFilter(t.Context(), "ID", strings.TrimPrefix(strings.Fields(client)[0], "id="))
			}
		}
		return f.Stats().Whole > before
	})
}

func TestRun_PausesAfterARefusedLogin(t *testing.T) {
	w := newWorld(t, redistest.Start(t))
	rdb := redis.NewClient(&redis.Options{Addr: w.server.Addr(), Username: "app", Password: "former"})
	t.Cleanup(func() { rdb.Close() })
	w.rdb = rdb
	f, _ := w.run(t, w.process(t))
	feedtest.Eventually(t, "the pause is reported", func() bool {
		return strings.Contains(fmt.Sprint(f.Stats().Problem), "this login is not repeated before")
	})
}
