package feed_test

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/invalidation/feed"
)

func TestCheck_ReportsOneCauseOnce(t *testing.T) {
	client := openLocal(t)
	log := new(redistest.Log)
	done := make(chan struct{})
	f, err := feed.New(stream(func(ctx context.Context, to *feed.Sink) error {
		for i := range 1000 {
			to.Batch().Warn(fmt.Sprint("a row cannot be decoded: at byte ", i), "repair it")
		}
		close(done)
		<-ctx.Done()
		return nil
	}), feed.Config{Name: "test", Logger: slog.New(slog.NewTextHandler(log, nil))})
	must(t, err)
	for _, name := range []string{"a", "b"} {
		c, err := cache.New[int64, string](client, name, nil, cache.Policy{TTL: time.Hour})
		must(t, err)
		feed.Keys(f, "rows", c, byID)
	}
	feedtest.Run(t, f)
	<-done

	const want = `the feed test repeatedly invalidates all of cache "a" and cache "b": a row cannot be decoded: at byte 999`
	if found := client.Check(t.Context()); len(found) != 1 || found[0].What != want {
		t.Errorf("Check = %v, want only %s", found, want)
	}
	if n := strings.Count(log.String(), "cannot be decoded"); n != 2 {
		t.Errorf("%d warnings, want one for each cache", n)
	}
}
