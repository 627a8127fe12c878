package cache_test

import (
	"context"
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http/httptest"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/inspect"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/dev/telemetrytest"
)

type opener = func(...func(*setup)) *instance

// inBothModes runs a test with Redis and with OpenLocal.
func inBothModes(t *testing.T, test func(t *testing.T, w *world, open opener)) {
	for name, local := range map[string]bool{"Redis": false, "OpenLocal": true} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			test(t, w, func(options ...func(*setup)) *instance {
				i := w.instance(t, append(options, withHeartbeat(slowHeartbeat), func(s *setup) { s.local = local })...)
				if !local {
					i.awaitLive(t)
				}
				return i
			})
		})
	}
}

func withoutLoader(s *setup) { s.loader = nil }

func mustBe(t testing.TB, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Errorf("got %v, want %v", err, want)
	}
}

func (w *world) mustHaveLoaded(t testing.TB, want int) {
	t.Helper()
	if got := w.loads(); got != want {
		t.Errorf("%d loads, want %d", got, want)
	}
}

func TestModes_ReadsWritesAndReports(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world, open opener) {
		var log redistest.Log
		recorder, ctx := telemetrytest.New(t), t.Context()
		i := open(func(s *setup) {
			s.config.Logger, s.config.Telemetry = slog.New(slog.NewTextHandler(&log, nil)), recorder.Providers
		})
		w.put("k", v1)
		load, first := w.startHeld(t, i, "k")
		second := i.startGet(ctx, "k")
		eventually(t, "the load is shared", func() bool { return i.Stats().Joined == 1 })
		load.open()
		(<-first).must(t, v1)
		(<-second).must(t, v1)
		for range 2 {
			_, err := i.Get(ctx, "missing")
			mustBe(t, err, cache.ErrNotFound)
		}
		i.client.Idle(t)
		i.mustGetFrom(t, "k", v1, cache.TierLocal)
		mustDo(t, i.Set(ctx, "k", v2))
		i.mustGetFrom(t, "k", v2, cache.TierLocal)
		_, err := i.Update(ctx, "k", func(context.Context) (string, error) { return v3, nil })
		mustDo(t, err)
		(<-i.startGet(cache.Consistent(ctx), "k")).must(t, v3)
		w.mustHaveLoaded(t, 2)

		page := httptest.NewRecorder()
		inspect.Handler(i.client, inspect.Options{Values: true}).ServeHTTP(page, httptest.NewRequest("GET", "/?cache=users&key=k", nil))
		if found := i.client.Check(ctx); len(found) > 0 || log.String() != "" || len(recorder.Points(t)) == 0 || !strings.Contains(page.Body.String(), v3) {
			t.Errorf("findings %v, log %q, page %s", found, &log, page.Body)
		}
		mustDo(t, i.client.Close())
		_, err = i.Get(ctx, "k")
		mustBe(t, err, cache.ErrClosed)
		mustBe(t, i.Invalidate(ctx, "k"), cache.ErrClosed)
	})
}

func TestOpen_NilPointsToOpenLocal(t *testing.T) {
	if _, err := cache.Open(nil, cache.Config{}); err == nil || !strings.Contains(err.Error(), "OpenLocal") {
		t.Errorf("got %v", err)
	}
}

func TestNoLoader_SetAndGet(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world, open opener) {
		i, ctx := open(withoutLoader), t.Context()
		_, err := i.Get(ctx, "k")
		mustBe(t, err, cache.ErrNotCached)
		mustDo(t, i.Set(ctx, "k", v1))
		if !i.client.Local() {
			i = w.instance(t, withoutLoader)
			i.client.Idle(t)
			i.client.ForgetServerClock()
		}
		if rows, err := i.GetMany(ctx, []string{"k", "missing"}); len(rows) != 1 || rows["k"] != v1 || err != nil {
			t.Errorf("GetMany = %v, %v", rows, err)
		}
	})
}

func TestNoLoader_ConcurrentSetsLeaveAValue(t *testing.T) {
	for _, version := range []func(string) uint64{nil, func(v string) uint64 { return uint64(len(v)) }} {
		inBothModes(t, func(t *testing.T, w *world, open opener) {
			i := open(withoutLoader, func(s *setup) { s.hooks.Version = version })
			for round := range 50 {
				key, values := fmt.Sprint(round), []string{"a", "bb", "ccc"}
				var writers sync.WaitGroup
				for _, value := range values {
					writers.Go(func() {
						if err := i.Set(t.Context(), key, value); err != nil && version == nil {
							t.Error(err)
						}
						(<-i.startGet(t.Context(), key)).oneOf(t, values...)
					})
				}
				if writers.Wait(); version != nil {
					i.mustGet(t, key, "ccc")
				}
			}
		})
	}
}

func TestNoLoader_FetchRefreshesBeforeItReturns(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world, open opener) {
		i := open(withoutLoader, func(s *setup) {
			s.policy = cache.Resilient(time.Minute)
			s.policy.RefreshAfter, s.policy.RetryAfter, s.policy.SoftTimeout = 1e-4, time.Millisecond, 10*time.Second
		})
		eventually(t, "three refreshes", func() bool {
			request := redistest.NewRequest(t, t.Context())
			defer request.End()
			param := request.Param(v1)
			if v, err := i.Fetch(request, "k", func(context.Context) (string, error) { return param, nil }); v != v1 {
				t.Fatalf("Fetch = %q, %v", v, err)
			}
			return i.Stats().Refreshes >= 3
		})
		i.mustGet(t, "k", v1)
	})
}

func TestNewCodec_ChecksArgumentsAndKeepsNil(t *testing.T) {
	client := newWorld(t).instance(t).client
	for _, bad := range []cache.Codec[*int]{
		cache.NewCodec[*int]("", json.Marshal, json.Unmarshal),
		cache.NewCodec[*int]("json", json.Marshal, nil),
		cache.NewCodec[*int]("text", encoding.TextMarshaler.MarshalText, func([]byte, encoding.TextMarshaler) error { return nil }),
	} {
		if _, err := cache.New(client, "bad", nil, cache.Policy{TTL: time.Hour}, cache.Hooks[int, *int]{Codec: bad}); !errors.As(err, new(*cache.ConfigError)) {
			t.Errorf("got %v", err)
		}
	}
	codec := cache.NewCodec[*int]("json", json.Marshal, json.Unmarshal)
	for _, want := range []*int{nil, new(0), new(7)} {
		data, _ := codec.Append(nil, want)
		if got, err := codec.Decode(data); !reflect.DeepEqual(got, want) || err != nil {
			t.Errorf("%q: %v, %v", data, got, err)
		}
	}
}
