package tables_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/cachetest"
	"github.com/go-nearside/nearside/cache/tables"
	"github.com/go-nearside/nearside/invalidation/feed"
)

func TestOpen_EmptyURLTurnsCachingOff(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		set, err := tables.Open("", cache.Config{})
		must(t, err)
		in := instance{Set: set, byID: tables.Wrap(set, "by id", w.byID, tables.Key("users", "id"))}
		f := w.start(set)
		in.post(func() { set.Changed(t.Context(), "users") })
		must(t, set.Sync(t.Context()))
		if w.caches(in) || f.Stats().Active || cachetest.Verify(t, set.Client()) != 0 || findings(set) != "[]" {
			t.Errorf("%+v, %s", f.Stats(), findings(set))
		}
		must(t, set.Close())
		must(t, set.Close())
	})
}

func TestOpen_RefusesBadInputWithoutQuotingAPassword(t *testing.T) {
	for _, url := range []string{"localhost:6379", "redis://:12/secret@host", "redis://:12?secret@host", "redis://u:secret@host:port", "redis://u:secret@host/x", "redis://u:secret@host?nope=1", " "} {
		_, err := tables.Open(url, cache.Config{})
		if _, ok := errors.AsType[*cache.ConfigError](err); !ok || strings.Contains(err.Error(), "secret") {
			t.Errorf("%q: %v", url, err)
		}
	}
	_, withoutClient := tables.New(nil)
	_, withoutBus := tables.New(cachetest.NewRedis(t).Open(cache.Config{Heartbeat: cache.Off}))
	_, badConfig := tables.Open("", cache.Config{MaxLoads: -2})
	if withoutClient == nil || withoutBus == nil || badConfig == nil {
		t.Errorf("got %v, %v and %v", withoutClient, withoutBus, badConfig)
	}
}

func TestNew_CachesWithoutRedisInOneProcess(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		client, err := cache.OpenLocal(cache.Config{})
		must(t, err)
		defer client.Close()
		set, err := tables.New(client)
		must(t, err)
		defer set.Close()
		in := instance{Set: set, byID: tables.Wrap(set, "by id", w.byID, tables.Key("users", "id"))}
		w.start(set)
		cached := w.caches(in)
		if waited := in.post(func() { w.rename("eve") }); !cached || waited > 0 || in.name() != "eve" {
			t.Errorf("cached = %t; got %q after %v", cached, in.name(), waited)
		}
	})
}

func TestStart_ReturnsSetupErrorsButNotOutages(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.log.Fail(fmt.Errorf("%w: there is no such table", feed.ErrSetup))
		misconfigured := w.declare(cache.Config{})
		if err := misconfigured.Start(t.Context(), w.log.Feed(t)); !errors.Is(err, feed.ErrSetup) || w.caches(misconfigured) {
			t.Errorf("got %v", err)
		}
		must(t, misconfigured.Close())
		w.log.Fail(nil)

		for name, outage := range map[string]time.Duration{"Redis is down": 3 * time.Second, "the feed is down": time.Second} {
			outages[name].begin(w)
			began := time.Now()
			in := w.instance()
			if waited := time.Since(began); waited > outage || in.name() != "ada" {
				t.Errorf("%s: got %q after %v", name, in.name(), waited)
			}
			outages[name].end(w)
			if time.Sleep(5 * time.Second); !w.caches(in) {
				t.Errorf("%s: caching has not begun", name)
			}
		}
	})
}

func TestSet_RefusesCallsInTheWrongOrder(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		in := w.instance()
		late := tables.Wrap(in.Set, "late", w.byName, anyUser)
		if u, _ := late("ada"); u == nil || !strings.Contains(findings(in.Set), "call Wrap before Set.Start") {
			t.Errorf("got %v, with the findings %s", u, findings(in.Set))
		}
		second, err := tables.New(in.Client())
		must(t, err)
		defer second.Close()
		if again, shared := in.Start(t.Context(), nil), second.Start(t.Context(), nil); again == nil || shared == nil {
			t.Errorf("a second Start: %v; a second set: %v", again, shared)
		}
		must(t, in.Close())
		if err := in.Start(t.Context(), nil); !errors.Is(err, cache.ErrClosed) {
			t.Errorf("after Close: %v", err)
		}
	})
}

// The feed was current, but had none of the set's rules.
func TestStart_DoesNotTrustAFeedThatItCannotRun(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		running := w.start(w.declare(cache.Config{}).Set)
		in := w.declare(cache.Config{})
		err := in.Start(t.Context(), running)
		if time.Sleep(time.Second); err == nil || w.caches(in) {
			t.Errorf("got %v", err)
		}
	})
}

func TestStart_EndsWhenTheSetIsClosed(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.redis.Down()
		in := w.declare(cache.Config{})
		time.AfterFunc(time.Second, func() { in.Close() })
		if err := in.Start(t.Context(), nil); !errors.Is(err, cache.ErrClosed) {
			t.Errorf("got %v", err)
		}
	})
}
