package streamfeed_test

import (
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/feedhook"
	"github.com/go-nearside/nearside/internal/hook"
	"github.com/go-nearside/nearside/invalidation/streamfeed"
)

// Results of tables.Shared are shared between the feeds with one origin.
func TestNew_OriginFollowsFromStreamAndGroup(t *testing.T) {
	rdb := redis.NewClient(&redis.Options{Addr: redistest.Shared(t).Addr()})
	defer rdb.Close()
	origin := func(stream, group string) feedhook.Origin {
		f, err := streamfeed.New(rdb, streamfeed.Config{Stream: stream, Group: group})
		if err != nil {
			t.Fatal(err)
		}
		return hook.Of(f).Origin()
	}
	first := origin("changes", "shop")
	if again := origin("changes", "shop"); first == "" || again != first {
		t.Errorf("got %s and %s", first, again)
	}
	if origin("other", "shop") == first || origin("changes", "blog") == first {
		t.Errorf("two feeds have the origin %s", first)
	}
}
