package cache_test

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/inspect"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/dev/telemetrytest"
)

const secret = "bearer-s3cr3t"

func hashed(s *setup) { s.policy.HashKeys = true }

func digestOf(key string) string { return fmt.Sprintf("hashed:%x", sha256.Sum256([]byte(key))) }

func TestHashKeys_SecretAppearsNowhere(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		log, recorder := new(redistest.Log), telemetrytest.New(t)
		i := w.liveInstance(t, hashed, withTelemetry(recorder), func(s *setup) { s.config.Logger = slog.New(slog.NewTextHandler(log, nil)) })
		ctx, span := request(recorder, "request")
		digest := digestOf(secret)
		mustShowDigest := func(where, text string) {
			t.Helper()
			if strings.Contains(text, secret) || !strings.Contains(text, digest) {
				t.Errorf("%s: %s", where, text)
			}
		}
		messages := i.rdb.PSubscribe(ctx, "*")
		must(messages.Receive(ctx))
		mustDo(t, i.Set(ctx, secret, v1))
		mustShowDigest("message", must(messages.ReceiveMessage(ctx)).Payload)
		mustDo(t, messages.Close())
		mustShowDigest("keys", fmt.Sprint(i.rdb.Keys(ctx, "*").Val()))
		mustShowDigest("entry", w.raw(t, i, secret))

		handler := inspect.Handler(i.client, inspect.Options{Drop: true})
		for _, accept := range []string{"text/html", "application/json"} {
			for _, key := range []string{secret, digest} {
				for _, method := range []string{"GET", "POST"} {
					mustDo(t, i.Set(ctx, secret, v1))
					form := "drop=key&cache=users&key=" + key
					page, r := httptest.NewRecorder(), httptest.NewRequest(method, "/?"+form, strings.NewReader(form))
					r.Header = map[string][]string{"Accept": {accept}, "Content-Type": {"application/x-www-form-urlencoded"}}
					handler.ServeHTTP(page, r)
					mustShowDigest("page", page.Body.String())
					if _, err := i.GetCached(ctx, secret); (err != nil) != (method == "POST") {
						t.Errorf("after %s with %s: %v", method, key, err)
					}
				}
			}
		}

		failure := errors.New("the source is down")
		w.fail(failure)
		index := must(cache.NewIndex(w.instance(t).Cache, "token", w.byValue, strings.Clone, cache.IndexHooks[string]{HashKeys: true}))
		w.fake.Down()
		for name, call := range map[string]func() error{
			"Get":     func() error { _, err := i.Get(ctx, secret); return err },
			"GetMany": func() error { _, err := i.GetMany(ctx, []string{secret, secret + "2"}); return err },
			"KeyErrors": func() error {
				_, err := i.FetchMany(ctx, []string{secret}, func(context.Context, []string) (map[string]string, error) {
					return nil, &cache.KeyErrors[string]{ByKey: map[string]error{secret: failure}}
				})
				return err
			},
			"bypassed":       func() error { _, err := i.GetMany(cache.Bypass(ctx), []string{secret}); return err },
			"Index.Get":      func() error { _, err := index.Get(ctx, secret); return err },
			"Index.GetMany":  func() error { _, err := index.GetMany(ctx, []string{secret}); return err },
			"Set":            func() error { return i.Set(ctx, secret, v1) },
			"SetMany":        func() error { return i.SetMany(ctx, map[string]string{secret: v1}) },
			"Add":            func() error { _, err := i.Add(ctx, secret, v1); return err },
			"Invalidate":     func() error { return i.Invalidate(ctx, secret) },
			"InvalidateText": func() error { return i.InvalidateText(ctx, secret) },
			"Update": func() error {
				_, err := i.Update(ctx, secret, func(context.Context) (string, error) { return "", failure })
				return err
			},
		} {
			mustShowDigest(name, fmt.Sprint(call()))
		}
		span.End()
		eventually(t, "the outage is logged", func() bool { _, _ = i.Get(ctx, secret); return log.String() != "" })
		if spans := fmt.Sprintf("%+v", recorder.Spans()); len(recorder.Spans()) < 2 || strings.Contains(spans+log.String(), secret) {
			t.Errorf("spans: %s\nlog: %s", spans, log)
		}
	})
}

func TestHashKeys_LongKeysAreInvalidatedEverywhere(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		a, b, key := w.liveInstance(t, hashed), w.liveInstance(t, hashed), strings.Repeat("x", 4*cache.MaxKeyBytes)
		for _, value := range []string{v1, v2} {
			w.change(t, b, key, value)
			synctest.Wait()
			a.mustGetFrom(t, key, value, cache.TierLoader)
			a.client.Idle(t)
			a.mustGetFrom(t, key, value, cache.TierLocal)
		}
		_, err := a.Get(t.Context(), "")
		mustBe(t, err, cache.ErrBadKey)
	})
}

func TestHashKeys_LookChecksTagsGivenTheKey(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		i, ctx := w.liveInstance(t, hashed, tagged), t.Context()
		mustDo(t, i.Set(ctx, "k", oldRow))
		if state := i.Look(ctx, "k").Redis; !state.Usable || state.Value != oldRow {
			t.Errorf("by key: %+v", state)
		}
		if state := i.Look(ctx, digestOf("k")).Redis; !strings.Contains(state.What, "cannot be checked") {
			t.Errorf("by digest: %+v", state)
		}
		mustDo(t, i.client.InvalidateTags(ctx, "red"))
		if state := i.Look(ctx, "k").Redis; !strings.Contains(state.What, "InvalidateTags") {
			t.Errorf("after the invalidation: %+v", state)
		}
	})
}

// These are the steps of docs/data.md. Instances that are one step apart run side by side.
func TestHashKeys_CanBeEnabledInARunningService(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		type service struct {
			reads       *cache.Cache[string, string]
			invalidates []*cache.Cache[string, string]
		}
		deploy := func(step int) service {
			i := w.liveInstance(t)
			plain := i.Cache
			digests := must(cache.New(i.client, "users-hashed", w.load, cache.Policy{TTL: time.Hour, HashKeys: true}))
			return []service{
				{plain, []*cache.Cache[string, string]{plain}},
				{plain, []*cache.Cache[string, string]{plain, digests}},
				{digests, []*cache.Cache[string, string]{plain, digests}},
				{digests, []*cache.Cache[string, string]{digests}},
			}[step]
		}
		for step := range 3 {
			fleet := []service{deploy(step), deploy(step + 1)}
			for n := range 4 {
				want := fmt.Sprint("step ", step, ", write ", n)
				w.put(secret, want)
				for _, c := range fleet[n%2].invalidates {
					mustDo(t, c.Invalidate(t.Context(), secret))
				}
				for _, s := range fleet {
					synctest.Wait()
					if got, err := s.reads.Get(t.Context(), secret); got != want || err != nil {
						t.Errorf("Get = %q, %v; want %q", got, err, want)
					}
				}
			}
		}
	})
}
