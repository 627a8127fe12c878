package read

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
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/dev/telemetrytest"
)

func TestModes_ReadsWritesAndReports(t *testing.T) {
	InBothModes(t, func(t *testing.T, w *World, open Opener) {
		var log redistest.Log
		recorder, ctx := telemetrytest.New(t), t.Context()
		i := open(func(s *Setup) {
			s.Config.Logger, s.Config.Telemetry = slog.New(slog.NewTextHandler(&log, nil)), recorder.Providers
		})
		w.Put("k", V1)
		load, first := w.StartHeld(t, i, "k")
		second := i.StartGet(ctx, "k")
		Eventually(t, "the load is shared", func() bool { return i.Stats().Joined == 1 })
		load.Open()
		(<-first).Must(t, V1)
		(<-second).Must(t, V1)
		for range 2 {
			_, err := i.Get(ctx, "missing")
			MustBe(t, err, cache.ErrNotFound)
		}
		AwaitIdle(t, i.Client)
		i.MustGetFrom(t, "k", V1, cache.TierLocal)
		MustDo(t, i.Set(ctx, "k", V2))
		i.MustGetFrom(t, "k", V2, cache.TierLocal)
		_, err := i.Update(ctx, "k", func(context.Context) (string, error) { return V3, nil })
		MustDo(t, err)
		(<-i.StartGet(cache.Consistent(ctx), "k")).Must(t, V3)
		w.MustHaveLoaded(t, 2)

		page := httptest.NewRecorder()
		inspect.Handler(i.Client, inspect.Options{Values: true}).ServeHTTP(page, httptest.NewRequest("GET", "/?cache=users&key=k", nil))
		if found := i.Client.Check(ctx); len(found) > 0 || log.String() != "" || len(recorder.Points(t)) == 0 || !strings.Contains(page.Body.String(), V3) {
			t.Errorf("findings %v, log %q, page %s", found, &log, page.Body)
		}
		MustDo(t, i.Client.Close())
		_, err = i.Get(ctx, "k")
		MustBe(t, err, cache.ErrClosed)
		MustBe(t, i.Invalidate(ctx, "k"), cache.ErrClosed)
	})
}

func TestOpen_NilPointsToOpenLocal(t *testing.T) {
	if _, err := cache.Open(nil, cache.Config{}); err == nil || !strings.Contains(err.Error(), "OpenLocal") {
		t.Errorf("got %v", err)
	}
}

func TestNoLoader_SetAndGet(t *testing.T) {
	InBothModes(t, func(t *testing.T, w *World, open Opener) {
		i, ctx := open(WithoutLoader), t.Context()
		_, err := i.Get(ctx, "k")
		MustBe(t, err, cache.ErrNotCached)
		MustDo(t, i.Set(ctx, "k", V1))
		if !i.Client.Local() {
			i = w.Instance(t, WithoutLoader)
			AwaitIdle(t, i.Client)
			ForgetServerClock(i.Client)
		}
		if rows, err := i.GetMany(ctx, []string{"k", "missing"}); len(rows) != 1 || rows["k"] != V1 || err != nil {
			t.Errorf("GetMany = %v, %v", rows, err)
		}
	})
}

func TestNoLoader_ConcurrentSetsLeaveAValue(t *testing.T) {
	for _, version := range []func(string) uint64{nil, func(v string) uint64 { return uint64(len(v)) }} {
		InBothModes(t, func(t *testing.T, w *World, open Opener) {
			i := open(WithoutLoader, func(s *Setup) { s.Hooks.Version = version })
			for round := range 50 {
				key, values := fmt.Sprint(round), []string{"a", "bb", "ccc"}
				var writers sync.WaitGroup
				for _, value := range values {
					writers.Go(func() {
						if err := i.Set(t.Context(), key, value); err != nil && version == nil {
							t.Error(err)
						}
						(<-i.StartGet(t.Context(), key)).OneOf(t, values...)
					})
				}
				if writers.Wait(); version != nil {
					i.MustGet(t, key, "ccc")
				}
			}
		})
	}
}

func TestNoLoader_FetchRefreshesBeforeItReturns(t *testing.T) {
	InBothModes(t, func(t *testing.T, w *World, open Opener) {
		i := open(WithoutLoader, func(s *Setup) {
			s.Policy = cache.Resilient(time.Minute)
			s.Policy.RefreshAfter, s.Policy.RetryAfter, s.Policy.SoftTimeout = 1e-4, time.Millisecond, 10*time.Second
		})
		Eventually(t, "three refreshes", func() bool {
			request := redistest.NewRequest(t, t.Context())
			defer request.End()
			param := request.Param(V1)
			if v, err := i.Fetch(request, "k", func(context.Context) (string, error) { return param, nil }); v != V1 {
				t.Fatalf("Fetch = %q, %v", v, err)
			}
			return i.Stats().Refreshes >= 3
		})
		i.MustGet(t, "k", V1)
	})
}

func TestNewCodec_ChecksArgumentsAndKeepsNil(t *testing.T) {
	client := NewWorld(t).Instance(t).Client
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
