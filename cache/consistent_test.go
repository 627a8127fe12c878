package cache_test

import (
	"context"
	"fmt"
	"io"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/session"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// nest returns a cache whose loader reads from i's cache.
func nest(t *testing.T, i *instance) *instance {
	outer, err := cache.New(i.client, "lists", i.GetMany, cache.Policy{TTL: time.Hour})
	mustDo(t, err)
	return &instance{Cache: outer, client: i.client}
}

// unnotified returns a reader with a live bus, and a writer whose messages never reach it.
func (w *world) unnotified(t *testing.T, options ...func(*setup)) (reader, writer *instance) {
	reader = w.instance(t, append(options, tagged, withHeartbeat(slowHeartbeat))...)
	reader.awaitLive(t)
	w.put("k", oldRow)
	return reader, w.instance(t, tagged)
}

func TestConsistent_SeesInvalidationsWithoutAMessage(t *testing.T) {
	reads := map[string]func(*testing.T, *instance) string{
		"nested": func(t *testing.T, i *instance) string { return readByGet(t.Context(), nest(t, i)) },
		"Update": func(t *testing.T, i *instance) string {
			v, _ := i.Update(t.Context(), "copy", func(ctx context.Context) (string, error) { return i.Get(ctx, "k") })
			return v
		},
		"session": func(t *testing.T, i *instance) string {
			return readByGet(session.Resume(t.Context(), fmt.Sprint(time.Now().Add(time.Hour).UnixMilli())), i)
		},
	}
	for _, name := range []string{"Get", "GetMany"} {
		reads[name] = func(t *testing.T, i *instance) string { return readPaths[name].read(cache.Consistent(t.Context()), i) }
	}
	for scope, invalidate := range invalidationScopes {
		for name, read := range reads {
			for _, state := range []string{"cached", "loading"} {
				t.Run(scope+"/"+name+"/"+state, func(t *testing.T) {
					w := newWorld(t)
					reader, writer := w.unnotified(t)
					load, _ := w.startHeld(t, reader, "k")
					if state == "cached" {
						load.open()
						reader.client.Idle(t)
					}
					w.put("k", newRow)
					mustDo(t, invalidate(t.Context(), writer))
					got := start(func() (string, error) { return read(t, reader), nil })
					eventually(t, "the read returns or joins", func() bool { return len(got) > 0 || reader.Stats().Joined > 0 })
					load.open()
					(<-got).must(t, newRow)
				})
			}
		}
	}
}

func TestConsistent_SharesLoadsAndCostsOneRoundTrip(t *testing.T) {
	for _, option := range []func(*setup){tagged, func(*setup) {}} {
		w, ctx := newWorld(t), cache.Consistent(t.Context())
		i := w.instance(t, option, wrapped, withHeartbeat(slowHeartbeat)) // a wrapped client never repeats a slow read
		i.awaitLive(t)
		w.put("k", oldRow)
		load, _ := w.startHeld(t, i, "k")
		second := i.startGet(ctx, "k")
		eventually(t, "the load is shared", func() bool { return i.Stats().Joined == 1 })
		load.open()
		(<-second).must(t, oldRow)
		i.client.Idle(t)
		trips := i.client.Stats().RoundTrips
		(<-i.startGet(ctx, "k")).must(t, oldRow)
		if n := i.client.Stats().RoundTrips - trips; n != 1 {
			t.Errorf("%d round trips", n)
		}
		w.mustHaveLoaded(t, 1)
	}
}

func TestConsistent_WithoutRedisServesNothingLocal(t *testing.T) {
	for fallback, want := range map[cache.Fallback]error{cache.FallbackLoader: io.EOF, cache.FallbackStale: io.EOF, cache.FallbackError: cache.ErrUnavailable} {
		w := newWorldOn(t, redistest.Start(t))
		reader, _ := w.unnotified(t, func(s *setup) { s.policy.Fallback, s.policy.StaleTTL = fallback, time.Hour })
		reader.awaitLocal(t, "k", oldRow)
		mustDo(t, w.server.Admin().Do(t.Context(), "acl", "setuser", "default", "-get", "-mget").Err())
		w.fail(io.EOF)
		_, err := reader.Get(cache.Consistent(t.Context()), "k")
		mustBe(t, err, want)
		reader.mustGetFrom(t, "k", oldRow, cache.TierLocal)
	}
}

func TestSession_ForgedTokenCausesNoLoadsInAnOutage(t *testing.T) {
	w := newWorldOn(t, redistest.Start(t))
	i := w.instance(t, func(s *setup) { s.config.ReadBudget, s.config.DegradedTTL = 20*time.Millisecond, time.Hour })
	w.put("k", v1)
	w.server.Kill(t)
	eventually(t, "the breaker opens", func() bool {
		i.Get(cache.Consistent(t.Context()), "k")
		return i.client.Stats().OpenBreakers > 0
	})
	i.awaitLocal(t, "k", v1)
	loads := w.loads()
	(<-i.startGet(session.Resume(t.Context(), "99999999999999"), "k")).must(t, v1)
	w.mustHaveLoaded(t, loads)
}
