package data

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
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/dev/telemetrytest"
)

const secret = "bearer-s3cr3t"

func hashed(s *Setup) { s.Policy.HashKeys = true }

func digestOf(key string) string { return fmt.Sprintf("hashed:%x", sha256.Sum256([]byte(key))) }

func TestHashKeys_SecretAppearsNowhere(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		log, recorder := new(redistest.Log), telemetrytest.New(t)
		i := w.LiveInstance(t, hashed, WithTelemetry(recorder), func(s *Setup) { s.Config.Logger = slog.New(slog.NewTextHandler(log, nil)) })
		ctx, span := Request(recorder, "request")
		digest := digestOf(secret)
		mustShowDigest := func(where, text string) {
			t.Helper()
			if strings.Contains(text, secret) || !strings.Contains(text, digest) {
				t.Errorf("%s: %s", where, text)
			}
		}
		messages := i.RDB.PSubscribe(ctx, "*")
		Must(messages.Receive(ctx))
		MustDo(t, i.Set(ctx, secret, V1))
		mustShowDigest("message", Must(messages.ReceiveMessage(ctx)).Payload)
		MustDo(t, messages.Close())
		mustShowDigest("keys", fmt.Sprint(i.RDB.Keys(ctx, "*").Val()))
		MustDo(t, i.Set(ctx, secret, strings.Repeat("x", 5000))) // only a large entry has its key
		mustShowDigest("entry", w.Raw(t, i, secret))

		handler := inspect.Handler(i.Client, inspect.Options{Drop: true})
		for _, accept := range []string{"text/html", "application/json"} {
			for _, key := range []string{secret, digest} {
				for _, method := range []string{"GET", "POST"} {
					MustDo(t, i.Set(ctx, secret, V1))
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
		w.Fail(failure)
		index := Must(cache.NewIndex(w.Instance(t).Cache, "token", byValue(w.Source), strings.Clone, cache.IndexHooks[string]{HashKeys: true}))
		w.Fake.Down()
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
			"Set":            func() error { return i.Set(ctx, secret, V1) },
			"SetMany":        func() error { return i.SetMany(ctx, map[string]string{secret: V1}) },
			"Add":            func() error { _, err := i.Add(ctx, secret, V1); return err },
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
		Eventually(t, "the outage is logged", func() bool { _, _ = i.Get(ctx, secret); return log.String() != "" })
		if spans := fmt.Sprintf("%+v", recorder.Spans()); len(recorder.Spans()) < 2 || strings.Contains(spans+log.String(), secret) {
			t.Errorf("spans: %s\nlog: %s", spans, log)
		}
	})
}

func TestHashKeys_LongKeysAreInvalidatedEverywhere(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		a, b, key := w.LiveInstance(t, hashed), w.LiveInstance(t, hashed), strings.Repeat("x", 4*cache.MaxKeyBytes)
		for _, value := range []string{V1, V2} {
			w.Change(t, b, key, value)
			synctest.Wait()
			a.MustGetFrom(t, key, value, cache.TierLoader)
			AwaitIdle(t, a.Client)
			a.MustGetFrom(t, key, value, cache.TierLocal)
		}
		_, err := a.Get(t.Context(), "")
		MustBe(t, err, cache.ErrBadKey)
	})
}

func TestHashKeys_LookChecksTagsGivenTheKey(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		i, ctx := w.LiveInstance(t, hashed, Tagged), t.Context()
		MustDo(t, i.Set(ctx, "k", OldRow))
		if state := i.Look(ctx, "k").Redis; !state.Usable || state.Value != OldRow {
			t.Errorf("by key: %+v", state)
		}
		if state := i.Look(ctx, digestOf("k")).Redis; !strings.Contains(state.What, "cannot be checked") {
			t.Errorf("by digest: %+v", state)
		}
		MustDo(t, i.Client.InvalidateTags(ctx, "red"))
		if state := i.Look(ctx, "k").Redis; !strings.Contains(state.What, "InvalidateTags") {
			t.Errorf("after the invalidation: %+v", state)
		}
	})
}

// These are the steps of docs/upgrading.md. Instances that are one step apart run side by side.
func TestHashKeys_CanBeEnabledInARunningService(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		type service struct {
			reads       *cache.Cache[string, string]
			invalidates []*cache.Cache[string, string]
		}
		deploy := func(step int) service {
			i := w.LiveInstance(t)
			plain := i.Cache
			digests := Must(cache.New(i.Client, "users-hashed", w.Load, cache.Policy{TTL: time.Hour, HashKeys: true}))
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
				w.Put(secret, want)
				for _, c := range fleet[n%2].invalidates {
					MustDo(t, c.Invalidate(t.Context(), secret))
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
